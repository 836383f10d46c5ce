package pki

import (
	"crypto/x509"
	"slices"
	"strings"
	"time"
)

// Peer describes a node as identified by its certificate.
type Peer struct {
	Cluster, Node string
	Serial        string      // serial number of the certificate; see Serial
	Key           Fingerprint // fingerprint of the public key
	NotAfter      time.Time
}

// Authorizer decides whether a node with a valid certificate is trusted. It returns nil if so, and an *AuthError
// otherwise.
type Authorizer func(Peer) error

// RevokedFunc reports whether a peer's certificate is revoked. Revocation by serial number is permanent and leaves
// the name free for a new node. Revocation by name applies to all certificates with that name.
type RevokedFunc func(Peer) bool

// Authorize is an Authorizer that rejects revoked peers. A nil f accepts all peers.
func (f RevokedFunc) Authorize(p Peer) error {
	if f == nil || !f(p) {
		return nil
	}
	return authError(Revoked, "node %s was removed from cluster %s and its certificate is revoked; "+
		"to add it again, move its data directory aside and join with a new token (\"bsmtpd cluster token\" on a member)", p.Node, p.Cluster)
}

// UnknownKeyError returns the error for a peer whose key is not the key of the member with that name.
func UnknownKeyError(p Peer) *AuthError {
	return authError(UnknownKey, "node %s has a certificate of cluster %s, but its key does not belong to a member; "+
		"if it has just joined, it is accepted once the change has replicated; "+
		"if it was removed, move its data directory aside and join with a new token (\"bsmtpd cluster token\" on a member)", p.Node, p.Cluster)
}

// RevokedSet returns a RevokedFunc that matches the given node names and serial numbers.
func RevokedSet(names, serials []string) RevokedFunc {
	return func(p Peer) bool { return slices.Contains(names, p.Node) || slices.Contains(serials, p.Serial) }
}

// Verify checks that cert is a node certificate issued by ca, that it is valid at now, and that authorize accepts
// the node. authorize may be nil. The peer must already have proved possession of the private key. Errors are of
// type *AuthError.
func Verify(cert, ca *x509.Certificate, now time.Time, authorize Authorizer) (Peer, error) {
	cluster, err := ParseCA(ca)
	if err != nil {
		return Peer{}, err
	}
	p, err := checkNodeCert(cert, ca, cluster)
	if err != nil {
		return p, err
	}
	if err := checkValidity(p, cert, now); err != nil {
		return p, err
	}
	if authorize == nil {
		return p, nil
	}
	return p, authorize(p)
}

// SelectCA returns the CA against which to verify a peer's certificate chain. This is normally localCA. After a CA
// rotation that only one of the two nodes has applied, it is the CA in the chain, provided that isMember recognizes
// the peer's key.
func SelectCA(chain []*x509.Certificate, localCA *x509.Certificate, isMember func(Peer) bool) *x509.Certificate {
	if len(chain) != 2 || isMember == nil || chain[1].Equal(localCA) {
		return localCA
	}
	cluster, err := ParseCA(localCA)
	if err != nil {
		return localCA
	}
	if caCluster, err := ParseCA(chain[1]); err != nil || caCluster != cluster {
		return localCA
	}
	if p, err := checkNodeCert(chain[0], chain[1], cluster); err != nil || !isMember(p) {
		return localCA
	}
	return chain[1]
}

// VerifyNode is like Verify, but also checks that the certificate belongs to the named node.
func VerifyNode(cert, ca *x509.Certificate, node string, now time.Time, authorize Authorizer) (Peer, error) {
	p, err := Verify(cert, ca, now, authorize)
	if err == nil && p.Node != node {
		return p, authError(NameMismatch, "node %s answered at the address of node %s; correct the address of %s, or start %s there", p.Node, node, node, node)
	}
	return p, err
}

// VerifyChain is like Verify, but checks neither the validity period nor authorization.
func VerifyChain(cert, ca *x509.Certificate) (Peer, error) {
	cluster, err := ParseCA(ca)
	if err != nil {
		return Peer{}, err
	}
	return checkNodeCert(cert, ca, cluster)
}

func checkNodeCert(cert, ca *x509.Certificate, cluster string) (Peer, error) {
	if err := cert.CheckSignatureFrom(ca); err != nil {
		return Peer{}, authError(ForeignCA, "certificate %s was not issued by the CA of this cluster (%s); nodes of other clusters cannot connect", displayName(cert), cluster)
	}
	bad := func(problem string) (Peer, error) {
		return Peer{}, authError(Malformed, "certificate %s was issued by the cluster CA, but is not a node certificate: %s", displayName(cert), problem)
	}
	if len(cert.URIs) != 1 || cert.URIs[0].Scheme != scheme {
		return bad("it has no node name")
	}
	node := strings.TrimPrefix(cert.URIs[0].Path, "/")
	pub, ok := asP256(cert.PublicKey)
	switch {
	case cert.IsCA:
		return bad("it is a CA certificate")
	case cert.URIs[0].Host != cluster:
		return bad("it is for cluster " + cert.URIs[0].Host)
	case CheckNode(node) != nil || cert.URIs[0].String() != nodeURI(cluster, node).String():
		return bad("its node name is invalid")
	case !ok:
		return bad("the key is not an ECDSA key on P-256")
	case cert.KeyUsage&x509.KeyUsageDigitalSignature == 0,
		!slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageClientAuth), !slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageServerAuth):
		return bad("it has the wrong key usage")
	case len(cert.UnhandledCriticalExtensions) > 0:
		return bad("it has unsupported critical extensions")
	}
	fingerprint, err := keyFingerprint(pub)
	if err != nil {
		return bad(err.Error())
	}
	return Peer{Cluster: cluster, Node: node, Serial: Serial(cert), Key: fingerprint, NotAfter: cert.NotAfter}, nil
}

// displayName returns the name in a certificate for use in an error message. The name is truncated, because the
// certificate is untrusted.
func displayName(c *x509.Certificate) string {
	if len(c.URIs) > 0 {
		s := c.URIs[0].String()
		return s[:min(len(s), 2*maxName+20)]
	}
	s := c.Subject.CommonName
	return `"` + s[:min(len(s), maxName)] + `"`
}

func checkValidity(p Peer, cert *x509.Certificate, now time.Time) error {
	const layout = "2006-01-02 15:04:05 MST"
	at := now.UTC().Format(layout)
	if now.Before(cert.NotBefore) {
		return authError(CertNotYetValid, "the certificate of node %s is not valid until %s, and the local time is %s (%s too early); check NTP on this node and on the issuing node",
			p.Node, cert.NotBefore.UTC().Format(layout), at, cert.NotBefore.Sub(now).Round(time.Second))
	}
	if now.After(cert.NotAfter) {
		return authError(CertExpired, "the certificate of node %s expired at %s, and the local time is %s (%s too late); "+
			"that node normally renews it within seconds; if not, check NTP on both nodes, or upgrade its build",
			p.Node, cert.NotAfter.UTC().Format(layout), at, now.Sub(cert.NotAfter).Round(time.Second))
	}
	return nil
}
