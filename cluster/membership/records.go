// Package membership knows who belongs to the cluster: the authority that makes nodes'
// certificates, the members, the tokens that let new ones in, and the certificates
// that are not believed any more.
//
// It is a decider: its rows change by commands of the log alone, and are the same on
// every node. Nothing here signs or draws anything; whoever proposes has done so
// (cluster/pki), and the rows decide whether it counts.
package membership

import (
	"fmt"

	"bsmtpd/cluster/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The rows of this package.
//
//	n/a           authority
//	n/b           Backup
//	n/m/<node>    Member
//	n/r/<serial>  revocation
//	n/t/<id>      pki.TokenRecord
const (
	// Prefix begins the keys of all rows here. They are the cluster's own: rows that
	// come into another cluster, from a backup, come without them.
	Prefix = "n/"

	authorityKey  = "n/a"
	backupKey     = "n/b"
	memberPrefix  = "n/m/"
	revokedPrefix = "n/r/"
	tokenPrefix   = "n/t/"
)

// Bounds of what is kept.
const (
	MaxMembers      = pki.MaxMembers
	MaxTokens       = 100 // that have not expired
	MaxVersionBytes = 64  // bytes
	MaxSiteBytes    = 64  // bytes

	// MaxPreviousCerts is how many certificates of a member are remembered beside its newest
	// one. One is usual, for a node renews at two thirds of a certificate's life; there
	// are more only where answers are lost.
	MaxPreviousCerts = 16

	// MaxRevoked is how many certificates may be revoked that have not expired. A new
	// node finds the list too long, never a removal: see checkRevocationCapacity.
	MaxRevoked = 4096
)

// Member is a node of the cluster.
type Member struct {
	Node     string    `cbor:"1,keyasint"`
	Address  string    `cbor:"2,keyasint"`           // where the other nodes reach it: host and port
	Site     string    `cbor:"3,keyasint,omitempty"` // free text
	Learner  bool      `cbor:"4,keyasint,omitempty"` // wants no vote
	Serial   string    `cbor:"5,keyasint"`           // of its newest certificate
	Joined   mail.Time `cbor:"6,keyasint"`
	Version  string    `cbor:"7,keyasint,omitempty"` // of its program, for people
	Protocol int       `cbor:"8,keyasint,omitempty"` // the newest level of commands that its build knows

	Key           []byte        `cbor:"9,keyasint"`            // fingerprint of its public key
	NotAfter      mail.Time     `cbor:"10,keyasint"`           // the end of its newest certificate
	PreviousCerts []Certificate `cbor:"11,keyasint,omitempty"` // that have not expired
}

// KeyFingerprint is the member's key as pki.Authority.Admit wants it.
func (m Member) KeyFingerprint() pki.Fingerprint {
	var f pki.Fingerprint
	copy(f[:], m.Key)
	return f
}

// Certificate is what is remembered of one.
type Certificate struct {
	Serial   string    `cbor:"1,keyasint"`
	NotAfter mail.Time `cbor:"2,keyasint"` // its end
}

type authority struct {
	Cluster string `cbor:"1,keyasint"`
	PEM     []byte `cbor:"2,keyasint"` // with its private key
}

type revocation struct {
	Serial string    `cbor:"-"` // stored in the key
	Node   string    `cbor:"1,keyasint"`
	Until  mail.Time `cbor:"2,keyasint"` // when the certificate has expired for every clock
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

// getRecord reads a row into v; false: there is none.
func getRecord(r kv.Reader, key []byte, v any) (bool, error) {
	value, err := r.Get(key)
	if err != nil || value == nil {
		return false, err
	}
	return true, decode(key, value, v)
}

// isUndecodable reports an error about a row that is there and says nothing.
func isUndecodable(err error) bool { return mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) }

// ignoreUndecodable is err without what a scan reports of rows that do not decode: they must
// stop nobody but themselves.
func ignoreUndecodable(err error) error {
	if isUndecodable(err) {
		return nil
	}
	return err
}
