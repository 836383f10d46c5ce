package pki

import (
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"strconv"
	"time"

	"bsmtpd/mail"
)

const (
	// MaxJoinRequestBytes bounds a request to join, and MaxJoinReplyBytes its answer.
	MaxJoinRequestBytes = 16 << 10
	MaxJoinReplyBytes   = 256 << 10

	// MaxMembers is how many members an answer lists.
	MaxMembers = 64

	maxAddress = 300 // host and port
	maxVersion = 64
)

// JoinRequest is what a new node says of itself.
type JoinRequest struct {
	Token    string `json:"token"`
	Node     string `json:"node"`
	Address  string `json:"address"` // where the other nodes reach it: host and port
	CSR      []byte `json:"request"` // for a certificate, DER
	Version  string `json:"version,omitempty"`
	Learner  bool   `json:"learner,omitempty"` // it wants no vote
	Site     string `json:"site,omitempty"`    // free text
	Protocol int    `json:"speaks,omitempty"`  // the newest level of commands that its build knows
}

// Member is a node of the cluster, for whoever joins.
type Member struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	Voter   bool   `json:"voter"`
	Key     []byte `json:"key,omitempty"` // fingerprint of its public key; builds that look at certificates alone do not say it
}

// JoinReply lets a node in.
type JoinReply struct {
	Certificate []byte   `json:"certificate"` // DER
	CA          []byte   `json:"ca"`          // DER
	Members     []Member `json:"members"`
	Applied     uint64   `json:"applied,omitempty"` // the entry of the log up to which that is so; 0: not known
}

// NewJoinRequest makes a request. The key must be kept before the request is sent: when
// the answer is lost, only the same key gets another one for the same token.
func NewJoinRequest(t Token, key *ecdsa.PrivateKey, node, address string) (JoinRequest, error) {
	csr, err := NewCSR(key, t.Cluster, node)
	if err != nil {
		return JoinRequest{}, err
	}
	r := JoinRequest{Token: t.Text(), Node: node, Address: address, CSR: csr}
	_, err = r.check()
	return r, err
}

// ParseJoinRequest reads a request from anybody. Fields that it does not know it leaves
// out: a newer node may say more.
func ParseJoinRequest(b []byte) (JoinRequest, Token, error) {
	var r JoinRequest
	if len(b) > MaxJoinRequestBytes {
		return r, Token{}, mail.Fail(mail.Invalid, fmt.Sprintf("the join request is too large: %d bytes (limit %d)", len(b), MaxJoinRequestBytes))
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
		return t, mail.Fail(mail.Invalid, fmt.Sprintf("the version is too long: %d characters (limit %d)", len(r.Version), maxVersion))
	}
	_, err = checkCSR(r.CSR, t.Cluster, r.Node)
	return t, err
}

// CheckAddress says what is wrong with the address at which a node is reached.
func CheckAddress(a string) error {
	host, port, err := net.SplitHostPort(a)
	n, perr := strconv.ParseUint(port, 10, 16)
	if err != nil || perr != nil || n == 0 || host == "" || len(a) > maxAddress {
		return mail.Fail(mail.Invalid, fmt.Sprintf("invalid node address %.80q; use HOST:PORT", a))
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		return mail.Fail(mail.Invalid, fmt.Sprintf("%s is a wildcard address; specify an address that other nodes can connect to", a))
	}
	return nil
}

// KeyFingerprint is the fingerprint of the key that a request wants certified, for Redeem.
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

// Admit decides about a request: the token's record as it is afterwards, and the
// certificate. record and ok are as in Redeem; holder is the key of the member that
// has the name already, zero where nobody has it. When the record cannot be stored,
// the certificate must not be given away.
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

// Accept checks the answer against the token and the node's own key, and makes the
// identity. now is this node's clock: one that the certificate does not fit would
// only fail later and less clearly.
func (j JoinReply) Accept(t Token, key *ecdsa.PrivateKey, node string, now time.Time) (*Identity, error) {
	ca, err := x509.ParseCertificate(j.CA)
	if err != nil {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("cannot parse the CA certificate in the response: %v", err))
	}
	if err := t.CheckCA(ca); err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(j.Certificate)
	if err != nil {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("cannot parse the node certificate in the response: %v", err))
	}
	if _, err := VerifyNode(cert, ca, node, now, nil); err != nil {
		return nil, err
	}
	if len(j.Members) > MaxMembers {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("the response lists too many members: %d (limit %d)", len(j.Members), MaxMembers))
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

// CheckCA says whether a certificate is the authority that the token names: nobody
// is trusted because he was met first.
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
