package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"net/url"
	"time"

	"bsmtpd/mail"
)

// Authority is a cluster's CA with its private key: whoever holds it decides who is
// a node.
type Authority struct {
	Cluster string
	Cert    *x509.Certificate
	key     *ecdsa.PrivateKey
}

// NewAuthority makes the CA of a new cluster.
func NewAuthority(random io.Reader, cluster string, now time.Time) (*Authority, error) {
	if err := CheckCluster(cluster); err != nil {
		return nil, err
	}
	key, err := NewKey(random)
	if err != nil {
		return nil, err
	}
	t, err := certTemplate(random, now, CALifetime)
	if err != nil {
		return nil, err
	}
	id, err := keyID(&key.PublicKey)
	if err != nil {
		return nil, err
	}
	t.Subject = pkix.Name{CommonName: "bsmtpd cluster " + cluster}
	t.URIs = []*url.URL{{Scheme: scheme, Host: cluster}}
	t.IsCA, t.MaxPathLenZero = true, true
	t.KeyUsage = x509.KeyUsageCertSign
	t.SubjectKeyId = id
	cert, err := createCert(t, t, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}
	return &Authority{Cluster: cluster, Cert: cert, key: key}, nil
}

// certTemplate is what all certificates have in common.
func certTemplate(random io.Reader, now time.Time, lifetime time.Duration) (*x509.Certificate, error) {
	serial, err := newSerial(random)
	if err != nil {
		return nil, err
	}
	return &x509.Certificate{
		SerialNumber:          serial,
		SignatureAlgorithm:    x509.ECDSAWithSHA256,
		NotBefore:             now.Add(-Backdate).Truncate(time.Second),
		NotAfter:              now.Add(lifetime).Truncate(time.Second),
		BasicConstraintsValid: true,
	}, nil
}

// createCert signs without chance: see the package's comment.
func createCert(t, parent *x509.Certificate, pub *ecdsa.PublicKey, key *ecdsa.PrivateKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(nil, t, parent, pub, key)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate: %w", err)
	}
	return x509.ParseCertificate(der)
}

// keyID names a key in the certificates that it signs (RFC 7093, section 2).
func keyID(pub *ecdsa.PublicKey) ([]byte, error) {
	b, err := pub.Bytes()
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(b)
	return sum[:20], nil
}

// Sign makes a node's certificate from its request. Of the request only the key is
// taken; the name must be the one that the caller has agreed to. Who may have the
// name is the caller's question: see Admit.
func (a *Authority) Sign(random io.Reader, csr []byte, node string, now time.Time) (*x509.Certificate, error) {
	pub, err := checkCSR(csr, a.Cluster, node)
	if err != nil {
		return nil, err
	}
	t, err := certTemplate(random, now, NodeCertLifetime)
	if err != nil {
		return nil, err
	}
	if t.NotAfter.After(a.Cert.NotAfter) {
		t.NotAfter = a.Cert.NotAfter
	}
	t.Subject = pkix.Name{CommonName: node}
	t.URIs = []*url.URL{nodeURI(a.Cluster, node)}
	t.KeyUsage = x509.KeyUsageDigitalSignature
	t.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	return createCert(t, a.Cert, pub, a.key)
}

// MarshalPEM is the authority with its private key, for a file or a row that only
// nodes can read.
func (a *Authority) MarshalPEM() ([]byte, error) { return marshalPEM(a.key, a.Cert) }

// ParseAuthority reads what MarshalPEM wrote. cluster is the one that it must be of.
func ParseAuthority(data []byte, cluster string) (*Authority, error) {
	key, certs, err := parsePEM(data)
	switch {
	case err != nil:
		return nil, err
	case key == nil || len(certs) != 1:
		return nil, mail.Fail(mail.Broken, fmt.Sprintf("the cluster CA needs one private key and one certificate; found %d certificates, key: %t", len(certs), key != nil))
	case !key.PublicKey.Equal(certs[0].PublicKey):
		return nil, mail.Fail(mail.Broken, "the cluster CA's certificate and private key do not match")
	}
	caCluster, err := ParseCA(certs[0])
	if err != nil {
		return nil, err
	}
	if caCluster != cluster {
		return nil, authError(ForeignCA, "the CA belongs to cluster %s, but this is cluster %s", caCluster, cluster)
	}
	return &Authority{Cluster: cluster, Cert: certs[0], key: key}, nil
}

// ParseCA checks that a certificate is an authority as NewAuthority makes them, and
// gives its cluster. Whether it is the right one a fingerprint must say.
func ParseCA(c *x509.Certificate) (cluster string, err error) {
	if !c.IsCA || len(c.URIs) != 1 || c.URIs[0].Scheme != scheme || c.URIs[0].Path != "" || CheckCluster(c.URIs[0].Host) != nil {
		return "", authError(Malformed, "certificate %.80q is not a bsmtpd cluster CA", c.Subject.CommonName)
	}
	if err := c.CheckSignatureFrom(c); err != nil {
		return "", authError(Malformed, "the CA certificate is not self-signed: %v", err)
	}
	return c.URIs[0].Host, nil
}

// Serial is a certificate's number, as text for rows and lists.
func Serial(c *x509.Certificate) string { return fmt.Sprintf("%032x", c.SerialNumber) }

func asP256(pub any) (*ecdsa.PublicKey, bool) {
	p, ok := pub.(*ecdsa.PublicKey)
	return p, ok && p.Curve == elliptic.P256()
}
