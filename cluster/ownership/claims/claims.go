// Package claims stores the replicated side of package ownership: the tokens with which this cluster proves that it
// owns things outside itself, and the markers that it holds for the sources of account moves. The package is
// deterministic.
package claims

import (
	"bytes"
	"fmt"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
	"bsmtpd/mail"
)

// Version is the protocol version that introduced claims.
const Version = 23

const (
	// MaxClaims limits Ledger.Claims. The claim that was renewed longest ago is dropped first.
	MaxClaims = 256

	// MaxMarkerBytes limits an encoded marker.
	MaxMarkerBytes = 32 << 10

	maxFieldBytes = 64 // of an ID or token
)

const (
	ledgerKey    = "Wc"  // Ledger
	markerPrefix = "Wm/" // an encoded marker

	kindName = "ownership"
)

// RecordKinds declares the records of this package. A cluster that has lost them needs "bsmtpd cluster adopt".
var RecordKinds = record.Kinds{
	record.OfCluster(ledgerKey, "", kindName, Version, record.Expendable(kindName)),
	record.OfCluster(markerPrefix, "<cluster>", kindName, Version, record.Expendable(kindName)),
}

// Claim holds the tokens for one marker.
type Claim struct {
	ID        string `cbor:"1,keyasint,omitempty"` // also in the marker
	Token     string `cbor:"2,keyasint,omitempty"` // the last token that was seen in the marker
	NextToken string `cbor:"3,keyasint,omitempty"` // stored here before it is written to the marker
}

// Ledger holds all claims of a cluster.
type Ledger struct {
	Claims  []Claim   `cbor:"1,keyasint,omitempty"` // the most recently renewed one last
	Adopted mail.Time `cbor:"2,keyasint,omitempty"` // when an operator last declared this cluster the owner

	// Since is the time up to which this state knew the cluster's backups when it made its first claim.
	Since mail.Time `cbor:"3,keyasint,omitempty"`
}

// Claim returns the claim with an ID, or the zero Claim.
func (l Ledger) Claim(id string) Claim {
	if i := slices.IndexFunc(l.Claims, func(c Claim) bool { return c.ID == id }); i >= 0 {
		return l.Claims[i]
	}
	return Claim{}
}

var ledgerTable = kv.Table[Ledger]{Prefix: ledgerKey, DecodeError: func(key []byte, err error) error {
	return &mail.Error{Op: kindName, Kind: mail.Broken, Err: fmt.Errorf("record %q is damaged: %w", key, err)}
}}

// Reader reads the records.
type Reader struct{ R kv.Reader }

// Ledger returns the cluster's claims. A record that does not decode counts as empty, so that adopting repairs it.
func (r Reader) Ledger() (Ledger, error) {
	l, err := ledgerTable.GetOrZero(r.R, []byte(ledgerKey))
	if mail.IsUndecodable(err) {
		return Ledger{}, nil
	}
	return l, err
}

// Marker returns the marker that another cluster has stored here, or nil.
func (r Reader) Marker(cluster string) ([]byte, error) {
	return r.R.Get([]byte(markerPrefix + cluster))
}

// ErrChanged is the error of a command whose Old value is outdated.
var ErrChanged = mail.Fail(mail.Limit, "the ownership record was changed meanwhile; try again")

// Set is the command that adds or replaces a claim.
type Set struct {
	Old   Claim     `cbor:"1,keyasint"` // zero for a new claim
	New   Claim     `cbor:"2,keyasint"`
	Since mail.Time `cbor:"3,keyasint,omitempty"` // Ledger.Since, if this is the first claim
}

// NoResult implements command.WithoutResult.
func (Set) NoResult() {}

// Apply returns ErrChanged unless the stored claim is Old.
func (c Set) Apply(tx kv.Tx) error {
	l, err := Reader{R: tx}.Ledger()
	switch {
	case err != nil:
		return err
	case c.New.ID == "" || max(len(c.New.ID), len(c.New.Token), len(c.New.NextToken)) > maxFieldBytes:
		return mail.Fail(mail.Invalid, "the claim has an invalid ID or token")
	case l.Claim(c.New.ID) != c.Old:
		return ErrChanged
	case len(l.Claims) == 0:
		l.Since = c.Since
	}
	l.Claims = append(slices.DeleteFunc(l.Claims, func(old Claim) bool { return old.ID == c.New.ID }), c.New)
	l.Claims = l.Claims[max(0, len(l.Claims)-MaxClaims):]
	return ledgerTable.Put(tx, []byte(ledgerKey), l)
}

// Adopt is the command that declares this cluster the owner of every marker that shows no later adoption.
type Adopt struct {
	After mail.Time `cbor:"1,keyasint,omitempty"` // the adoption counts as later than this, even if a clock is wrong
	By    string    `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Adopt) NoResult() {}

// Apply advances Ledger.Adopted.
func (c Adopt) Apply(tx kv.Tx, now mail.Time) error {
	l, err := Reader{R: tx}.Ledger()
	if err != nil {
		return err
	}
	l.Adopted = max(now, c.After+1, l.Adopted+1)
	return ledgerTable.Put(tx, []byte(ledgerKey), l)
}

// PutMarker is the command that stores the marker of a cluster from which accounts have moved here.
type PutMarker struct {
	Cluster string `cbor:"1,keyasint"`
	Old     []byte `cbor:"2,keyasint,omitempty"`
	New     []byte `cbor:"3,keyasint"`
}

// NoResult implements command.WithoutResult.
func (PutMarker) NoResult() {}

// Apply returns ErrChanged unless the stored marker is Old or New. Of two copies of a source, only one thus succeeds.
func (c PutMarker) Apply(tx kv.Tx) error {
	stored, err := Reader{R: tx}.Marker(c.Cluster)
	switch {
	case err != nil:
		return err
	case len(c.New) == 0 || len(c.New) > MaxMarkerBytes || len(c.Cluster) > maxFieldBytes:
		return mail.Fail(mail.Invalid, "the marker is empty or too large")
	case !bytes.Equal(stored, c.Old) && !bytes.Equal(stored, c.New):
		return ErrChanged
	}
	return tx.Set([]byte(markerPrefix+c.Cluster), c.New)
}
