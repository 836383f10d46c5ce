package pki

import (
	"crypto/x509"
	"slices"
	"strings"
	"time"
)

// Peer is a node as its certificate names it.
type Peer struct {
	Cluster, Node string
	Serial        string      // of the certificate: see Serial
	Key           Fingerprint // of its public key
	NotAfter      time.Time
}

// Authorizer says why a node is not believed although its certificate is good; nil: it is. The
// error is a *Refusal.
type Authorizer func(Peer) error

// RevokedFunc reports whether a certificate is not believed any more. By serial
// number it is gone for good and the name is free for a node that joins anew; by
// name no certificate of that name is believed.
type RevokedFunc func(Peer) bool

// Authorize implements Judge.
func (f RevokedFunc) Authorize(p Peer) error {
	if f == nil || !f(p) {
		return nil
	}
	return authError(Revoked, "node %s was removed from cluster %s and its certificate is revoked; "+
		"to add it again, move its data directory aside and join with a new token (\"bsmtpd cluster token\" on a member)", p.Node, p.Cluster)
}

// UnknownKeyError is the refusal of a node whose key is not that of the member with its name.
func UnknownKeyError(p Peer) *AuthError {
	return authError(UnknownKey, "node %s has a certificate of cluster %s, but its key does not belong to a member; "+
		"if it has just joined, it is accepted once the change has replicated; "+
		"if it was removed, move its data directory aside and join with a new token (\"bsmtpd cluster token\" on a member)", p.Node, p.Cluster)
}

// RevokedSet is a RevokedFunc made of two lists.
func RevokedSet(names, serials []string) RevokedFunc {
	return func(p Peer) bool { return slices.Contains(names, p.Node) || slices.Contains(serials, p.Serial) }
}

// Verify checks a certificate that somebody has shown, whose key he has: signed by
// this cluster's authority for a node, valid now, and of one whom judge believes. That
// may be nil. Errors are a *Refusal.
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

// SelectCA gives the authority by which a node that has shown a chain is judged. That is this
// node's own, unless the cluster has exchanged its authority and one of the two has not heard
// of it: then it is the one in the chain, if known says that the key is a member's.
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

// VerifyNode is Verify for the certificate of the node that is meant.
func VerifyNode(cert, ca *x509.Certificate, node string, now time.Time, authorize Authorizer) (Peer, error) {
	p, err := Verify(cert, ca, now, authorize)
	if err == nil && p.Node != node {
		return p, authError(NameMismatch, "node %s answered at the address of node %s; correct the address of %s, or start %s there", p.Node, node, node, node)
	}
	return p, err
}

// VerifyChain is the part of Verify that no clock and no list can change.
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

// displayName is what a certificate says of itself, for a message; it may be anybody's.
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
