package delivery

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"math/big"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// wantBounceStatus fails the test unless exactly one bounce is pending and it has the given status.
func (f *fixture) wantBounceStatus(status string) spool.DSNRecipient {
	f.t.Helper()
	f.wantQueued(customerQueue, 0)
	o := f.pendingDSNs()
	if len(o) != 1 || len(o[0].To) != 1 || o[0].To[0].Reply.Status.String() != status || o[0].To[0].Action != spool.NotifyFailed {
		f.t.Fatalf("pending DSNs: %+v", o)
	}
	return o[0].To[0]
}

func TestMessageAboveTheServersLimitFailsHere(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: []string{"SIZE 1000", "PIPELINING"}})
		f.enqueueFor("jansen", strings.Repeat("x", 1001)+"\r\n")
		f.advance(time.Second)
		if r := f.wantBounceStatus("5.3.4"); r.Remote != "" {
			t.Fatal("we said it, not", r.Remote)
		}
		if strings.Contains(m.transcript(), "MAIL") {
			t.Fatal(m.transcript())
		}
	})
}

func TestEightBitTextNeeds8BITMIME(t *testing.T) {
	env := mail.Envelope{From: "sender@example.net", EightBit: true}
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		f.enqueue(customerQueue, env, "caf\xc3\xa9\r\n", "info@jansen.example")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
		if !strings.Contains(m.transcript(), "BODY=8BITMIME") {
			t.Fatal(m.transcript())
		}
	})
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: extensionsExcept("8BITMIME")})
		f.enqueue(customerQueue, env, "declared, but plain\r\n", "info@jansen.example")
		f.enqueue(customerQueue, env, "caf\xc3\xa9\r\n", "info@jansen.example")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
		if !strings.HasPrefix(m.bodies(), "declared, but plain") || !strings.Contains(m.bodies(), "caf=C3=A9") || strings.Contains(m.transcript(), "BODY") {
			t.Fatal(m.bodies(), m.transcript())
		}
	})
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{banner: "220 ****************"})
		f.enqueue(customerQueue, env, "caf\xc3\xa9\r\n", "info@jansen.example")
		f.advance(time.Second)
		if f.wantQueued(customerQueue, 0); m.bodies() != "caf\xc3\xa9" {
			t.Fatal(m.bodies())
		}
	})
}

func TestInternationalMailNeedsSMTPUTF8(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		f.enqueue(customerQueue, mail.Envelope{From: "sender@example.net", UTF8: true}, "x\r\n", "jos\u00e9@jansen.example")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
		if !strings.Contains(m.transcript(), " SMTPUTF8") {
			t.Fatal(m.transcript())
		}
	})
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: extensionsExcept("SMTPUTF8")})
		env := mail.Envelope{From: "sender@example.net", UTF8: true}
		f.enqueue(customerQueue, env, "Subject: x\r\n\r\n1\r\n", "jos\u00e9@jansen.example", "info@jansen.example")
		f.enqueue(customerQueue, env, "Subject: \u00e9\r\n\r\n2\r\n", "info@jansen.example")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
		if got := m.received(); len(got) != 2 || len(got[0].to) != 1 || !strings.Contains(m.bodies(), "Subject: \u00e9") || strings.Contains(m.transcript(), "SMTPUTF8") {
			t.Fatal(got)
		}
		o := f.pendingDSNs()
		if len(o) != 1 || o[0].To[0].Address != "jos\u00e9@jansen.example" || o[0].To[0].Reply.Status != (mail.Status{5, 6, 7}) {
			t.Fatalf("%+v", o)
		}
	})
}

func TestDSNParametersAreForwardedOrRelayIsReported(t *testing.T) {
	env := mail.Envelope{From: "sender@example.net", EnvID: "a+b c", Return: mail.ReturnHeaders}
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		f.enqueue(customerQueue, env, "x\r\n", "info@jansen.example")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
		if s := m.transcript(); !strings.Contains(s, "RET=HDRS ENVID=a+2Bb+20c") || !strings.Contains(s, "> NOTIFY=SUCCESS,FAILURE") || len(f.pendingDSNs()) != 0 {
			t.Fatal(s)
		}
	})
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: extensionsExcept("DSN")})
		f.enqueue(customerQueue, env, "x\r\n", "info@jansen.example")
		f.advance(time.Second)
		o := f.pendingDSNs()
		if len(o) != 1 || o[0].To[0].Action != spool.NotifyRelayed || strings.Contains(m.transcript(), "NOTIFY") {
			t.Fatalf("%+v", o)
		}
	})
}

func TestManyRecipientsTakeSeveralTransactions(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var to []string
		for i := range 250 {
			to = append(to, fmt.Sprintf("u%d@jansen.example", i))
		}
		m.delay = 0
		f.addCustomer(m)
		f.enqueueFor("jansen", "x\r\n", to...)
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 0)
		got := m.received()
		slices.SortFunc(got, func(a, b receivedMessage) int { return len(b.to) - len(a.to) })
		if len(got) != 3 || len(got[0].to) != 100 || len(got[2].to) != 50 {
			t.Fatal(len(got))
		}
	})
}

// Bodies must arrive unchanged in every sending mode, regardless of their content.
func TestBodiesArriveAsTheyAre(t *testing.T) {
	tier.LongUnderRace(t)
	piece := rapid.SampledFrom([]string{".", "..", ".\r\n", "\r\n.\r\n", "\r\n", "a", "text", "\r\n..", "BDAT 1 LAST\r\n", "QUIT\r\n", strings.Repeat(strings.Repeat("y", 68)+"\r\n", 1000)})
	var bodies []string
	rapid.Check(t, func(t *rapid.T) {
		b := strings.Join(rapid.SliceOfN(piece, 0, 12).Draw(t, "body"), "") + "\r\n"
		if len(bodies) < 60 {
			bodies = append(bodies, b)
		}
	})
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.delay = 0
		f.addCustomer(m)
		f.scheduler.Pause(true)
		for _, b := range bodies {
			f.enqueueFor("jansen", b)
		}
		f.enqueueFor("jansen", "no line end at the end")
		f.scheduler.Pause(false)
		f.advance(5 * time.Minute)
		f.wantQueued(customerQueue, 0)
		got := m.received()
		for i, b := range bodies {
			if got[i].body != b {
				t.Fatalf("%.100q became %.100q", b, got[i].body)
			}
		}
		last := got[len(got)-1].body
		if last != "no line end at the end\r\n" && (m.extensions == nil || last != "no line end at the end") {
			t.Fatalf("%q", last)
		}
	})
}

func TestEndOfDataPassesAPixInOneSegment(t *testing.T) {
	for _, size := range []int{10, 511, 512, 600, 4000, 9000, 100_000} {
		withFixture(t, func(t *testing.T, f *fixture) {
			var wire *halfConn
			m := &fakeMX{banner: "220 ******", script: func(c *mxConn, line string) (string, bool) {
				if line == "DATA" {
					wire = c.nc.(*memConn).r
				}
				return "", false
			}}
			f.addCustomer(m)
			f.enqueueFor("jansen", strings.Repeat("z", size)+"\r\n")
			f.advance(time.Second)
			f.wantQueued(customerQueue, 0)
			found := false
			for _, s := range wire.segments {
				found = found || bytes.HasSuffix(s, []byte("z\r\n.\r\n")) && len(s) <= 1000
			}
			if !found || strings.Contains(m.transcript(), "EHLO") {
				t.Fatalf("%d: %d segments\n%s", size, len(wire.segments), m.transcript())
			}
		})
	}
}

// selfSignedCert returns a server configuration with a self-signed certificate for name, and a pool that trusts it.
func selfSignedCert(t *testing.T, name string) (*tls.Config, *x509.CertPool) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, DNSNames: []string{name},
		IPAddresses: []net.IP{net.ParseIP("192.0.2.10")}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AddCert(cert)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}, pool
}

func TestTLSPolicies(t *testing.T) {
	broken := func(c *mxConn, line string) (string, bool) {
		if line == "STARTTLS" && !c.secure {
			c.reply("220 go on")
			c.nc.Write([]byte("this is no handshake, however long it may be"))
			return "drop", true
		}
		return "", false
	}
	injected := func(c *mxConn, line string) (string, bool) {
		return "220 go on\r\n250 injected", line == "STARTTLS"
	}
	unusualCodes := func(c *mxConn, _ string) (string, bool) {
		c.mx.unusualCodes = true
		return "", false
	}
	for name, tc := range map[string]struct {
		policy    nexthop.TLSPolicy
		offersTLS bool
		trusted   bool
		script    func(*mxConn, string) (string, bool)
		reason    string // expected failure reason; empty if the message is delivered
		secure    bool
		conns     int
	}{
		"opportunistic, offered":             {"", true, false, nil, "", true, 1},
		"opportunistic, not offered":         {"", false, false, nil, "", false, 1},
		"opportunistic, broken":              {"", true, false, broken, "", false, 3},
		"opportunistic, injected":            {"", true, false, injected, "", false, 2},
		"none, offered":                      {"none", true, false, nil, "", false, 1},
		"require, offered":                   {"require", true, false, nil, "", true, 1},
		"require, with other codes":          {"require", true, false, unusualCodes, "", true, 1},
		"require, not offered":               {"require", false, false, nil, "does not offer STARTTLS", false, 1},
		"require, broken":                    {"require", true, false, broken, "TLS", false, 1},
		"verify, untrusted certificate":      {"verify", true, false, nil, "certificate", false, 1},
		"verify, certificate that is known":  {"verify", true, true, nil, "", true, 1},
		"verify, offered by an injection":    {"verify", true, true, injected, "sent extra data after its STARTTLS reply", false, 1},
		"require, refused by the server":     {"require", true, false, func(_ *mxConn, l string) (string, bool) { return "454 4.7.0 no", l == "STARTTLS" }, "454 4.7.0 STARTTLS refused: no", false, 1},
		"opportunistic, refused by a server": {"", true, false, func(_ *mxConn, l string) (string, bool) { return "454 4.7.0 no", l == "STARTTLS" }, "", false, 1},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				m := &fakeMX{extensions: allExtensions, script: tc.script}
				conf, pool := selfSignedCert(t, "mail.jansen.example")
				if tc.offersTLS {
					m.tls = conf
				}
				if tc.trusted {
					f.scheduler.Self.Roots = pool
				}
				f.addCustomer(m)
				f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: "192.0.2.10", Port: 25, TLS: tc.policy}})
				f.enqueueFor("jansen", "hello\r\n")
				f.advance(time.Second)
				if m.connections() != tc.conns {
					t.Error(m.connections(), "connections")
				}
				if tc.reason != "" {
					f.wantQueued(customerQueue, 1)
					if q := f.accountQueue("jansen"); q.LastOutcome != spool.OutcomeFailed || !strings.Contains(q.LastReason, tc.reason) {
						t.Fatalf("%+v", q)
					}
					return
				}
				f.wantQueued(customerQueue, 0)
				if m.received()[0].secure != tc.secure {
					t.Fatal("secure:", m.received()[0].secure)
				}
			})
		})
	}
}

// In TLS 1.3, the client completes the handshake before the server detects the missing client certificate.
func TestAServerThatWantsOurCertificateGetsItsMailInClearText(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		conf, _ := selfSignedCert(t, "mail.jansen.example")
		conf.ClientAuth = tls.RequireAnyClientCert
		m := f.addCustomer(&fakeMX{extensions: allExtensions, tls: conf})
		f.enqueueFor("jansen", "hello\r\n")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
		if got := m.received(); len(got) != 1 || got[0].secure || m.connections() != 2 {
			t.Errorf("%d messages arrived over %d connections", len(got), m.connections())
		}
	})
}

// Some servers throttle a sender by accepting STARTTLS and then not responding. The queue must neither hang nor
// wait for its next retry.
func TestAServerThatHangsAmidTheHandshakeHoldsUpNothingForLong(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		conf, _ := selfSignedCert(t, "mail.jansen.example")
		m := f.addCustomer(&fakeMX{extensions: allExtensions, tls: conf, script: func(c *mxConn, line string) (string, bool) {
			if line != "STARTTLS" {
				return "", false
			}
			c.reply("220 go on")
			io.Copy(io.Discard, c.nc)
			return "drop", true
		}})
		f.enqueueFor("jansen", "hello\r\n")
		f.enqueueFor("jansen", "hello again\r\n")
		f.advance(10 * time.Minute)
		f.wantQueued(customerQueue, 0)
		if got := m.received(); len(got) != 2 || got[0].secure {
			t.Errorf("%d messages arrived over %d connections", len(got), m.connections())
		}
	})
}

// The test sends 100 messages with a 200 ms round trip.
func TestDrainIsBoundByBandwidthNotLatency(t *testing.T) {
	for name, limit := range map[string]time.Duration{"chunking": 2 * time.Second, "pipelining": 23 * time.Second} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				f.net.latency = 100 * time.Millisecond
				m := f.addCustomer(&fakeMX{extensions: serverModes[name].extensions})
				f.scheduler.Pause(true)
				for range 100 {
					f.enqueueFor("jansen", "x\r\n")
				}
				f.scheduler.Pause(false)
				start := time.Now()
				for len(f.messages(customerQueue)) > 0 {
					f.advance(50 * time.Millisecond)
				}
				elapsed := time.Since(start)
				t.Log("took", elapsed)
				if elapsed > limit || len(m.received()) != 100 {
					t.Fatal("took", elapsed)
				}
			})
		})
	}
}
