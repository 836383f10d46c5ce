package smtpclient

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"net"
	"strings"
	"testing"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/tlspolicy"
)

// The cases model Exchange 2003 and 2007, and appliances of that era.
func TestServersOf2008GetTheirMailEncrypted(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	cert := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "old"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, cert, cert, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	for name, server := range map[string]*tls.Config{
		"TLS 1.0, ECDHE":  {MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS10},
		"TLS 1.0, 3DES":   {MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS10, CipherSuites: []uint16{tls.TLS_RSA_WITH_3DES_EDE_CBC_SHA}},
		"TLS 1.2, RSA":    {MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{tls.TLS_RSA_WITH_AES_128_CBC_SHA}},
		"TLS 1.2, ChaCha": {MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256}},
	} {
		server.Certificates = []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}
		a, b := net.Pipe()
		go func() { tls.Server(a, server).Handshake(); a.Close() }()
		if err := tls.Client(b, tlsConfig(&Identity{}, tlsAttempt{host: "old.example"})).Handshake(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		b.Close()
	}
}

// selfSigned returns a certificate with the serial number 0x7172, whose only name is its common name.
func selfSigned(t *testing.T, commonName string) tls.Certificate {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	c := &x509.Certificate{SerialNumber: big.NewInt(0x7172), Subject: pkix.Name{CommonName: commonName}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}

// handshakeWith returns the client's result of a handshake with a server that presents cert.
func handshakeWith(t *testing.T, cert tls.Certificate, conf *tls.Config) error {
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{cert}})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		if c, err := l.Accept(); err == nil {
			c.(*tls.Conn).Handshake()
			c.Close()
		}
	}()
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	return tls.Client(c, conf).Handshake()
}

// The godebug settings in go.mod make these certificates acceptable.
func TestUnusualCertificatesAreAccepted(t *testing.T) {
	negative := selfSigned(t, "mx.example")
	negative.Certificate[0] = bytes.Replace(negative.Certificate[0], []byte{2, 2, 0x71, 0x72}, []byte{2, 2, 0xf1, 0x72}, 1)

	largeKey := selfSigned(t, "mx.example")
	modulus := new(big.Int).SetBit(big.NewInt(1), 16383, 1)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, largeKey.Leaf, &rsa.PublicKey{N: modulus, E: 65537}, largeKey.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	largeKey.Certificate = append(largeKey.Certificate, der)

	for name, cert := range map[string]tls.Certificate{"negative serial number": negative, "16,384-bit key in the chain": largeKey} {
		if err := handshakeWith(t, cert, tlsConfig(&Identity{}, tlsAttempt{host: "mx.example", routePolicy: nexthop.TLSRequire})); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestUnreadableCertificateIsExplained(t *testing.T) {
	cert := selfSigned(t, "mx.example")
	cert.Certificate[0] = bytes.ReplaceAll(cert.Certificate[0], []byte("mx.example"), []byte("mx_example")) // invalid in a PrintableString
	err := handshakeWith(t, cert, tlsConfig(&Identity{}, tlsAttempt{host: "mx.example", routePolicy: nexthop.TLSRequire}))
	if err == nil || certificateAdvice(err) == "" {
		t.Errorf("no advice for %v", err)
	}
}

func TestVerifiedRouteChecksIssuerAndName(t *testing.T) {
	cert, roots := selfSigned(t, "mx.example"), x509.NewCertPool()
	roots.AddCert(cert.Leaf)
	for _, c := range []struct {
		host  string
		roots *x509.CertPool
		want  string // part of the error, or "" for success
	}{
		{"mx.example", roots, ""},
		{"other.example", roots, "valid for mx.example, not other.example"},
		{"192.0.2.1", roots, "192.0.2.1"},
		{"", roots, "without a host name"},
		{"mx.example", x509.NewCertPool(), "unknown authority"},
	} {
		err := handshakeWith(t, cert, tlsConfig(&Identity{Roots: c.roots}, tlsAttempt{host: c.host, routePolicy: nexthop.TLSVerify}))
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: got %v, want %q", c.host, err, c.want)
		}
	}
}

// An MTA-STS policy in testing mode must not weaken what the TLSA records alone require.
func TestUnusableTLSARecordsRequireTLS12(t *testing.T) {
	for _, policy := range []tlspolicy.HostPolicy{
		tlspolicy.FromTLSA("mx.example", []host.TLSA{{Usage: 1, Matching: 1, Data: make([]byte, 32)}}, nil),
		{Kind: tlspolicy.KindSTS, UnusableTLSA: true},
	} {
		if got := tlsConfig(&Identity{}, tlsAttempt{domainPolicy: &policy}).MinVersion; got != tls.VersionTLS12 {
			t.Errorf("policy %s: the minimum version is %s", policy.Kind, tls.VersionName(got))
		}
	}
}

func TestRequireTLSIsDeferredOnOutdatedTLS(t *testing.T) {
	policy := tlspolicy.FromTLSA("mx.example", []host.TLSA{{Usage: 3, Matching: 1, Data: make([]byte, 32)}}, nil)
	c := &Conn{Secure: true, Ext: Extensions{RequireTLS: true}, policy: &policy}
	if cerr := c.CheckRequireTLS(&Identity{}); cerr != nil {
		t.Fatal(cerr)
	}
	c.legacyTLS = true
	if cerr := c.CheckRequireTLS(&Identity{}); cerr == nil || cerr.Reply.Code != 451 {
		t.Errorf("got %v", cerr)
	}
}
