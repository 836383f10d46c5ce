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

// Authority is a cluster's CA certificate with its private key. Its holder can issue node certificates.
type Authority struct {
	Cluster string
	Cert    *x509.Certificate
	key     *ecdsa.PrivateKey
}

// NewAuthority generates a self-signed CA for a cluster.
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

// certTemplate returns a template with the fields common to CA and node certificates.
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

// createCert signs a certificate deterministically; see the package comment.
func createCert(t, parent *x509.Certificate, pub *ecdsa.PublicKey, key *ecdsa.PrivateKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(nil, t, parent, pub, key)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate: %w", err)
	}
	return x509.ParseCertificate(der)
}

// keyID returns the key identifier by which certificates refer to the key that signed them (RFC 7093, section 2).
func keyID(pub *ecdsa.PublicKey) ([]byte, error) {
	b, err := pub.Bytes()
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(b)
	return sum[:20], nil
}

// Sign issues a node certificate for a CSR. Only the public key is copied from the CSR, whose name must match node.
// The caller must check that the requester is entitled to the name; see Admit.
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

// MarshalPEM encodes the CA certificate and its private key. The result must be stored where only nodes can read
// it.
func (a *Authority) MarshalPEM() ([]byte, error) { return marshalPEM(a.key, a.Cert) }

// ParseAuthority parses the output of Authority.MarshalPEM and checks that the CA belongs to cluster.
func ParseAuthority(data []byte, cluster string) (*Authority, error) {
	key, certs, err := parsePEM(data)
	switch {
	case err != nil:
		return nil, err
	case key == nil || len(certs) != 1:
		return nil, mail.Failf(mail.Broken, "the cluster CA needs one private key and one certificate; found %d certificates, key: %t", len(certs), key != nil)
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

// ParseCA checks that c has the form of a certificate from NewAuthority, and returns its cluster ID. It does not
// establish trust; that requires comparing the fingerprint.
func ParseCA(c *x509.Certificate) (cluster string, err error) {
	if !c.IsCA || len(c.URIs) != 1 || c.URIs[0].Scheme != scheme || c.URIs[0].Path != "" || CheckCluster(c.URIs[0].Host) != nil {
		return "", authError(Malformed, "certificate %.80q is not a bsmtpd cluster CA", c.Subject.CommonName)
	}
	if err := c.CheckSignatureFrom(c); err != nil {
		return "", authError(Malformed, "the CA certificate is not self-signed: %v", err)
	}
	return c.URIs[0].Host, nil
}

// Serial returns the serial number of c in hexadecimal, as used in member records and revocation lists.
func Serial(c *x509.Certificate) string { return fmt.Sprintf("%032x", c.SerialNumber) }

func asP256(pub any) (*ecdsa.PublicKey, bool) {
	p, ok := pub.(*ecdsa.PublicKey)
	return p, ok && p.Curve == elliptic.P256()
}
