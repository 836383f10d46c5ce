package pki

import (
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/json"
	"io"
	"net"
	"strconv"
	"time"

	"bsmtpd/mail"
)

const (
	// MaxJoinRequestBytes and MaxJoinReplyBytes limit the encoded size of a join request and its reply.
	MaxJoinRequestBytes = 16 << 10
	MaxJoinReplyBytes   = 256 << 10

	// MaxMembers limits the number of members in a JoinReply.
	MaxMembers = 64

	maxAddress = 300 // length of host:port
	maxVersion = 64
)

// JoinRequest is the request that a new node sends to join a cluster.
type JoinRequest struct {
	Token    string `json:"token"`
	Node     string `json:"node"`
	Address  string `json:"address"` // host:port at which other nodes connect to it
	CSR      []byte `json:"request"` // certificate signing request, DER
	Version  string `json:"version,omitempty"`
	Learner  bool   `json:"learner,omitempty"`  // join without a vote
	Site     string `json:"site,omitempty"`     // free text
	Protocol int    `json:"speaks,omitempty"`   // newest protocol version that its build supports
	Settings bool   `json:"settings,omitempty"` // asks for JoinReply.Settings
}

// Member describes a node of the cluster in a JoinReply.
type Member struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	Voter   bool   `json:"voter"`
	Key     []byte `json:"key,omitempty"` // public key fingerprint; omitted by builds that verify only certificates
}

// JoinReply is the reply to a granted JoinRequest.
type JoinReply struct {
	Certificate []byte   `json:"certificate"` // DER
	CA          []byte   `json:"ca"`          // DER
	Members     []Member `json:"members"`
	Applied     uint64   `json:"applied,omitempty"` // log index as of which Members is current; 0 if unknown

	// Settings is the configuration that the new node inherits, if it asked for it. It contains secrets.
	Settings json.RawMessage `json:"settings,omitempty"`
}

// NewJoinRequest returns a validated join request. The caller must persist key before sending the request. If the
// reply is lost, the request can be repeated with the same token only if it has the same key.
func NewJoinRequest(t Token, key *ecdsa.PrivateKey, node, address string) (JoinRequest, error) {
	csr, err := NewCSR(key, t.Cluster, node)
	if err != nil {
		return JoinRequest{}, err
	}
	r := JoinRequest{Token: t.Text(), Node: node, Address: address, CSR: csr}
	_, err = r.check()
	return r, err
}

// ParseJoinRequest parses and validates a join request from an untrusted peer. It ignores unknown fields, which a
// newer node may send.
func ParseJoinRequest(b []byte) (JoinRequest, Token, error) {
	var r JoinRequest
	if len(b) > MaxJoinRequestBytes {
		return r, Token{}, mail.Failf(mail.Invalid, "the join request is too large: %d bytes (limit %d)", len(b), MaxJoinRequestBytes)
	}
	if err := json.Unmarshal(b, &r); err != nil {
		return JoinRequest{}, Token{}, mail.Fail(mail.Invalid, "cannot parse the join request; check that the peer runs a compatible version of bsmtpd")
	}
	t, err := r.check()
	if err != nil {
		return JoinRequest{}, Token{}, err
	}
	return r, t, nil
}

func (r JoinRequest) check() (Token, error) {
	t, err := ParseToken(r.Token)
	if err != nil {
		return t, err
	}
	if err := CheckNode(r.Node); err != nil {
		return t, err
	}
	if err := CheckAddress(r.Address); err != nil {
		return t, err
	}
	if len(r.Version) > maxVersion {
		return t, mail.Failf(mail.Invalid, "the version is too long: %d characters (limit %d)", len(r.Version), maxVersion)
	}
	_, err = checkCSR(r.CSR, t.Cluster, r.Node)
	return t, err
}

// CheckAddress returns an error if a is not a valid host:port or is a wildcard address.
func CheckAddress(a string) error {
	host, port, err := net.SplitHostPort(a)
	n, perr := strconv.ParseUint(port, 10, 16)
	if err != nil || perr != nil || n == 0 || host == "" || len(a) > maxAddress {
		return mail.Failf(mail.Invalid, "invalid node address %.80q; use HOST:PORT", a)
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		return mail.Failf(mail.Invalid, "%s is a wildcard address; specify an address that other nodes can connect to", a)
	}
	return nil
}

// KeyFingerprint returns the fingerprint of the public key in the request's CSR, for use with TokenRecord.Redeem.
func (r JoinRequest) KeyFingerprint() (Fingerprint, error) {
	t, err := r.check()
	if err != nil {
		return Fingerprint{}, err
	}
	pub, err := checkCSR(r.CSR, t.Cluster, r.Node)
	if err != nil {
		return Fingerprint{}, err
	}
	return keyFingerprint(pub)
}

// Admit grants or rejects a join request. It returns the updated token record and the node's certificate. record
// and found are as in TokenRecord.Redeem. memberKey is the key of the member that already has the requested name,
// or zero if there is none. The caller must not send the certificate unless it has stored the updated record.
func (a *Authority) Admit(random io.Reader, r JoinRequest, record TokenRecord, found bool, memberKey Fingerprint, now mail.Time) (TokenRecord, *x509.Certificate, error) {
	t, err := r.check()
	if err != nil {
		return record, nil, err
	}
	key, err := r.KeyFingerprint()
	if err != nil {
		return record, nil, err
	}
	next, err := record.Redeem(t, found, a.Cluster, r.Node, key, now)
	if err != nil {
		return record, nil, err
	}
	if memberKey != (Fingerprint{}) && memberKey != key {
		return record, nil, authError(NameTaken, "cluster %s already has a member named %s; choose a different node.name, or remove the old node first with \"bsmtpd cluster remove %s\"", a.Cluster, r.Node, r.Node)
	}
	cert, err := a.Sign(random, r.CSR, r.Node, now.Std())
	if err != nil {
		return record, nil, err
	}
	return next, cert, nil
}

// Accept verifies the reply against the token and the node's own key, and returns the node's Identity. now is the
// local time. A certificate that is not valid at now is rejected here, because it would otherwise fail later with a
// less clear error.
func (j JoinReply) Accept(t Token, key *ecdsa.PrivateKey, node string, now time.Time) (*Identity, error) {
	ca, err := x509.ParseCertificate(j.CA)
	if err != nil {
		return nil, mail.Failf(mail.Invalid, "cannot parse the CA certificate in the response: %v", err)
	}
	if err := t.CheckCA(ca); err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(j.Certificate)
	if err != nil {
		return nil, mail.Failf(mail.Invalid, "cannot parse the node certificate in the response: %v", err)
	}
	if _, err := VerifyNode(cert, ca, node, now, nil); err != nil {
		return nil, err
	}
	if len(j.Members) > MaxMembers {
		return nil, mail.Failf(mail.Invalid, "the response lists too many members: %d (limit %d)", len(j.Members), MaxMembers)
	}
	for _, m := range j.Members {
		if err := CheckNode(m.Node); err != nil {
			return nil, err
		}
		if err := CheckAddress(m.Address); err != nil {
			return nil, err
		}
	}
	return NewIdentity(key, cert, ca)
}

// CheckCA returns an error unless ca is the CA that the token pins. There is no trust on first use.
func (t Token) CheckCA(ca *x509.Certificate) error {
	if FingerprintOf(ca) != t.CA {
		return authError(ForeignCA, "the peer does not belong to cluster %s: its CA is %s, but the token expects %s; "+
			"check the address, and that the connection is not intercepted", t.Cluster, FingerprintOf(ca), t.CA)
	}
	cluster, err := ParseCA(ca)
	if err == nil && cluster != t.Cluster {
		return authError(ForeignCA, "the CA belongs to cluster %s, but the token is for cluster %s", cluster, t.Cluster)
	}
	return err
}
