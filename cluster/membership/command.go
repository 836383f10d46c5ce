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

// Found makes a cluster of one node that had no other: its authority, and itself as
// the first member.
type Found struct {
	Cluster   string `cbor:"1,keyasint"`
	Authority []byte `cbor:"2,keyasint"` // pki.Authority.MarshalPEM
	First     Member `cbor:"3,keyasint"` // but for Joined
}

// Check says what is wrong with the authority. It is for whoever proposes: what a
// certificate must look like may differ between builds, so Apply does not ask.
func (c Found) Check() error {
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

// DropToken withdraws a token.
type DropToken struct {
	ID string `cbor:"1,keyasint"`
	By string `cbor:"2,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (DropToken) NoResult() {}

// Admit lets a node in: what pki.Authority.Admit has decided by the rows of its
// moment. Apply decides again by those that there are.
type Admit struct {
	Node    string `cbor:"1,keyasint"`
	Address string `cbor:"2,keyasint"`
	Site    string `cbor:"3,keyasint,omitempty"`
	Learner bool   `cbor:"4,keyasint,omitempty"`
	Version string `cbor:"5,keyasint,omitempty"`
	Speaks  int    `cbor:"6,keyasint,omitempty"`

	Key    []byte    `cbor:"7,keyasint"` // fingerprint of the node's public key
	Serial string    `cbor:"8,keyasint"` // of the certificate that is given to it
	Until  mail.Time `cbor:"9,keyasint"` // the end of that

	Token pki.TokenRecord `cbor:"10,keyasint"` // as it is after this use
}

// Result implements command.WithResult.
func (Admit) Result() (_ Admitted) { return }

// NewAdmit is the command for a request that pki.Authority.Admit has granted.
// given is the certificate as pki.VerifyChain reads it.
func NewAdmit(r pki.JoinRequest, after pki.TokenRecord, given pki.Peer) Admit {
	return Admit{Node: r.Node, Address: r.Address, Site: r.Site, Learner: r.Learner, Version: r.Version, Speaks: r.Speaks,
		Key: given.Key[:], Serial: given.Serial, Until: mail.At(given.NotAfter), Token: after}
}

// PutMember changes a member: what it says of itself, or its certificate, or both.
type PutMember struct {
	Node string `cbor:"1,keyasint"`
	Key  []byte `cbor:"2,keyasint"` // fingerprint of its public key: whose word it is

	// Address empty: it says nothing new, and what follows up to Speaks is unchanged.
	Address string `cbor:"3,keyasint,omitempty"`
	Site    string `cbor:"4,keyasint,omitempty"`
	Learner bool   `cbor:"5,keyasint,omitempty"`
	Version string `cbor:"6,keyasint,omitempty"`
	Speaks  int    `cbor:"7,keyasint,omitempty"`

	// Serial empty: it keeps its certificate. The earlier one is remembered until its
	// end, and not revoked: the node may not have got the new one.
	Serial string    `cbor:"8,keyasint,omitempty"`
	Until  mail.Time `cbor:"9,keyasint,omitempty"`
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
func (RemoveMember) Result() (_ Removed) { return }

// Admitted is the answer to Admit.
type Admitted struct {
	Member Member
	Again  bool // it was a member before: its first answer may have been lost
}

// Removed is the answer to RemoveMember.
type Removed struct {
	Member Member   // as it was; only Node where its row was damaged
	Tokens []string // ids of those that were withdrawn
}

func invalid(format string, args ...any) error {
	return &mail.Error{Op: "membership", Kind: mail.Invalid, Err: fmt.Errorf(format, args...)}
}

func noMember(node string) error {
	return mail.Fail(mail.NotFound, fmt.Sprintf("there is no member %s; \"bsmtpd cluster status\" lists them", node))
}

// CheckSite says what is wrong with the name of a site.
func CheckSite(s string) error { return checkText("site", s, MaxSite) }

func checkText(what, s string, most int) error {
	if len(s) > most || !utf8.ValidString(s) || strings.ContainsFunc(s, unicode.IsControl) {
		return invalid("%s %.80q is not allowed; use at most %d bytes of text in one line", what, s, most)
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
	if err := checkText("version", m.Version, MaxVersion); err != nil {
		return err
	}
	if len(m.Key) != sha256.Size {
		return invalid("the key fingerprint of node %s has %d bytes instead of %d", m.Node, len(m.Key), sha256.Size)
	}
	return Certificate{m.Serial, m.Until}.check(m.Node)
}

func (c Certificate) check(node string) error {
	if c.Serial == "" || len(c.Serial) > maxSerial || c.Until <= 0 {
		return invalid("invalid certificate of node %s: serial %.80q, expiry %d", node, c.Serial, c.Until)
	}
	return nil
}

// maxSerial bounds pki.Serial: 20 octets (RFC 5280, section 4.1.2.2) in hexadecimal.
const maxSerial = 40
