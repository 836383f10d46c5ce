// Package learned holds the filter's replicated state: the greylist (GreylistEntry), recipient lists and
// verification results (Recipient), directory harvest counters (HarvestCounter) and classifier training data
// (Token, TokenCache), and what is known about senders (Reputation, CorrespondentID). Reader reads it.
//
// Learn and LearnSenders add a node's recent observations, LearnMoves trains a mailbox, ChangeRecipients applies a
// customer's edits, and Expire deletes expired records. Lookups do not depend on whether Expire has run. Observations
// are only hints: losing a second of them can delay mail, but never loses it.
package learned

import (
	"bytes"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// sharedLogin is the login of records that belong to no account.
const sharedLogin mail.Login = ""

func recordKey(login mail.Login, kind recordKind, rest string) []byte {
	k := make([]byte, 0, len(Prefix)+len(login)+2+len(rest)+8)
	k = append(append(k, Prefix...), login...)
	return append(append(k, 0, byte(kind)), rest...)
}

// accountPrefix returns the key prefix of an account's records.
func accountPrefix(login mail.Login) []byte { return append(append([]byte(Prefix), login...), 0) }

// parseKey splits a key into its components. ok is false if it is not a key of this package.
func parseKey(key []byte) (login mail.Login, kind recordKind, rest []byte, ok bool) {
	k, ok := bytes.CutPrefix(key, []byte(Prefix))
	i := bytes.IndexByte(k, 0)
	if !ok || i < 0 || i+1 == len(k) {
		return "", 0, nil, false
	}
	return mail.Login(k[:i]), recordKind(k[i+1]), k[i+2:], true
}

// Sizes counts the records of each kind and the listed addresses. The counts are used to limit how much state
// hostile senders can create.
type Sizes struct {
	Greylist      int64 `cbor:"1,keyasint,omitempty"`
	Verifications int64 `cbor:"2,keyasint,omitempty"`
	Harvest       int64 `cbor:"3,keyasint,omitempty"`
	Tokens        int64 `cbor:"4,keyasint,omitempty"`
	Listed        int64 `cbor:"5,keyasint,omitempty"` // addresses in all recipient lists
	Reputations   int64 `cbor:"6,keyasint,omitempty"`
}

// Limits on the counts in Sizes. At a limit, nothing is added until records expire. That does not harm mail: a
// sender that cannot be recorded is not greylisted.
const (
	MaxGreylistEntries = 2_000_000
	MaxVerifications   = 2_000_000
	MaxHarvestCounters = 200_000
	MaxTokens          = 5_000_000
	MaxListed          = 1_000_000
)

func (s Sizes) isValid() bool {
	return inRange(s.Greylist, MaxGreylistEntries) && inRange(s.Verifications, MaxVerifications) && inRange(s.Harvest, MaxHarvestCounters) && inRange(s.Tokens, MaxTokens) && inRange(s.Listed, MaxListed) &&
		inRange(s.Reputations, MaxReputations)
}

func inRange(n, limit int64) bool { return 0 <= n && n <= limit }

// counter returns the count and limit for a kind of record. n is nil if that kind is not counted.
func (s *Sizes) counter(kind recordKind) (n *int64, limit int64) {
	switch kind {
	case kindGreylist:
		return &s.Greylist, MaxGreylistEntries
	case kindVerification:
		return &s.Verifications, MaxVerifications
	case kindHarvest:
		return &s.Harvest, MaxHarvestCounters
	case kindToken:
		return &s.Tokens, MaxTokens
	case kindReputation:
		return &s.Reputations, MaxReputations
	}
	return nil, 0
}

// decode decodes a record. A nil value yields the zero T.
func decode[T any](key, value []byte) (out T, err error) {
	if value == nil {
		return out, nil
	}
	if err := kv.Decode(value, &out); err != nil {
		return out, &mail.Error{Op: "memory", Kind: mail.Broken, Err: fmt.Errorf("row %q: %w", key, err)}
	}
	return out, nil
}

// validator is implemented by records that can detect out-of-range values.
type validator interface{ isValid() bool }

// getLenient reads a record and reports whether it exists. An undecodable or invalid record yields the zero value,
// and the next update overwrites it.
func getLenient[T any](r kv.Reader, key []byte) (v T, exists bool, err error) {
	data, err := r.Get(key)
	if err != nil || data == nil {
		return v, false, err
	}
	v, err = decode[T](key, data)
	if s, ok := any(v).(validator); err != nil || ok && !s.isValid() {
		var zero T
		return zero, true, nil
	}
	return v, true, nil
}

// writer modifies records within one command and keeps Sizes up to date.
type writer struct {
	tx              kv.Tx
	now             mail.Time
	sizes, oldSizes Sizes
}

func newWriter(tx kv.Tx, now mail.Time) (*writer, error) {
	s, _, err := getLenient[Sizes](tx, recordKey(sharedLogin, kindSizes, ""))
	return &writer{tx: tx, now: now, sizes: s, oldSizes: s}, err
}

func (w *writer) flush() error {
	if w.sizes == w.oldSizes {
		return nil
	}
	return w.tx.Set(recordKey(sharedLogin, kindSizes, ""), kv.Encode(w.sizes))
}

// put writes a record. A new record is silently dropped if its kind is at its limit.
func (w *writer) put(key []byte, kind recordKind, exists bool, value []byte) error {
	if n, limit := w.sizes.counter(kind); n != nil && !exists {
		if *n >= limit {
			return nil
		}
		*n++
	}
	return w.tx.Set(key, value)
}

// delete deletes a record, which must exist, and updates its count.
func (w *writer) delete(key []byte, kind recordKind) error {
	if n, _ := w.sizes.counter(kind); n != nil && *n > 0 {
		*n--
	}
	return w.tx.Delete(key)
}

// Reader reads this package's records. It returns only storage errors, and treats an undecodable record as absent.
type Reader struct {
	R          kv.Reader
	Delimiters directory.Delimiters // for Recipient

	// LastStopped is spool.Reader.LastStopped, or nil if holds and suspensions do not matter to the caller.
	LastStopped func(login mail.Login, now mail.Time) (mail.Time, error)
}

// Sizes returns the record counts.
func (r Reader) Sizes() (Sizes, error) {
	s, _, err := getLenient[Sizes](r.R, recordKey(sharedLogin, kindSizes, ""))
	return s, err
}
