// Package pki implements the cluster's built-in certificate authority (CA), which authenticates nodes and admits
// new ones.
//
// An [Authority] issues node certificates. A new node presents a [Token] in a [JoinRequest], and builds its
// [Identity] from the [JoinReply]. [Verify] checks another node's certificate and returns a [Peer].
//
// The package is deterministic: the time and the random source are arguments. A private key is read as 32 bytes
// from that source, because ecdsa.GenerateKey ignores its reader since Go 1.26. Certificates and CSRs are signed
// deterministically, as specified in RFC 6979. The same source therefore produces the same bytes, which simulations
// require. The randomness that crypto/tls uses in a handshake is not reproducible.
package pki

import (
	"fmt"
	"net/url"
	"strings"
	"time"

	"bsmtpd/mail"
)

const (
	// CALifetime is the validity period of the CA. It exceeds the life of any cluster, because all node
	// certificates expire with the CA.
	CALifetime = 50 * 365 * 24 * time.Hour

	// NodeCertLifetime is the validity period of a node certificate. Certificates are renewed at two thirds of it,
	// so a node can be down for ten days and still reconnect automatically.
	NodeCertLifetime = 30 * 24 * time.Hour

	// Backdate is how long before it is issued a certificate becomes valid. It is the tolerated clock skew between
	// nodes.
	Backdate = 2 * time.Hour

	maxName = 63 // maximum length of a cluster ID or node name

	scheme = "bsmtpd"
)

// Reason is a one-word code for why a peer was rejected. It is used as a metric label.
type Reason string

// Reasons for rejecting a peer.
const (
	ForeignCA       Reason = "foreign"   // the certificate was not issued by this cluster's CA
	Malformed       Reason = "malformed" // the certificate is not a well-formed node or CA certificate
	CertNotYetValid Reason = "early"     // the certificate is not yet valid by the local clock
	CertExpired     Reason = "late"      // the certificate has expired
	Revoked         Reason = "revoked"   // the node was removed
	UnknownKey      Reason = "stranger"  // the key is not the named member's key
	NameMismatch    Reason = "misnamed"  // a node of this cluster, but not the expected one
	DuplicateNode   Reason = "twin"      // a second process with the same name
	BadToken        Reason = "token"     // the token is malformed, truncated, unknown or for another cluster
	TokenExpired    Reason = "expired"   // the token has expired
	TokenExhausted  Reason = "spent"     // the token has no uses left
	NameTaken       Reason = "taken"     // the name belongs to a member
)

// AuthError describes why a peer was rejected, with a text for operators. Its mail.Kind is Denied.
type AuthError struct {
	Reason Reason
	Text   string

	// AbsentAt is the Raft log index of a complete member list that lacks the peer's key, or 0. It tells a node that
	// was removed from one whose admission has not replicated yet.
	AbsentAt uint64
}

var _ error = (*AuthError)(nil)

func authError(r Reason, format string, args ...any) *AuthError {
	return &AuthError{Reason: r, Text: fmt.Sprintf(format, args...)}
}

// Error implements error.
func (r *AuthError) Error() string { return r.Text }

// Unwrap returns a mail.Denied error, so that mail.KindOf reports that kind.
func (r *AuthError) Unwrap() error { return mail.Fail(mail.Denied, r.Text) }

// CheckNode returns an error if name is not a valid node name. Node names appear in certificates, RPC addresses and
// file names.
func CheckNode(name string) error { return checkName("node", name) }

// CheckCluster returns an error if id is not a valid cluster ID.
func CheckCluster(id string) error { return checkName("cluster", id) }

func checkName(kind, name string) error {
	ok := name != "" && len(name) <= maxName
	for i, c := range name {
		alnum := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
		ok = ok && (alnum || i > 0 && strings.ContainsRune("-_.", c))
	}
	if !ok {
		return mail.Failf(mail.Invalid, "invalid %s name %.80q; use 1 to %d letters or digits, with - _ . allowed after the first character", kind, name, maxName)
	}
	return nil
}

// nodeURI returns the URI that names a node in its certificate: bsmtpd://CLUSTER/NODE.
func nodeURI(cluster, node string) *url.URL {
	return &url.URL{Scheme: scheme, Host: cluster, Path: "/" + node}
}
