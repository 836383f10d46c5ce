package tlspolicy

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"testing"
	"time"

	"bsmtpd/host"
)

var now = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

// testCA signs certificates.
type testCA struct {
	t    testing.TB
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newTestCA(t testing.TB) testCA {
	ca := testCA{t: t}
	ca.cert, ca.key = ca.sign(&x509.Certificate{Subject: pkix.Name{CommonName: "an authority"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}, time.Hour)
	return ca
}

func (ca testCA) sign(c *x509.Certificate, validity time.Duration) (*x509.Certificate, *ecdsa.PrivateKey) {
	ca.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		ca.t.Fatal(err)
	}
	c.SerialNumber, c.NotBefore, c.NotAfter = big.NewInt(now.Unix()), now.Add(-24*time.Hour), now.Add(validity)
	parent, signer := ca.cert, ca.key
	if parent == nil {
		parent, signer = c, key
	}
	der, err := x509.CreateCertificate(rand.Reader, c, parent, &key.PublicKey, signer)
	if err != nil {
		ca.t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		ca.t.Fatal(err)
	}
	return cert, key
}

// issueChain returns a chain of a new certificate for names, followed by the CA's certificate.
func (ca testCA) issueChain(validity time.Duration, names ...string) []*x509.Certificate {
	c, _ := ca.sign(&x509.Certificate{DNSNames: names}, validity)
	return []*x509.Certificate{c, ca.cert}
}

// tlsaRecord returns a TLSA record for a certificate.
func tlsaRecord(usage, selector, matching uint8, c *x509.Certificate) host.TLSA {
	data := c.Raw
	if selector == selectorSPKI {
		data = c.RawSubjectPublicKeyInfo
	}
	switch matching {
	case matchSHA256:
		sum := sha256.Sum256(data)
		data = sum[:]
	case matchSHA512:
		sum := sha512.Sum512(data)
		data = sum[:]
	}
	return host.TLSA{Usage: usage, Selector: selector, Matching: matching, Data: data}
}
