package membership

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/cluster/members/pki"
	"bsmtpd/mail"
)

// InitCluster is the command that turns a standalone node into a cluster, with a new CA and that node as the first
// member.
type InitCluster struct {
	Cluster     string `cbor:"1,keyasint"`
	Authority   []byte `cbor:"2,keyasint"` // output of pki.Authority.MarshalPEM
	FirstMember Member `cbor:"3,keyasint"` // Joined is set by Apply
}

// Check validates the CA. The proposer must call it. Apply does not, because certificate validation may differ
// between builds.
func (c InitCluster) Check() error {
	_, err := pki.ParseAuthority(c.Authority, c.Cluster)
	return err
}

// PutToken is the command that stores a new join token.
type PutToken struct {
	Token pki.TokenRecord `cbor:"1,keyasint"` // as returned by pki.NewToken
	By    string          `cbor:"2,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (PutToken) NoResult() {}

// RevokeToken is the command that revokes a join token.
type RevokeToken struct {
	ID string `cbor:"1,keyasint"`
	By string `cbor:"2,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (RevokeToken) NoResult() {}

// Admit is the command that adds a node whose join request pki.Authority.Admit has granted. The state may have
// changed since then, so Apply checks the token and the name again.
type Admit struct {
	Node     string `cbor:"1,keyasint"`
	Address  string `cbor:"2,keyasint"`
	Site     string `cbor:"3,keyasint,omitempty"`
	Learner  bool   `cbor:"4,keyasint,omitempty"`
	Version  string `cbor:"5,keyasint,omitempty"`
	Protocol int    `cbor:"6,keyasint,omitempty"`

	Key      []byte    `cbor:"7,keyasint"` // fingerprint of the node's public key
	Serial   string    `cbor:"8,keyasint"` // serial number of the node's new certificate
	NotAfter mail.Time `cbor:"9,keyasint"` // expiry time of that certificate

	Token pki.TokenRecord `cbor:"10,keyasint"` // the token's record, including this use
}

// Result implements command.WithResult.
func (Admit) Result() (_ AdmitResult) { return }

// NewAdmit returns the command for a request that pki.Authority.Admit has granted. peer is the result of
// pki.VerifyChain for the issued certificate.
func NewAdmit(r pki.JoinRequest, token pki.TokenRecord, peer pki.Peer) Admit {
	return Admit{Node: r.Node, Address: r.Address, Site: r.Site, Learner: r.Learner, Version: r.Version, Protocol: r.Protocol,
		Key: peer.Key[:], Serial: peer.Serial, NotAfter: mail.At(peer.NotAfter), Token: token}
}

// PutMember is the command that updates a member's attributes, its certificate, or both.
type PutMember struct {
	Node string `cbor:"1,keyasint"`
	Key  []byte `cbor:"2,keyasint"` // public key fingerprint; must match the member's

	// If Address is empty, the fields from Address through Protocol are left unchanged.
	Address  string `cbor:"3,keyasint,omitempty"`
	Site     string `cbor:"4,keyasint,omitempty"`
	Learner  bool   `cbor:"5,keyasint,omitempty"`
	Version  string `cbor:"6,keyasint,omitempty"`
	Protocol int    `cbor:"7,keyasint,omitempty"`

	// Serial identifies a new certificate. If it is empty, the certificate is unchanged. The previous certificate
	// stays on record until it expires. It is not revoked, because the node may not have received the new one.
	Serial   string    `cbor:"8,keyasint,omitempty"`
	NotAfter mail.Time `cbor:"9,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (PutMember) Result() (_ Member) { return }

// RemoveMember is the command that removes a node and revokes its certificates and the tokens that admitted it.
type RemoveMember struct {
	Node   string `cbor:"1,keyasint"`
	By     string `cbor:"2,keyasint,omitempty"`
	Reason string `cbor:"3,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (RemoveMember) Result() (_ RemoveResult) { return }

// AdmitResult is the result of Admit.
type AdmitResult struct {
	Member        Member
	AlreadyMember bool `cbor:"Again"` // the node repeated its request, perhaps after a lost reply
}

// RemoveResult is the result of RemoveMember.
type RemoveResult struct {
	Member Member   // the removed member; only Node is set if its record was damaged
	Tokens []string // IDs of the revoked tokens
}

func invalidError(format string, args ...any) error {
	return &mail.Error{Op: "membership", Kind: mail.Invalid, Err: fmt.Errorf(format, args...)}
}

func noMemberError(node string) error {
	return mail.Failf(mail.NotFound, "there is no member %s; \"bsmtpd cluster status\" lists them", node)
}

// CheckSite returns an error if s is not a valid site name.
func CheckSite(s string) error { return checkText("site", s, MaxSiteBytes) }

func checkText(field, s string, limit int) error {
	if len(s) > limit || !utf8.ValidString(s) || strings.ContainsFunc(s, unicode.IsControl) {
		return invalidError("%s %.80q is not allowed; use at most %d bytes of text in one line", field, s, limit)
	}
	return nil
}

// check validates the fields of m.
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

// maxSerial is the maximum length of a pki.Serial string: 20 octets (RFC 5280, section 4.1.2.2) in hexadecimal.
const maxSerial = 40
