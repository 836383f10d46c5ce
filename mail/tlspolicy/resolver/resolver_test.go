package resolver

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/host"
)

// addDANEServer adds an MX host with a matching TLSA record in a signed zone.
func (f *fixture) addDANEServer(domain, server string) {
	f.t.Helper()
	cert := f.certFor("anything.example")
	f.addServer(domain, server, serverTLS(cert))
	f.tlsa["_25._tcp."+server] = tlsa(cert)
	for _, name := range []string{domain, server, "_25._tcp." + server} {
		f.signed[name] = true
	}
}

func TestDANEVerifiesServer(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.addDANEServer("good.example", "mx.good.example")
		f.expectConnect("good.example", "mx.good.example encrypted")

		f.addDANEServer("renewed.example", "mx.renewed.example")
		f.tlsa["_25._tcp.mx.renewed.example"] = tlsa(f.certFor("mx.renewed.example"))
		f.expectConnect("renewed.example", "the certificate matches none of the 1 TLSA records of mx.renewed.example")

		f.addDANEServer("stripped.example", "mx.stripped.example")
		f.addServer("stripped.example", "mx.stripped.example", nil) // an attacker strips STARTTLS
		f.expectConnect("stripped.example", "does not offer STARTTLS, and its TLSA records are enforced")

		f.addDANEServer("unusable.example", "mx.unusable.example")
		f.tlsa["_25._tcp.mx.unusable.example"] = []host.TLSA{{Usage: 1, Selector: 1, Matching: 1, Data: make([]byte, 32)}}
		f.expectConnect("unusable.example", "mx.unusable.example encrypted")
		f.addServer("unusable.example", "mx.unusable.example", nil)
		f.expectConnect("unusable.example", "does not offer STARTTLS")
	})
}

func TestTLSALookupRequiresDNSSEC(t *testing.T) {
	for _, unsigned := range []string{"some.example", "mx.some.example"} {
		runFixture(t, func(t *testing.T, f *fixture) {
			f.addDANEServer("some.example", "mx.some.example")
			f.signed[unsigned] = false
			f.tlsa["_25._tcp.mx.some.example"] = tlsa(f.certFor("another"))
			f.expectConnect("some.example", "mx.some.example encrypted")
			if len(f.queries) > 0 {
				t.Errorf("%s is not signed, and asked for was %q", unsigned, f.queries)
			}
		})
	}
}

func TestDNSFailureDefersOneServerOnly(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.addDANEServer("some.example", "mx1.some.example")
		f.dnsErrors["_25._tcp.mx1.some.example"] = &servfailError{}
		f.expectConnect("some.example", "cannot look up the TLSA records of mx1.some.example")
		f.addDANEServer("some.example", "mx2.some.example")
		f.expectConnect("some.example", "mx2.some.example encrypted")
	})
}

type servfailError struct{}

func (*servfailError) Error() string { return "the name server returned SERVFAIL" }

func TestTLSABaseDomainOfCNAME(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		cert := f.certFor("mail.host.example")
		f.addServer("some.example", "mail.host.example", serverTLS(cert))
		f.mx["some.example"] = []string{"mx.some.example"}
		f.cname["mx.some.example"] = "mail.host.example"
		f.signed["some.example"], f.signed["mx.some.example"] = true, true
		f.tlsa["_25._tcp.mx.some.example"] = tlsa(f.certFor("another"))
		f.signed["_25._tcp.mx.some.example"] = true
		f.expectConnect("some.example", "TLSA records of mx.some.example") // the alias is signed, but the target's zone is not

		f.signed["mail.host.example"], f.signed["_25._tcp.mail.host.example"] = true, true
		f.tlsa["_25._tcp.mail.host.example"] = tlsa(cert)
		f.expectConnect("some.example", "mx.some.example encrypted")
	})
}

const enforcePolicy = "version: STSv1\nmode: enforce\nmx: mx.some.example\nmax_age: 1209600\n"

func TestCachedPolicyIsEnforcedAfterItDisappears(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.addServer("some.example", "mx.some.example", serverTLS(f.certFor("mx.some.example")))
		f.publishPolicy("some.example", "1", enforcePolicy)
		f.expectConnect("some.example", "mx.some.example encrypted")

		f.addServer("some.example", "mx.some.example", serverTLS(f.certFor("mx.other.example")))
		f.expectConnect("some.example", "the certificate is valid for mx.other.example, not mx.some.example, and the MTA-STS policy of some.example")

		delete(f.txt, "_mta-sts.some.example")
		delete(f.addrs, "mta-sts.some.example")
		f.addServer("some.example", "mx.some.example", nil)
		f.expectConnect("some.example", "does not offer STARTTLS")
		f.restart()
		f.expectConnect("some.example", "does not offer STARTTLS")
		time.Sleep(13 * 24 * time.Hour)
		f.expectConnect("some.example", "does not offer STARTTLS")
		time.Sleep(2 * 24 * time.Hour)
		f.expectConnect("some.example", "mx.some.example clear")
		f.restart()
		f.expectConnect("some.example", "mx.some.example clear")
	})
}

func TestAPolicyIsFetchedAgainBeforeItEnds(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.addServer("some.example", "mx.some.example", serverTLS(f.certFor("mx.some.example")))
		f.publishPolicy("some.example", "1", enforcePolicy)
		f.expectConnect("some.example", "encrypted")
		time.Sleep(30 * 24 * time.Hour) // no mail is sent to the domain
		delete(f.txt, "_mta-sts.some.example")
		f.addServer("some.example", "mx.some.example", nil)
		f.expectConnect("some.example", "does not offer STARTTLS")
		if n := f.fetchCount(); n < 29 || n > 32 {
			t.Errorf("in 30 days it was fetched %d times", n)
		}
		time.Sleep(100 * 24 * time.Hour)
		if n := f.fetchCount(); n > 100 {
			t.Errorf("unused for 100 days, but fetched %d times", n)
		}
	})
}

func TestADomainThatMovesItsServerGetsItsMail(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.addServer("some.example", "mx.some.example", serverTLS(f.certFor("mx.some.example")))
		f.publishPolicy("some.example", "1", enforcePolicy)
		f.expectConnect("some.example", "encrypted")
		f.mx["some.example"] = nil
		f.addServer("some.example", "mx.new.example", serverTLS(f.certFor("mx.new.example")))
		for range 20 {
			f.expectConnect("some.example", "does not list MX host mx.new.example")
		}
		if n := f.fetchCount(); n != 1 {
			t.Errorf("the policy was fetched %d times in a moment", n)
		}
		f.publishPolicy("some.example", "1", strings.Replace(enforcePolicy, "mx.some", "mx.new", 1)) // the policy ID was not updated
		time.Sleep(minFetchInterval)
		f.expectConnect("some.example", "mx.new.example encrypted")
	})
}

func TestPoliciesThatLieHangOrAreHuge(t *testing.T) {
	const ok = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n"
	for name, response := range map[string]string{
		"nothing comes":         "",
		"another address":       "HTTP/1.1 302 Found\r\nLocation: https://mta-sts.other.example/\r\nConnection: close\r\n\r\n",
		"no policy":             "HTTP/1.1 404 Not Found\r\nConnection: close\r\n\r\n",
		"a page":                "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nConnection: close\r\n\r\n" + enforcePolicy,
		"a text without end":    ok + enforcePolicy + strings.Repeat("x: y\n", 20_000),
		"something else":        ok + "<html></html>",
		"headers without end":   "HTTP/1.1 200 OK\r\n" + strings.Repeat("X-Filler: 0123456789\r\n", 10_000),
		"a policy of no length": ok,
	} {
		t.Run(name, func(t *testing.T) {
			runFixture(t, func(t *testing.T, f *fixture) {
				f.addServer("some.example", "mx.some.example", nil)
				f.setHTTPResponse("some.example", "1", response)
				start := time.Now()
				f.expectConnect("some.example", "mx.some.example clear")
				f.expectConnect("some.example", "mx.some.example clear")
				if took := time.Since(start); took > httpTimeout+time.Second {
					t.Errorf("mail has waited for %s", took)
				}
				if n := f.fetchCount(); n != 1 {
					t.Errorf("asked for it %d times", n)
				}
			})
		})
	}
}

func TestPolicyFetchSkipsInternalAddresses(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.addServer("some.example", "mx.some.example", serverTLS(f.certFor("mx.some.example")))
		f.publishPolicy("some.example", "1", enforcePolicy)
		for _, internal := range []string{"127.0.0.1", "169.254.169.254", "10.0.0.1", "::1"} {
			f.addrs["mta-sts.some.example"] = netip.MustParseAddr(internal)
			f.expectConnect("some.example", "encrypted")
			time.Sleep(minFetchInterval)
		}
		for _, d := range f.dialled {
			if !strings.HasPrefix(d, "198.51.100.") {
				t.Errorf("%s was dialled", d)
			}
		}
	})
}

func TestDANEOverridesMTASTS(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.addDANEServer("some.example", "mx.some.example") // this certificate would fail MTA-STS
		f.publishPolicy("some.example", "1", enforcePolicy)
		f.expectConnect("some.example", "mx.some.example encrypted")
		f.tlsa["_25._tcp.mx.some.example"] = tlsa(f.certFor("another"))
		f.addServer("some.example", "mx.some.example", serverTLS(f.certFor("mx.some.example"))) // this one passes MTA-STS but fails DANE
		f.expectConnect("some.example", "matches none of the 1 TLSA records")
	})
}

func TestUnusableTLSARecordsDoNotHideMTASTS(t *testing.T) {
	for mode, want := range map[string]string{"enforce": "the MTA-STS policy of some.example is enforced", "testing": "mx.some.example encrypted", "none": "mx.some.example encrypted"} {
		runFixture(t, func(t *testing.T, f *fixture) {
			f.addDANEServer("some.example", "mx.some.example") // this certificate fails MTA-STS
			f.tlsa["_25._tcp.mx.some.example"][0].Usage = 1
			f.publishPolicy("some.example", "1", strings.Replace(enforcePolicy, "enforce", mode, 1))
			f.expectConnect("some.example", want)
			f.addServer("some.example", "mx.some.example", serverTLS(f.certFor("mx.some.example")))
			f.expectConnect("some.example", "mx.some.example encrypted")
			f.addServer("some.example", "mx.some.example", nil)
			f.expectConnect("some.example", "does not offer STARTTLS")
		})
	}
}

// An attacker can forge the unsigned part of a CNAME chain, and get a certificate for its end from the same CA.
func TestUnsignedCNAMETargetIsNoCertificateName(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.addServer("attacker.example", "mail.attacker.example", serverTLS(f.certFor("mail.attacker.example")))
		f.cname["some.example"] = "mail.attacker.example"
		f.tlsa["_25._tcp.some.example"] = []host.TLSA{{Usage: 2, Data: f.ca.Raw}}
		f.signed["some.example"], f.signed["_25._tcp.some.example"] = true, true
		f.expectConnect("some.example", "the certificate is valid for mail.attacker.example, not some.example")
	})
}

func TestWhatTwoDomainsWantOfOneServer(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.addServer("strict.example", "mx.host.example", brokenTLS())
		f.mx["easy.example"] = f.mx["strict.example"]
		f.publishPolicy("strict.example", "1", strings.Replace(enforcePolicy, "some", "host", 1))
		f.expectConnect("easy.example", "mx.host.example clear")
		f.expectConnect("strict.example", "the MTA-STS policy of strict.example is enforced")
		f.expectConnect("easy.example", "mx.host.example clear")
	})
}

func TestBrokenTLSIsRememberedForAWhile(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.addServer("some.example", "mx.some.example", brokenTLS())
		dials := func() int { n := len(f.dialled); f.dialled = nil; return n }
		for _, step := range []struct {
			wait time.Duration
			want int
		}{{0, 3}, {0, 1}, {fallbackTTL - time.Minute, 1}, {time.Minute, 3}} {
			time.Sleep(step.wait)
			f.expectConnect("some.example", "mx.some.example clear")
			if n := dials(); n != step.want {
				t.Errorf("after %s: %d connections, want %d", step.wait, n, step.want)
			}
		}
		f.addServer("some.example", "mx.some.example", serverTLS(f.certFor("any")))
		time.Sleep(fallbackTTL)
		f.expectConnect("some.example", "mx.some.example encrypted")
	})
}

func TestLargeReceiversNeverGetClearText(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.addServer("gmail.example", "aspmx.l.google.com", brokenTLS())
		f.expectConnect("gmail.example", "TLS is mandatory for this server")
		f.addServer("gmail.example", "aspmx.l.google.com", nil)
		f.expectConnect("gmail.example", "TLS is mandatory for this server")
	})
}

func TestMostSevereErrorIsReported(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.addServer("some.example", "mx2.some.example", nil)
		clear(f.servers)
		f.addDANEServer("some.example", "mx1.some.example")
		f.tlsa["_25._tcp.mx1.some.example"] = tlsa(f.certFor("another"))
		f.mx["some.example"] = []string{"mx1.some.example", "mx2.some.example"} // the second host is down
		f.expectConnect("some.example", "TLSA records of mx1.some.example")
	})
}

func TestMXRecordWithAnIPAddressObeysMTASTS(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.addServer("some.example", "mx.some.example", serverTLS(f.certFor("mx.some.example")))
		addr := f.addrs["mx.some.example"].String()
		f.mx["some.example"] = []string{addr}
		f.publishPolicy("some.example", "1", enforcePolicy)
		f.expectConnect("some.example", "does not list MX host "+addr)

		f.mx["signed.example"] = []string{addr}
		f.signed["signed.example"] = true
		f.dnsErrors[addr] = &servfailError{} // DANE must not look it up as a name
		f.expectConnect("signed.example", addr+" encrypted")
	})
}
