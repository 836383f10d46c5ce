package smtpd

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"math/big"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/lru"
)

// Indexes of the listeners of withAllListeners.
const (
	atMX = iota
	atRelay
	atShared
	atODMR
)

// withAllListeners returns a running fixture with every kind of STARTTLS listener, and an RSA certificate.
func withAllListeners(t *testing.T, oldTLS bool, auth Authenticator) *fixture {
	f := newFixture(t)
	key, err := rsa.GenerateKey(rand.Reader, 1024)
	check(t, err)
	c := x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, &c, &c, &key.PublicKey, key)
	check(t, err)
	check(t, host.WriteFile(f.disk, "key.pem", pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})))
	check(t, host.WriteFile(f.disk, "cert.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
	f.cfg.TLSCert, f.cfg.TLSKey, f.cfg.Listen = "cert.pem", "key.pem", []string{"127.0.0.1:0", "127.0.0.3:0"}
	f.beforeListen = func(s *Server) {
		s.deps.Outbound, s.deps.Auth = allowAllChecker{}, auth
		relay := RelayConfig{Listen: []string{"127.0.0.2:0", "127.0.0.3:0"}, MaxMessage: 1 << 20, LegacyTLS: oldTLS}
		check(t, s.AddRelay(relay))
		check(t, s.AddODMR(ODMRConfig{Listen: []string{"127.0.0.4:0"}}, relay))
	}
	return f.serve()
}

// greetAt connects to the nth listener, and returns the reply to EHLO.
func (f *fixture) greetAt(n int, name string) (*client, string) {
	f.t.Helper()
	c := f.dialAt(n)
	f.t.Cleanup(func() { c.Close() })
	c.want("220")
	return c, c.cmd("EHLO "+name, "250")
}

// tryTLS sends STARTTLS and offers a single version and cipher suite. After a failure it waits for the session to end,
// and returns nil.
func (c *client) tryTLS(version, suite uint16) *client {
	c.t.Helper()
	c.cmd("STARTTLS", "220")
	s := tls.Client(c.Conn, &tls.Config{InsecureSkipVerify: true, MinVersion: version, MaxVersion: version, CipherSuites: []uint16{suite}})
	if s.Handshake() != nil {
		io.Copy(io.Discard, c.Conn)
		return nil
	}
	return &client{t: c.t, Conn: s}
}

func TestOutdatedTLSCarriesMailButNoPasswords(t *testing.T) {
	for _, oldTLS := range []bool{false, true} {
		f := withAllListeners(t, oldTLS, fakeAuthenticator{allowPlaintext: true})
		for _, old := range []struct{ version, suite uint16 }{
			{tls.VersionTLS10, tls.TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA},
			{tls.VersionTLS10, tls.TLS_RSA_WITH_3DES_EDE_CBC_SHA},
			{tls.VersionTLS12, tls.TLS_RSA_WITH_AES_256_GCM_SHA384},
			{tls.VersionTLS12, tls.TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256},
		} {
			for n := atMX; n <= atODMR; n++ {
				plain, _ := f.greetAt(n, "old.example")
				c := plain.tryTLS(old.version, old.suite)
				if want := oldTLS || n == atMX || n == atShared; (c != nil) != want {
					t.Fatalf("legacy_tls %t, listener %d, %s: handshake completed: %t", oldTLS, n, tls.CipherSuiteName(old.suite), c != nil)
				}
				switch {
				case c == nil:
					continue
				case n == atMX:
					c.ehlo("250", "AUTH")
					c.envelope(customerRcpt)
				case !oldTLS:
					c.cmd("AUTH WORD "+b64("right"), "538 5.7.11 authentication requires TLS 1.2")
					c.ehlo("250", "AUTH")
				default:
					c.ehlo("AUTH WORD", "REQUIRETLS")
					c.cmd("AUTH WORD "+b64("right"), "235")
					c.cmd("MAIL FROM:<a@customer.example> REQUIRETLS", "555 5.5.4")
				}
				c.cmd("QUIT", "221")
			}
		}
		f.stop()
		if advised := strings.Contains(f.log.String(), "set relay.legacy_tls"); advised == oldTLS {
			t.Errorf("legacy_tls %t: the log says\n%s", oldTLS, f.log.String())
		}
	}
}

// A client that also offers outdated TLS gets modern TLS, and may log in.
func TestModernClientsAreNotDowngraded(t *testing.T) {
	f := withAllListeners(t, false, fakeAuthenticator{})
	plain, _ := f.greetAt(atShared, "client.example")
	plain.cmd("STARTTLS", "220")
	s := tls.Client(plain.Conn, &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS12,
		CipherSuites: []uint16{tls.TLS_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA}})
	check(t, s.Handshake())
	if st := s.ConnectionState(); st.Version != tls.VersionTLS12 || st.CipherSuite != tls.TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA {
		t.Errorf("negotiated %s with %s", tls.VersionName(st.Version), tls.CipherSuiteName(st.CipherSuite))
	}
	(&client{t: t, Conn: s}).cmd("AUTH WORD "+b64("right"), "235")
}

func TestIncompatibleSenderFallsBackToPlaintext(t *testing.T) {
	f := withAllListeners(t, false, fakeAuthenticator{})
	greet := func(n int, name string, wantOffer bool) *client {
		t.Helper()
		c, r := f.greetAt(n, name)
		if strings.Contains(r, "STARTTLS") != wantOffer {
			t.Fatalf("listener %d offers %s: %q", n, name, r)
		}
		return c
	}
	fail := func() { greet(atMX, "old.example", true).tryTLS(tls.VersionTLS10, tls.TLS_RSA_WITH_RC4_128_SHA) }
	quit := func(c *client) { c.cmd("QUIT", "221") }

	fail()
	for range 2 {
		c := greet(atMX, "old.example", false)
		c.envelope(customerRcpt)
		quit(c)
	}
	quit(greet(atMX, "neighbor.example", true))
	quit(greet(atMX, "old.example", false)) // sends no mail, as if it required TLS

	fail()
	quit(greet(atRelay, "old.example", true))

	// Neither a rejected certificate nor a lost connection is a reason.
	c := greet(atMX, "strict.example", true)
	c.cmd("STARTTLS", "220")
	tls.Client(c.Conn, &tls.Config{ServerName: "mx.example", RootCAs: x509.NewCertPool()}).Handshake()
	io.Copy(io.Discard, c.Conn)
	c = greet(atMX, "strict.example", true)
	c.cmd("STARTTLS", "220")
	check(t, c.Conn.(interface{ CloseWrite() error }).CloseWrite())
	io.Copy(io.Discard, c.Conn)
	greet(atMX, "strict.example", true)
}

func TestFallbacksExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := clientFallbacks{cache: lru.New[fallbackKey, struct{}](1)}
		f.handshakeFailed(errors.New("tls: no cipher suite supported by both client and server"))
		time.Sleep(fallbackTTL - time.Second)
		before := f.isWithheld(extStartTLS)
		if time.Sleep(time.Second); !before || f.isWithheld(extStartTLS) {
			t.Error("the entry does not expire after fallbackTTL")
		}
	})
}

// expensiveScram offers SCRAM with a challenge that the client cannot answer.
type expensiveScram struct{}

type expensiveExchange struct{ fakeExchange }

func (expensiveScram) Mechanisms(bool) []string { return []string{"SCRAM-SHA-256", "WORD"} }

func (expensiveScram) Begin(_ context.Context, mechanism string, _ netip.Addr) (SASLExchange, error) {
	if mechanism == "WORD" {
		return &fakeExchange{}, nil
	}
	return &expensiveExchange{}, nil
}

func (*expensiveExchange) TooExpensive() bool { return true }

// Postfix always chooses SCRAM, so it could never send the password from which cheaper keys are derived.
func TestAbandonedScramIsWithheldOnce(t *testing.T) {
	f := withAllListeners(t, false, expensiveScram{})
	connect := func(want string) *client {
		t.Helper()
		plain, _ := f.greetAt(atRelay, "client.example")
		c := plain.startTLS()
		c.ehlo(want, "")
		return c
	}
	c := connect("AUTH SCRAM-SHA-256 WORD")
	c.cmd("AUTH SCRAM-SHA-256", "334")
	c.cmd("*", "501")
	c.cmd("QUIT", "221")
	c = connect("AUTH WORD")
	c.cmd("AUTH WORD "+b64("right"), "235")
	c.cmd("QUIT", "221")
	connect("AUTH SCRAM-SHA-256 WORD")
}
