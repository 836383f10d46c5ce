package membership

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/cluster/pki"
	"bsmtpd/mail"
)

// InitCluster makes a cluster of one node that had no other: its authority, and itself as
// the first member.
type InitCluster struct {
	Cluster     string `cbor:"1,keyasint"`
	Authority   []byte `cbor:"2,keyasint"` // pki.Authority.MarshalPEM
	FirstMember Member `cbor:"3,keyasint"` // but for Joined
}

// Check says what is wrong with the authority. It is for whoever proposes: what a
// certificate must look like may differ between builds, so Apply does not ask.
func (c InitCluster) Check() error {
	_, err := pki.ParseAuthority(c.Authority, c.Cluster)
	return err
}

// PutToken remembers a new token.
type PutToken struct {
	Token pki.TokenRecord `cbor:"1,keyasint"` // as pki.NewToken made it
	By    string          `cbor:"2,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (PutToken) NoResult() {}

// RevokeToken withdraws a token.
type RevokeToken struct {
	ID string `cbor:"1,keyasint"`
	By string `cbor:"2,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (RevokeToken) NoResult() {}

// Admit lets a node in: what pki.Authority.Admit has decided by the rows of its
// moment. Apply decides again by those that there are.
type Admit struct {
	Node     string `cbor:"1,keyasint"`
	Address  string `cbor:"2,keyasint"`
	Site     string `cbor:"3,keyasint,omitempty"`
	Learner  bool   `cbor:"4,keyasint,omitempty"`
	Version  string `cbor:"5,keyasint,omitempty"`
	Protocol int    `cbor:"6,keyasint,omitempty"`

	Key      []byte    `cbor:"7,keyasint"` // fingerprint of the node's public key
	Serial   string    `cbor:"8,keyasint"` // of the certificate that is given to it
	NotAfter mail.Time `cbor:"9,keyasint"` // the end of that

	Token pki.TokenRecord `cbor:"10,keyasint"` // as it is after this use
}

// Result implements command.WithResult.
func (Admit) Result() (_ AdmitResult) { return }

// NewAdmit is the command for a request that pki.Authority.Admit has granted.
// given is the certificate as pki.VerifyChain reads it.
func NewAdmit(r pki.JoinRequest, token pki.TokenRecord, peer pki.Peer) Admit {
	return Admit{Node: r.Node, Address: r.Address, Site: r.Site, Learner: r.Learner, Version: r.Version, Protocol: r.Protocol,
		Key: peer.Key[:], Serial: peer.Serial, NotAfter: mail.At(peer.NotAfter), Token: token}
}

// PutMember changes a member: what it says of itself, or its certificate, or both.
type PutMember struct {
	Node string `cbor:"1,keyasint"`
	Key  []byte `cbor:"2,keyasint"` // fingerprint of its public key: whose word it is

	// Address empty: it says nothing new, and what follows up to Speaks is unchanged.
	Address  string `cbor:"3,keyasint,omitempty"`
	Site     string `cbor:"4,keyasint,omitempty"`
	Learner  bool   `cbor:"5,keyasint,omitempty"`
	Version  string `cbor:"6,keyasint,omitempty"`
	Protocol int    `cbor:"7,keyasint,omitempty"`

	// Serial empty: it keeps its certificate. The earlier one is remembered until its
	// end, and not revoked: the node may not have got the new one.
	Serial   string    `cbor:"8,keyasint,omitempty"`
	NotAfter mail.Time `cbor:"9,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (PutMember) Result() (_ Member) { return }

// RemoveMember removes a node: its certificates are revoked, and the tokens that let
// it in are withdrawn.
type RemoveMember struct {
	Node   string `cbor:"1,keyasint"`
	By     string `cbor:"2,keyasint,omitempty"`
	Reason string `cbor:"3,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (RemoveMember) Result() (_ RemoveResult) { return }

// AdmitResult is the answer to Admit.
type AdmitResult struct {
	Member        Member
	AlreadyMember bool `cbor:"Again"` // it was a member before: its first answer may have been lost
}

// RemoveResult is the answer to RemoveMember.
type RemoveResult struct {
	Member Member   // as it was; only Node where its row was damaged
	Tokens []string // ids of those that were withdrawn
}

func invalidError(format string, args ...any) error {
	return &mail.Error{Op: "membership", Kind: mail.Invalid, Err: fmt.Errorf(format, args...)}
}

func noMemberError(node string) error {
	return mail.Fail(mail.NotFound, fmt.Sprintf("there is no member %s; \"bsmtpd cluster status\" lists them", node))
}

// CheckSite says what is wrong with the name of a site.
func CheckSite(s string) error { return checkText("site", s, MaxSiteBytes) }

func checkText(field, s string, limit int) error {
	if len(s) > limit || !utf8.ValidString(s) || strings.ContainsFunc(s, unicode.IsControl) {
		return invalidError("%s %.80q is not allowed; use at most %d bytes of text in one line", field, s, limit)
	}
	return nil
}

// check says what is impossible about a member.
func (m Member) check() error {
	if err := pki.CheckNode(m.Node); err != nil {
		return err
	}
	if err := pki.CheckAddress(m.Address); err != nil {
		return err
	}
	if err := CheckSite(m.Site); err != nil {
		return err
	}
	if err := checkText("version", m.Version, MaxVersionBytes); err != nil {
		return err
	}
	if len(m.Key) != sha256.Size {
		return invalidError("the key fingerprint of node %s has %d bytes instead of %d", m.Node, len(m.Key), sha256.Size)
	}
	return Certificate{m.Serial, m.NotAfter}.check(m.Node)
}

func (c Certificate) check(node string) error {
	if c.Serial == "" || len(c.Serial) > maxSerial || c.NotAfter <= 0 {
		return invalidError("invalid certificate of node %s: serial %.80q, expiry %d", node, c.Serial, c.NotAfter)
	}
	return nil
}

// maxSerial bounds pki.Serial: 20 octets (RFC 5280, section 4.1.2.2) in hexadecimal.
const maxSerial = 40
