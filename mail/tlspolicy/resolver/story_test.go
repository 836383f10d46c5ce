package resolver

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/host"
)

// dane is a domain with a signed zone and one server, whose key is in DNS.
func (w *town) dane(domain, server string) {
	w.t.Helper()
	cert := w.certFor("anything.example")
	w.server(domain, server, with(cert))
	w.keys["_25._tcp."+server] = tlsa(cert)
	for _, name := range []string{domain, server, "_25._tcp." + server} {
		w.signed[name] = true
	}
}

func TestAServerIsKnownByItsKeyInDNS(t *testing.T) {
	story(t, func(t *testing.T, w *town) {
		w.dane("good.example", "mx.good.example")
		w.sends("good.example", "mx.good.example encrypted")

		w.dane("renewed.example", "mx.renewed.example")
		w.keys["_25._tcp.mx.renewed.example"] = tlsa(w.certFor("mx.renewed.example"))
		w.sends("renewed.example", "the certificate matches none of the 1 TLSA records of mx.renewed.example")

		w.dane("stripped.example", "mx.stripped.example")
		w.server("stripped.example", "mx.stripped.example", nil) // somebody takes STARTTLS away
		w.sends("stripped.example", "does not offer STARTTLS, and its TLSA records are enforced")

		w.dane("unusable.example", "mx.unusable.example")
		w.keys["_25._tcp.mx.unusable.example"] = []host.TLSA{{Usage: 1, Selector: 1, Matching: 1, Data: make([]byte, 32)}}
		w.sends("unusable.example", "mx.unusable.example encrypted")
		w.server("unusable.example", "mx.unusable.example", nil)
		w.sends("unusable.example", "does not offer STARTTLS")
	})
}

func TestKeysAreOnlyAskedForWhereAllOfItIsSigned(t *testing.T) {
	for _, unsigned := range []string{"some.example", "mx.some.example"} {
		story(t, func(t *testing.T, w *town) {
			w.dane("some.example", "mx.some.example")
			w.signed[unsigned] = false
			w.keys["_25._tcp.mx.some.example"] = tlsa(w.certFor("another"))
			w.sends("some.example", "mx.some.example encrypted")
			if len(w.asked) > 0 {
				t.Errorf("%s is not signed, and asked for was %q", unsigned, w.asked)
			}
		})
	}
}

func TestABrokenNameServerPutsOffOneServerOnly(t *testing.T) {
	story(t, func(t *testing.T, w *town) {
		w.dane("some.example", "mx1.some.example")
		w.broken["_25._tcp.mx1.some.example"] = &netDown{}
		w.sends("some.example", "cannot look up the TLSA records of mx1.some.example")
		w.dane("some.example", "mx2.some.example")
		w.sends("some.example", "mx2.some.example encrypted")
	})
}

type netDown struct{}

func (*netDown) Error() string { return "the name server returned SERVFAIL" }

func TestTheKeysOfAnAliasAreWhereItIsSigned(t *testing.T) {
	story(t, func(t *testing.T, w *town) {
		cert := w.certFor("mail.host.example")
		w.server("some.example", "mail.host.example", with(cert))
		w.mx["some.example"] = []string{"mx.some.example"}
		w.alias["mx.some.example"] = "mail.host.example"
		w.signed["some.example"], w.signed["mx.some.example"] = true, true
		w.keys["_25._tcp.mx.some.example"] = tlsa(w.certFor("another"))
		w.signed["_25._tcp.mx.some.example"] = true
		w.sends("some.example", "TLSA records of mx.some.example") // the host's zone is not signed, the alias is

		w.signed["mail.host.example"], w.signed["_25._tcp.mail.host.example"] = true, true
		w.keys["_25._tcp.mail.host.example"] = tlsa(cert)
		w.sends("some.example", "mx.some.example encrypted")
	})
}

const enforce = "version: STSv1\nmode: enforce\nmx: mx.some.example\nmax_age: 1209600\n"

func TestAPolicyIsObeyedThoughSomebodyTakesItAway(t *testing.T) {
	story(t, func(t *testing.T, w *town) {
		w.server("some.example", "mx.some.example", with(w.certFor("mx.some.example")))
		w.policy("some.example", "1", enforce)
		w.sends("some.example", "mx.some.example encrypted")

		w.server("some.example", "mx.some.example", with(w.certFor("mx.other.example")))
		w.sends("some.example", "the certificate is valid for mx.other.example, not mx.some.example, and the MTA-STS policy of some.example")

		delete(w.txt, "_mta-sts.some.example")
		delete(w.addrs, "mta-sts.some.example")
		w.server("some.example", "mx.some.example", nil)
		w.sends("some.example", "does not offer STARTTLS")
		w.restart()
		w.sends("some.example", "does not offer STARTTLS")
		time.Sleep(13 * 24 * time.Hour)
		w.sends("some.example", "does not offer STARTTLS")
		time.Sleep(2 * 24 * time.Hour)
		w.sends("some.example", "mx.some.example clear")
		w.restart()
		w.sends("some.example", "mx.some.example clear")
	})
}

func TestAPolicyIsFetchedAgainBeforeItEnds(t *testing.T) {
	story(t, func(t *testing.T, w *town) {
		w.server("some.example", "mx.some.example", with(w.certFor("mx.some.example")))
		w.policy("some.example", "1", enforce)
		w.sends("some.example", "encrypted")
		time.Sleep(30 * 24 * time.Hour) // nobody writes to it
		delete(w.txt, "_mta-sts.some.example")
		w.server("some.example", "mx.some.example", nil)
		w.sends("some.example", "does not offer STARTTLS")
		if n := w.fetched(); n < 29 || n > 32 {
			t.Errorf("in 30 days it was fetched %d times", n)
		}
		time.Sleep(100 * 24 * time.Hour)
		if n := w.fetched(); n > 100 {
			t.Errorf("nobody has written for 100 days, and it was fetched %d times", n)
		}
	})
}

func TestADomainThatMovesItsServerGetsItsMail(t *testing.T) {
	story(t, func(t *testing.T, w *town) {
		w.server("some.example", "mx.some.example", with(w.certFor("mx.some.example")))
		w.policy("some.example", "1", enforce)
		w.sends("some.example", "encrypted")
		w.mx["some.example"] = nil
		w.server("some.example", "mx.new.example", with(w.certFor("mx.new.example")))
		for range 20 {
			w.sends("some.example", "does not list MX host mx.new.example")
		}
		if n := w.fetched(); n != 1 {
			t.Errorf("the policy was fetched %d times in a moment", n)
		}
		w.policy("some.example", "1", strings.Replace(enforce, "mx.some", "mx.new", 1)) // its record was forgotten
		time.Sleep(tryAgain)
		w.sends("some.example", "mx.new.example encrypted")
	})
}

func TestPoliciesThatLieHangOrAreHuge(t *testing.T) {
	const ok = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n"
	for what, answer := range map[string]string{
		"nothing comes":         "",
		"another address":       "HTTP/1.1 302 Found\r\nLocation: https://mta-sts.other.example/\r\nConnection: close\r\n\r\n",
		"no policy":             "HTTP/1.1 404 Not Found\r\nConnection: close\r\n\r\n",
		"a page":                "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nConnection: close\r\n\r\n" + enforce,
		"a text without end":    ok + enforce + strings.Repeat("x: y\n", 20_000),
		"something else":        ok + "<html></html>",
		"headers without end":   "HTTP/1.1 200 OK\r\n" + strings.Repeat("X-Filler: 0123456789\r\n", 10_000),
		"a policy of no length": ok,
	} {
		t.Run(what, func(t *testing.T) {
			story(t, func(t *testing.T, w *town) {
				w.server("some.example", "mx.some.example", nil)
				w.web("some.example", "1", answer)
				began := time.Now()
				w.sends("some.example", "mx.some.example clear")
				w.sends("some.example", "mx.some.example clear")
				if took := time.Since(began); took > webLimit+time.Second {
					t.Errorf("mail has waited for %s", took)
				}
				if n := w.fetched(); n != 1 {
					t.Errorf("asked for it %d times", n)
				}
			})
		})
	}
}

func TestNoPolicyLeadsToMachinesWithin(t *testing.T) {
	story(t, func(t *testing.T, w *town) {
		w.server("some.example", "mx.some.example", with(w.certFor("mx.some.example")))
		w.policy("some.example", "1", enforce)
		for _, inside := range []string{"127.0.0.1", "169.254.169.254", "10.0.0.1", "::1"} {
			w.addrs["mta-sts.some.example"] = netip.MustParseAddr(inside)
			w.sends("some.example", "encrypted")
			time.Sleep(tryAgain)
		}
		for _, d := range w.dialled {
			if !strings.HasPrefix(d, "198.51.100.") {
				t.Errorf("%s was dialled", d)
			}
		}
	})
}

func TestKeysGoBeforeAPolicy(t *testing.T) {
	story(t, func(t *testing.T, w *town) {
		w.dane("some.example", "mx.some.example") // its certificate is of no use for MTA-STS
		w.policy("some.example", "1", enforce)
		w.sends("some.example", "mx.some.example encrypted")
		w.keys["_25._tcp.mx.some.example"] = tlsa(w.certFor("another"))
		w.server("some.example", "mx.some.example", with(w.certFor("mx.some.example"))) // and this one of none for DANE
		w.sends("some.example", "matches none of the 1 TLSA records")
	})
}

func TestWhatTwoDomainsWantOfOneServer(t *testing.T) {
	story(t, func(t *testing.T, w *town) {
		w.server("strict.example", "mx.host.example", noTLS())
		w.mx["easy.example"] = w.mx["strict.example"]
		w.policy("strict.example", "1", strings.Replace(enforce, "some", "host", 1))
		w.sends("easy.example", "mx.host.example clear")
		w.sends("strict.example", "the MTA-STS policy of strict.example is enforced")
		w.sends("easy.example", "mx.host.example clear")
	})
}

func TestBrokenTLSIsRememberedForAWhile(t *testing.T) {
	story(t, func(t *testing.T, w *town) {
		w.server("some.example", "mx.some.example", noTLS())
		dials := func() int { n := len(w.dialled); w.dialled = nil; return n }
		for _, step := range []struct {
			wait time.Duration
			want int
		}{{0, 3}, {0, 1}, {lapseLife - time.Minute, 1}, {time.Minute, 3}} {
			time.Sleep(step.wait)
			w.sends("some.example", "mx.some.example clear")
			if n := dials(); n != step.want {
				t.Errorf("after %s: %d connections, want %d", step.wait, n, step.want)
			}
		}
		w.server("some.example", "mx.some.example", with(w.certFor("any")))
		time.Sleep(lapseLife)
		w.sends("some.example", "mx.some.example encrypted")
	})
}

func TestLargeReceiversNeverGetClearText(t *testing.T) {
	story(t, func(t *testing.T, w *town) {
		w.server("gmail.example", "aspmx.l.google.com", noTLS())
		w.sends("gmail.example", "TLS is mandatory for this server")
		w.server("gmail.example", "aspmx.l.google.com", nil)
		w.sends("gmail.example", "TLS is mandatory for this server")
	})
}

func TestTheGravestCauseIsNamed(t *testing.T) {
	story(t, func(t *testing.T, w *town) {
		w.server("some.example", "mx2.some.example", nil)
		clear(w.servers)
		w.dane("some.example", "mx1.some.example")
		w.keys["_25._tcp.mx1.some.example"] = tlsa(w.certFor("another"))
		w.mx["some.example"] = []string{"mx1.some.example", "mx2.some.example"} // nobody is at the second
		w.sends("some.example", "TLSA records of mx1.some.example")
	})
}
