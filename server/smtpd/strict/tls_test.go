package strict

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"math/big"
	"net"
	"slices"
	"strings"
	"testing"
	"time"
)

func newTLSConfig(t testing.TB) *tls.Config {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, key.Public(), key)
	check(t, err)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
}

// testClient is a client that waits for replies.
type testClient struct {
	t testing.TB
	net.Conn
	in *bufio.Reader
}

func (fx *fixture) dial(t testing.TB) *testClient {
	clientConn, serverConn := net.Pipe()
	fx.serve(serverConn)
	t.Cleanup(func() { clientConn.Close() })
	c := &testClient{t, clientConn, bufio.NewReader(clientConn)}
	c.expect("220 ")
	return c
}

// expect reads one reply and checks its prefix. An empty prefix expects a closed connection.
func (c *testClient) expect(prefix string) string {
	c.t.Helper()
	var all strings.Builder
	for {
		line, err := c.in.ReadString('\n')
		all.WriteString(line)
		if err == nil && len(line) > 3 && line[3] == '-' {
			continue
		}
		if got := all.String(); !strings.HasPrefix(got, prefix) || prefix == "" && got != "" {
			c.t.Fatalf("received %q (%v), want %q", got, err, prefix)
		}
		return all.String()
	}
}

func (c *testClient) send(line, prefix string) string {
	c.t.Helper()
	_, err := io.WriteString(c.Conn, line)
	check(c.t, err)
	return c.expect(prefix)
}

func TestStartTLSResetsTheSession(t *testing.T) {
	fx := newFixture(t)
	fx.cfg.TLS, fx.cfg.RequireTLS = newTLSConfig(t), true
	c := fx.dial(t)
	if r := c.send(hello, "250"); !strings.Contains(r, "250-STARTTLS\r\n") || strings.Contains(r, "REQUIRETLS") {
		t.Errorf("offered in clear text: %q", r)
	}
	c.send("MAIL FROM:<a@b.example>\r\n", "250")
	c.send("STARTTLS now\r\n", "501 5.5.4")
	c.send("STARTTLS\r\n", "220 2.0.0 ready to start TLS")
	secure := tls.Client(c.Conn, &tls.Config{InsecureSkipVerify: true})
	check(t, secure.Handshake())
	c.Conn, c.in = secure, bufio.NewReader(secure)
	c.send("RCPT TO:<d@e.example>\r\n", "502") // go-smtp's reply outside a transaction
	c.send("MAIL FROM:<a@b.example>\r\n", "250")
	if r := c.send(hello, "250"); strings.Contains(r, "STARTTLS") || !strings.Contains(r, "-REQUIRETLS\r\n") {
		t.Errorf("under TLS it offers %q", r)
	}
	c.send("RCPT TO:<d@e.example>\r\n", "502")
	c.send("STARTTLS\r\n", "503 5.5.1 TLS already active")
	c.send("MAIL FROM:<a@b.example>\r\n", "250")
	c.send("RCPT TO:<d@e.example>\r\n", "250")
	c.send("DATA\r\n", "354")
	c.send("secret\r\n.\r\n", "250")
	c.send("QUIT\r\n", "221")
	if len(fx.bodies()) != 1 || len(fx.handshakes) != 1 || fx.handshakes[0] != nil {
		t.Errorf("kept %v, handshakes %v", fx.messages, fx.handshakes)
	}
}

// Plaintext pipelined after STARTTLS may not come from the TLS peer.
func TestNothingMayFollowStartTLS(t *testing.T) {
	fx := newFixture(t)
	fx.cfg.TLS = newTLSConfig(t)
	c := fx.dial(t)
	c.send(hello, "250")
	c.send("STARTTLS\r\nRSET\r\n", "554 5.5.1 improper command pipelining after STARTTLS")
	c.expect("")
}

// Users select SSL/TLS in their mail client but keep port 587. The mistake must be reported immediately.
func TestImplicitTLSOnPlaintextPortIsReported(t *testing.T) {
	fx := newFixture(t)
	fx.cfg.TLS = newTLSConfig(t)
	c := fx.dial(t)
	c.send("\x16\x03\x01\x02\x00\x01\x00", "554 5.5.1 this port does not use implicit TLS")
	c.expect("")
	if !slices.Equal(fx.causes, []Cause{CauseHandshake}) {
		t.Errorf("causes %v", fx.causes)
	}
}

func TestNoTLSWithoutACertificate(t *testing.T) {
	newFixture(t).expectReplies(t, hello+"STARTTLS\r\nQUIT\r\n", concat(helloReply, "502 5.5.1 STARTTLS not available", "221")...)
}

func TestAFailedHandshakeEndsTheSession(t *testing.T) {
	fx := newFixture(t)
	fx.cfg.TLS = newTLSConfig(t)
	c := fx.dial(t)
	c.send(hello, "250")
	c.send("STARTTLS\r\n", "220")
	go io.WriteString(c.Conn, "NOOP\r\nMAIL FROM:<>\r\n")
	rest, _ := io.ReadAll(c.in)
	if strings.Contains(string(rest), "250") || len(fx.handshakes) != 1 || fx.handshakes[0] == nil {
		t.Errorf("received %q, handshakes %v", rest, fx.handshakes)
	}
}
