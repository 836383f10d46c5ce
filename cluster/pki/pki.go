// Package pki is the cluster's built-in certificate authority: who is a node of
// this cluster, and how a new one becomes it.
//
// Everything here is pure: the time and the source of chance are arguments. A
// private key is drawn as 32 bytes of that source and not by ecdsa.GenerateKey,
// which ignores its reader since Go 1.26; certificates and requests are signed as
// RFC 6979 says, without chance. So the same source gives the same bytes, which a
// simulation needs. What crypto/tls draws in a handshake is not repeatable.
package pki

import (
	"fmt"
	"net/url"
	"strings"
	"time"

	"bsmtpd/mail"
)

const (
	// CALifetime is the life of the authority: longer than anybody keeps a cluster,
	// for with it every certificate of the cluster ends.
	CALifetime = 50 * 365 * 24 * time.Hour

	// NodeCertLifetime is the life of a node's certificate. It is renewed at two thirds of
	// it, so a node may be off for ten days and still come back by itself.
	NodeCertLifetime = 30 * 24 * time.Hour

	// Backdate is how long before its issue a certificate is valid: clocks of two
	// nodes may differ by that much.
	Backdate = 2 * time.Hour

	maxName = 63 // characters in the name of a cluster or node

	scheme = "bsmtpd"
)

// Reason says in one word why somebody is not let in; a metric's label.
type Reason string

// The reasons.
const (
	ForeignCA       Reason = "foreign"   // not of this cluster's authority
	Malformed       Reason = "malformed" // of this authority, and yet no node's certificate
	CertNotYetValid Reason = "early"     // not valid yet, says this clock
	CertExpired     Reason = "late"      // not valid any more
	Revoked         Reason = "revoked"   // the node was removed
	UnknownKey      Reason = "stranger"  // the key is not that of the member with the name
	NameMismatch    Reason = "misnamed"  // a node of this cluster, but not the one that was meant
	DuplicateNode   Reason = "twin"      // a second process with the same name
	BadToken        Reason = "token"     // not a token, cut off, of another cluster, or unknown here
	TokenExpired    Reason = "expired"   // the token's time is over
	TokenExhausted  Reason = "spent"     // the token was used as often as it may be
	NameTaken       Reason = "taken"     // the name belongs to a member
)

// AuthError says why somebody is not let in, in words for an operator. Its mail.Kind
// is Denied.
type AuthError struct {
	Reason Reason
	Text   string
}

var _ error = (*AuthError)(nil)

func authError(r Reason, format string, args ...any) *AuthError {
	return &AuthError{Reason: r, Text: fmt.Sprintf(format, args...)}
}

// Error implements error.
func (r *AuthError) Error() string { return r.Text }

// Unwrap gives the kind to mail.KindOf.
func (r *AuthError) Unwrap() error { return mail.Fail(mail.Denied, r.Text) }

// CheckNode says what is wrong with a node's name. It stands in certificates,
// addresses of calls and file names.
func CheckNode(name string) error { return checkName("node", name) }

// CheckCluster says what is wrong with a cluster's id.
func CheckCluster(id string) error { return checkName("cluster", id) }

func checkName(kind, name string) error {
	ok := name != "" && len(name) <= maxName
	for i, c := range name {
		alnum := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
		ok = ok && (alnum || i > 0 && strings.ContainsRune("-_.", c))
	}
	if !ok {
		return mail.Fail(mail.Invalid, fmt.Sprintf("invalid %s name %.80q; use 1 to %d letters or digits, with - _ . allowed after the first character", kind, name, maxName))
	}
	return nil
}

// nodeURI is the name in a node's certificate: bsmtpd://CLUSTER/NODE.
func nodeURI(cluster, node string) *url.URL {
	return &url.URL{Scheme: scheme, Host: cluster, Path: "/" + node}
}
