package pki

import (
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/url"
	"time"

	"bsmtpd/mail"
)

// maxCSRBytes limits the size of a CSR. NewCSR produces about 330 bytes.
const maxCSRBytes = 4 << 10

// NewCSR returns a DER-encoded certificate signing request (PKCS #10) for a node's key.
func NewCSR(key *ecdsa.PrivateKey, cluster, node string) ([]byte, error) {
	if err := CheckNode(node); err != nil {
		return nil, err
	}
	return x509.CreateCertificateRequest(nil, &x509.CertificateRequest{
		Subject:            pkix.Name{CommonName: node},
		URIs:               []*url.URL{nodeURI(cluster, node)},
		SignatureAlgorithm: x509.ECDSAWithSHA256,
	}, key)
}

func checkCSR(der []byte, cluster, node string) (*ecdsa.PublicKey, error) {
	if err := CheckNode(node); err != nil {
		return nil, err
	}
	if len(der) > maxCSRBytes {
		return nil, mail.Failf(mail.Invalid, "the certificate request is too large: %d bytes (limit %d)", len(der), maxCSRBytes)
	}
	r, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, mail.Failf(mail.Invalid, "the certificate request cannot be read: %v", err)
	}
	pub, ok := asP256(r.PublicKey)
	switch {
	case !ok:
		return nil, mail.Fail(mail.Invalid, "the certificate request's key is not an ECDSA key on P-256")
	case len(r.URIs) != 1 || r.URIs[0].String() != nodeURI(cluster, node).String():
		return nil, mail.Failf(mail.Invalid, "the certificate request is not for node %s of cluster %s", node, cluster)
	}
	if err := r.CheckSignature(); err != nil {
		return nil, mail.Failf(mail.Invalid, "the certificate request is not signed with its own key: %v", err)
	}
	return pub, nil
}

// Identity holds a node's credentials: its private key, its certificate, and the CA with which it verifies other
// nodes. It is immutable; a renewal creates a new Identity.
type Identity struct {
	Cluster, Node string
	CA            *x509.Certificate

	key     *ecdsa.PrivateKey
	cert    *x509.Certificate
	keyPair *tls.Certificate
}

// NewIdentity returns an Identity after checking that key, cert and ca match. It does not check the validity
// period, so that an expired identity can be loaded and renewed.
func NewIdentity(key *ecdsa.PrivateKey, cert, ca *x509.Certificate) (*Identity, error) {
	cluster, err := ParseCA(ca)
	if err != nil {
		return nil, err
	}
	peer, err := checkNodeCert(cert, ca, cluster)
	if err != nil {
		return nil, err
	}
	if !key.PublicKey.Equal(cert.PublicKey) {
		return nil, mail.Failf(mail.Broken, "the certificate of node %s does not match its private key", peer.Node)
	}
	pair := &tls.Certificate{Certificate: [][]byte{cert.Raw, ca.Raw}, PrivateKey: key, Leaf: cert}
	return &Identity{Cluster: cluster, Node: peer.Node, CA: ca, key: key, cert: cert, keyPair: pair}, nil
}

// TLS returns the node's certificate chain and key. The chain includes the CA certificate, so that a joining node
// can compare it with the fingerprint in its token.
func (id *Identity) TLS() *tls.Certificate { return id.keyPair }

// Cert returns the node's certificate.
func (id *Identity) Cert() *x509.Certificate { return id.cert }

// Key returns the node's private key.
func (id *Identity) Key() *ecdsa.PrivateKey { return id.key }

// CSR returns a request to renew the certificate with the same key.
func (id *Identity) CSR() ([]byte, error) { return NewCSR(id.key, id.Cluster, id.Node) }

// RenewAt returns the time at which the certificate should be renewed, which is at two thirds of its lifetime.
func (id *Identity) RenewAt() time.Time {
	issued := id.cert.NotBefore.Add(Backdate)
	return issued.Add(id.cert.NotAfter.Sub(issued) * 2 / 3)
}

// WithCert returns a copy of the identity with a renewed certificate. ca may differ from the current CA.
func (id *Identity) WithCert(cert, ca *x509.Certificate) (*Identity, error) {
	next, err := NewIdentity(id.key, cert, ca)
	if err == nil && next.Node != id.Node {
		return nil, authError(NameMismatch, "the renewed certificate is for node %s, but this is node %s", next.Node, id.Node)
	}
	return next, err
}

// MarshalPEM encodes the key and both certificates together, so that they can be stored in one file and replaced
// atomically.
func (id *Identity) MarshalPEM() ([]byte, error) { return marshalPEM(id.key, id.cert, id.CA) }

// ParseIdentity parses the output of Identity.MarshalPEM.
func ParseIdentity(data []byte) (*Identity, error) {
	key, certs, err := parsePEM(data)
	if err != nil {
		return nil, err
	}
	if key == nil || len(certs) != 2 {
		return nil, mail.Failf(mail.Broken, "a node identity needs one private key and two certificates (node and CA); found %d certificates, key: %t", len(certs), key != nil)
	}
	return NewIdentity(key, certs[0], certs[1])
}
