package pki

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
)

const cluster = "00c0ffee00c0ffee"

var day0 = time.Date(2026, 11, 29, 12, 0, 0, 0, time.UTC)

func seededRand(seed byte) io.Reader { return rand.NewChaCha8([32]byte{seed}) }

func newTestCA(t testing.TB, seed byte) *Authority {
	t.Helper()
	a, err := NewAuthority(seededRand(seed), cluster, day0)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// newTestIdentity returns a node identity with a certificate issued by a.
func newTestIdentity(t testing.TB, a *Authority, name string, seed byte, now time.Time) *Identity {
	t.Helper()
	key, err := NewKey(seededRand(seed))
	if err != nil {
		t.Fatal(err)
	}
	csr, err := NewCSR(key, a.Cluster, name)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := a.Sign(seededRand(seed+100), csr, name, now)
	if err != nil {
		t.Fatal(err)
	}
	id, err := NewIdentity(key, cert, a.Cert)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func wantReason(t *testing.T, err error, r Reason, wantText string) {
	t.Helper()
	var refusal *AuthError
	if !errors.As(err, &refusal) || refusal.Reason != r || !strings.Contains(err.Error(), wantText) || mail.KindOf(err) != mail.Denied {
		t.Errorf("got %v (%v), want a refusal %q with %q", err, mail.KindOf(err), r, wantText)
	}
}

func TestVerify(t *testing.T) {
	a, other := newTestCA(t, 1), newTestCA(t, 2) // two clusters of the same name
	b := newTestIdentity(t, a, "b", 3, day0)
	tests := []struct {
		name     string
		cert     *x509.Certificate
		now      time.Time
		revoke   RevokedFunc
		want     Reason // empty if the certificate is accepted
		wantText string
	}{
		{"a node", b.Cert(), day0, nil, "", ""},
		{"a clock one hour behind", b.Cert(), day0.Add(-time.Hour), nil, "", ""},
		{"a clock one hour ahead", b.Cert(), day0.Add(time.Hour), nil, "", ""},
		{"a clock three hours behind", b.Cert(), day0.Add(-3 * time.Hour), nil, CertNotYetValid, "the local time is 2026-11-29 09:00:00 UTC (1h0m0s too early); check NTP on this node"},
		{"a day after its end", b.Cert(), day0.Add(NodeCertLifetime + 24*time.Hour), nil, CertExpired, "24h0m0s too late"},
		{"its last second", b.Cert(), day0.Add(NodeCertLifetime), nil, "", ""},
		{"removed by name", b.Cert(), day0, RevokedSet([]string{"b"}, nil), Revoked, "node b was removed"},
		{"removed by number", b.Cert(), day0, RevokedSet(nil, []string{Serial(b.Cert())}), Revoked, "node b was removed"},
		{"another was removed", b.Cert(), day0, RevokedSet([]string{"c"}, []string{"1"}), "", ""},
		{"of another cluster with the same name", newTestIdentity(t, other, "b", 3, day0).Cert(), day0, nil, ForeignCA, "not issued by the CA of this cluster"},
		{"the authority itself", a.Cert, day0, nil, Malformed, "it is a CA certificate"},
		{"signed by a node", signedBy(t, b), day0, nil, ForeignCA, "bsmtpd://00c0ffee00c0ffee/evil"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			p, err := Verify(test.cert, a.Cert, test.now, test.revoke.Authorize)
			if test.want != "" {
				wantReason(t, err, test.want, test.wantText)
				return
			}
			if err != nil || p.Node != "b" || p.Cluster != cluster || p.Serial != Serial(b.Cert()) {
				t.Errorf("%+v, %v", p, err)
			}
		})
	}
	_, err := VerifyNode(b.Cert(), a.Cert, "c", day0, nil)
	wantReason(t, err, NameMismatch, "node b answered at the address of node c")
}

// signedBy returns a certificate signed with a node's key instead of the CA's.
func signedBy(t *testing.T, id *Identity) *x509.Certificate {
	t.Helper()
	tm, err := certTemplate(seededRand(9), day0, NodeCertLifetime)
	if err != nil {
		t.Fatal(err)
	}
	tm.URIs = []*url.URL{nodeURI(cluster, "evil")}
	c, err := createCert(tm, id.Cert(), &id.key.PublicKey, id.key)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// The CA's key signs certificates that a faulty or future version might issue. None of them is accepted as a node
// certificate.
func TestWhatTheAuthoritySignedIsNotAlwaysANode(t *testing.T) {
	a := newTestCA(t, 1)
	key, _ := NewKey(seededRand(3))
	for name, change := range map[string]func(*x509.Certificate){
		"no name":         func(c *x509.Certificate) { c.URIs = nil },
		"two names":       func(c *x509.Certificate) { c.URIs = append(c.URIs, nodeURI(cluster, "c")) },
		"another cluster": func(c *x509.Certificate) { c.URIs = []*url.URL{nodeURI("beef", "b")} },
		"no node":         func(c *x509.Certificate) { c.URIs = []*url.URL{nodeURI(cluster, "")} },
		"a path":          func(c *x509.Certificate) { c.URIs = []*url.URL{nodeURI(cluster, "b/c")} },
		"a query":         func(c *x509.Certificate) { c.URIs[0].RawQuery = "x=1" },
		"a port":          func(c *x509.Certificate) { c.URIs[0].Host += ":1" },
		"for servers only": func(c *x509.Certificate) {
			c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
		},
		"not for signatures": func(c *x509.Certificate) { c.KeyUsage = x509.KeyUsageKeyEncipherment },
		"an authority":       func(c *x509.Certificate) { c.IsCA, c.KeyUsage = true, x509.KeyUsageCertSign },
		"a web site's": func(c *x509.Certificate) {
			c.URIs = []*url.URL{{Scheme: "https", Host: cluster, Path: "/b"}}
		},
	} {
		tm, err := certTemplate(seededRand(9), day0, NodeCertLifetime)
		if err != nil {
			t.Fatal(err)
		}
		tm.Subject = pkix.Name{CommonName: "b"}
		tm.URIs = []*url.URL{nodeURI(cluster, "b")}
		tm.KeyUsage = x509.KeyUsageDigitalSignature
		tm.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
		change(tm)
		c, err := createCert(tm, a.Cert, &key.PublicKey, a.key)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		t.Run(name, func(t *testing.T) {
			_, err := Verify(c, a.Cert, day0, nil)
			wantReason(t, err, Malformed, "not a node certificate")
		})
	}
}

func TestSameSeedGivesSameBytes(t *testing.T) {
	make := func() []byte {
		a := newTestCA(t, 1)
		b := newTestIdentity(t, a, "b", 3, day0)
		x, err := a.MarshalPEM()
		if err != nil {
			t.Fatal(err)
		}
		y, err := b.MarshalPEM()
		if err != nil {
			t.Fatal(err)
		}
		tok, rec, err := NewToken(seededRand(5), cluster, FingerprintOf(a.Cert), 1, day0)
		if err != nil {
			t.Fatal(err)
		}
		return append(append(append(x, y...), tok.Text()...), rec.Hash...)
	}
	if one, two := make(), make(); !bytes.Equal(one, two) {
		t.Error("two runs from the same seed differ")
	}
}

func TestNewKeyFailsWithBrokenRandomSource(t *testing.T) {
	if _, err := NewKey(bytes.NewReader(make([]byte, 10000))); mail.KindOf(err) != mail.Broken {
		t.Errorf("zeros only: %v", err)
	}
	if _, err := NewKey(strings.NewReader("short")); err == nil {
		t.Error("a short source gave a key")
	}
}

func TestACertificateIsRenewedAtTwoThirds(t *testing.T) {
	a := newTestCA(t, 1)
	b := newTestIdentity(t, a, "b", 3, day0)
	if want := day0.Add(20 * 24 * time.Hour); !b.RenewAt().Equal(want) {
		t.Errorf("renewed at %s, want %s", b.RenewAt(), want)
	}
	csr, err := b.CSR()
	if err != nil {
		t.Fatal(err)
	}
	later := b.RenewAt()
	cert, err := a.Sign(seededRand(7), csr, "b", later)
	if err != nil {
		t.Fatal(err)
	}
	next, err := b.WithCert(cert, b.CA)
	if err != nil || !next.Cert().NotAfter.Equal(later.Add(NodeCertLifetime)) || Serial(next.Cert()) == Serial(b.Cert()) {
		t.Errorf("%+v, %v", next, err)
	}
	other := newTestIdentity(t, a, "c", 4, day0)
	if _, err := b.WithCert(other.Cert(), b.CA); err == nil {
		t.Error("a renewal with another node's certificate was taken")
	}
	if _, err := a.Sign(seededRand(7), csr, "c", later); mail.KindOf(err) != mail.Invalid {
		t.Errorf("b's request for the name c: %v", err)
	}
}

// After a CA rotation that only one of two nodes has applied, a member is recognized by its key. Other peers are
// verified against the local CA.
func TestSelectCAAfterRotation(t *testing.T) {
	old, now := newTestCA(t, 1), newTestCA(t, 2)
	b := newTestIdentity(t, now, "b", 3, day0)
	chain := []*x509.Certificate{b.Cert(), b.CA}
	me, err := VerifyChain(b.Cert(), b.CA)
	if err != nil {
		t.Fatal(err)
	}
	member := func(p Peer) bool { return p.Node == "b" && p.Key == me.Key }
	foreign, err := NewAuthority(seededRand(9), "another", day0)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		chain []*x509.Certificate
		known func(Peer) bool
		want  *x509.Certificate
	}{
		"a member":                            {chain, member, now.Cert},
		"an unknown peer":                     {chain, func(Peer) bool { return false }, old.Cert},
		"no known peers":                      {chain, nil, old.Cert},
		"a certificate without its authority": {chain[:1], member, old.Cert},
		"a certificate of a third authority":  {[]*x509.Certificate{b.Cert(), old.Cert}, member, old.Cert},
		"an authority of another cluster":     {[]*x509.Certificate{b.Cert(), foreign.Cert}, member, old.Cert},
		"a node's certificate as authority":   {[]*x509.Certificate{b.Cert(), b.Cert()}, member, old.Cert},
	} {
		if got := SelectCA(c.chain, old.Cert, c.known); !got.Equal(c.want) {
			t.Errorf("%s is judged by the authority %d", name, got.SerialNumber)
		}
	}
}

// A certificate issued shortly before the CA expires does not outlive the CA.
func TestNoCertificateOutlivesTheAuthority(t *testing.T) {
	a := newTestCA(t, 1)
	b := newTestIdentity(t, a, "b", 3, day0.Add(CALifetime-24*time.Hour))
	if b.Cert().NotAfter.After(a.Cert.NotAfter) {
		t.Errorf("the node's ends %s, the authority's %s", b.Cert().NotAfter, a.Cert.NotAfter)
	}
}

func TestFilesWithKeys(t *testing.T) {
	a, other := newTestCA(t, 1), newTestCA(t, 2)
	b := newTestIdentity(t, a, "b", 3, day0)
	pemA, _ := a.MarshalPEM()
	pemOther, _ := other.MarshalPEM()
	pemB, _ := b.MarshalPEM()
	keyA, _ := MarshalKey(a.key)
	half := bytes.Index(pemOther, []byte("-----BEGIN CERT"))
	if got, err := ParseAuthority(pemA, cluster); err != nil || !got.Cert.Equal(a.Cert) || !got.key.Equal(a.key) {
		t.Errorf("the authority came back as %+v, %v", got, err)
	}
	if got, err := ParseIdentity(pemB); err != nil || got.Node != "b" || got.Cluster != cluster || !got.key.Equal(b.key) || !got.CA.Equal(a.Cert) {
		t.Errorf("the identity came back as %+v, %v", got, err)
	}
	if got, err := ParseKey(keyA); err != nil || !got.Equal(a.key) {
		t.Errorf("the key came back as %v, %v", got, err)
	}
	_, err := ParseAuthority(pemA, "beef")
	wantReason(t, err, ForeignCA, "this is cluster beef")
	for name, test := range map[string]struct {
		text     []byte
		wantText string
	}{
		"empty":               {nil, "key: false"},
		"not PEM":             {[]byte("hello"), "trailing text"},
		"cut off":             {pemA[:len(pemA)-40], "truncated"},
		"one bit":             {bytes.Replace(pemA, []byte("MII"), []byte("MIJ"), 1), "damaged"},
		"of two clusters":     {append(append([]byte{}, keyA...), pemOther[half:]...), "do not match"},
		"a node's":            {pemB, "2 certificates"},
		"too large":           {make([]byte, MaxPEM+1), "limit"},
		"two keys":            {append(append([]byte{}, keyA...), pemA...), "unexpected PEM block"},
		"a key and something": {append(append([]byte{}, pemA...), "rest"...), "trailing text"},
	} {
		if _, err := ParseAuthority(test.text, cluster); err == nil || !strings.Contains(err.Error(), test.wantText) {
			t.Errorf("authority, %s: got %v, want %q", name, err, test.wantText)
		}
		if _, err := ParseIdentity(test.text); err == nil && name != "a node's" {
			t.Errorf("identity, %s: taken", name)
		}
	}
	wrong, _ := marshalPEM(a.key, b.Cert(), a.Cert)
	if _, err := ParseIdentity(wrong); err == nil || !strings.Contains(err.Error(), "does not match its private key") {
		t.Errorf("another's key: %v", err)
	}
}

func TestNames(t *testing.T) {
	for _, good := range []string{"a", "node1", "mx-1.example_x", "7", strings.Repeat("n", maxName)} {
		if err := CheckNode(good); err != nil {
			t.Errorf("%q: %v", good, err)
		}
	}
	for _, bad := range []string{"", "-a", ".a", "a/b", "a b", "a:1", "é", "a\n", "a@b", "a%2f", strings.Repeat("n", maxName+1)} {
		if err := CheckNode(bad); mail.KindOf(err) != mail.Invalid {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

// rawCSR returns a CSR with arbitrary URIs, as another program might create it.
func rawCSR(t *testing.T, key *ecdsa.PrivateKey, uris ...*url.URL) []byte {
	t.Helper()
	der, err := x509.CreateCertificateRequest(nil, &x509.CertificateRequest{URIs: uris}, key)
	if err != nil {
		t.Fatal(err)
	}
	return der
}

func TestBadRequestsForACertificate(t *testing.T) {
	a := newTestCA(t, 1)
	key, _ := NewKey(seededRand(3))
	big, err := ecdsa.GenerateKey(elliptic.P384(), seededRand(1))
	if err != nil {
		t.Fatal(err)
	}
	good := rawCSR(t, key, nodeURI(cluster, "b"))
	forged := bytes.Clone(good)
	forged[len(forged)-1] ^= 1
	for name, test := range map[string]struct {
		der      []byte
		node     string
		wantText string
	}{
		"another node":    {good, "c", "not for node c"},
		"another cluster": {rawCSR(t, key, nodeURI("beef", "b")), "b", "of cluster " + cluster},
		"no name":         {rawCSR(t, key), "b", "not for node b"},
		"another curve":   {rawCSR(t, big, nodeURI(cluster, "b")), "b", "P-256"},
		"not its key":     {forged, "b", "own key"},
		"cut off":         {good[:50], "b", "cannot be read"},
		"too large":       {make([]byte, maxCSRBytes+1), "b", "limit"},
		"a bad name":      {good, "b/..", "invalid node name"},
	} {
		if _, err := a.Sign(seededRand(4), test.der, test.node, day0); mail.KindOf(err) != mail.Invalid || !strings.Contains(err.Error(), test.wantText) {
			t.Errorf("%s: got %v, want %q", name, err, test.wantText)
		}
	}
	if _, err := a.Sign(seededRand(4), good, "b", day0); err != nil {
		t.Errorf("a good one: %v", err)
	}
}
