// Package membership stores the cluster's membership: the CA that issues node certificates, a [Member] record for
// each node, the join tokens and the revoked certificates. [Reader] reads these records. Commands such as
// [InitCluster], [Admit], [PutMember], [RemoveMember] and [RotateCA] change them.
//
// It is a state package: its records change only through commands in the Raft log, and are the same on every node.
// It neither signs certificates nor generates random values. The proposer does that with cluster/members/pki, and the
// command checks the result against the current state.
package membership

import (
	"fmt"

	"bsmtpd/cluster/members/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Limits on the stored records.
const (
	MaxMembers      = pki.MaxMembers
	MaxTokens       = 100 // unexpired join tokens
	MaxVersionBytes = 64  // length of Member.Version
	MaxSiteBytes    = 64  // length of Member.Site

	// MaxPreviousCerts limits the certificates recorded for a member in addition to its newest. There is usually
	// one, because a node renews at two thirds of a certificate's lifetime. There are more only if replies are
	// lost.
	MaxPreviousCerts = 16

	// MaxRevoked limits the number of revoked certificates that have not expired. The limit can make a join fail,
	// but never a removal; see checkRevocationCapacity.
	MaxRevoked = 4096
)

// Member is a node of the cluster.
type Member struct {
	Node     string    `cbor:"1,keyasint"`
	Address  string    `cbor:"2,keyasint"`           // host:port at which other nodes connect to it
	Site     string    `cbor:"3,keyasint,omitempty"` // free text
	Learner  bool      `cbor:"4,keyasint,omitempty"` // the node is configured not to vote
	Serial   string    `cbor:"5,keyasint"`           // serial number of its newest certificate
	Joined   mail.Time `cbor:"6,keyasint"`
	Version  string    `cbor:"7,keyasint,omitempty"` // build version, for display
	Protocol int       `cbor:"8,keyasint,omitempty"` // newest protocol version that its build supports

	Key           []byte        `cbor:"9,keyasint"`            // fingerprint of its public key
	NotAfter      mail.Time     `cbor:"10,keyasint"`           // expiry time of its newest certificate
	PreviousCerts []Certificate `cbor:"11,keyasint,omitempty"` // earlier certificates that may still be valid
}

// KeyFingerprint returns m.Key as a pki.Fingerprint, for use with pki.Authority.Admit.
func (m Member) KeyFingerprint() pki.Fingerprint {
	var f pki.Fingerprint
	copy(f[:], m.Key)
	return f
}

// Certificate identifies a certificate that was issued to a member.
type Certificate struct {
	Serial   string    `cbor:"1,keyasint"`
	NotAfter mail.Time `cbor:"2,keyasint"` // expiry time
}

// authority is the record of the cluster CA.
type authority struct {
	Cluster string `cbor:"1,keyasint"`
	PEM     []byte `cbor:"2,keyasint"` // certificate and private key
}

// revocation is the record of a revoked node certificate.
type revocation struct {
	Serial string    `cbor:"-"` // stored in the key
	Node   string    `cbor:"1,keyasint"`
	Until  mail.Time `cbor:"2,keyasint"` // the certificate's expiry time plus the allowed clock skew
}

func memberKey(node string) []byte    { return append([]byte(memberPrefix), node...) }
func tokenKey(id string) []byte       { return append([]byte(tokenPrefix), id...) }
func revokedKey(serial string) []byte { return append([]byte(revokedPrefix), serial...) }

var (
	memberTable     = kv.Table[Member]{Prefix: memberPrefix, DecodeError: damagedRecord}
	tokenTable      = kv.Table[pki.TokenRecord]{Prefix: tokenPrefix, DecodeError: damagedRecord}
	revocationTable = kv.Table[revocation]{
		Prefix:      revokedPrefix,
		FromKey:     func(r *revocation, serial []byte) { r.Serial = string(serial) },
		DecodeError: damagedRecord,
	}
)

func damagedRecord(key []byte, err error) error {
	return &mail.Error{Op: "membership", Kind: mail.Broken, Err: fmt.Errorf("record %q is damaged: %w", key, err)}
}

func decode(key, value []byte, v any) error {
	if err := kv.Decode(value, v); err != nil {
		return damagedRecord(key, err)
	}
	return nil
}

// getRecord decodes the record at key into v, and reports whether the record exists.
func getRecord(r kv.Reader, key []byte, v any) (bool, error) {
	value, err := r.Get(key)
	if err != nil || value == nil {
		return false, err
	}
	return true, decode(key, value, v)
}
