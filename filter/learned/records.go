// Package learned holds what the filter remembers: senders that it met, recipients that exist or
// do not, who tries too many addresses, and the words that people have taught it.
//
// All nodes have it alike, for it is made by commands of the log: Learn brings what a node has
// observed in the last second, Change what a customer wants, and Expire takes away what is past
// its life. Nothing that a look-up says depends on whether that has happened already. What is
// observed is a hint: losing a second of it costs a delay, not mail.
package learned

import (
	"bytes"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The rows of this package. An account's begin with its login, and leave with it; those that
// all share have an empty one.
//
//	F/<login>\0g<who>                 Met: a sender of mail for the account; shared: one that passed somewhere
//	F/<login>\0h<domain>              Tried: recipients that were tried; shared: h<network>
//	F/<login>\0d<domain>              Domain: its server, its list, and since when hints count
//	F/<login>\0a<domain>\0<local>     Heard: what the customer's server said of an address
//	F/<login>\0r<domain>\0<local>     a block of the customer's own list, from this local part on
//	F/<login>\0w<feature, 8 bytes>    a word: spam, ham and the day when it was last taught, as uvarints
//	F/<login>\0v                      Vocabulary: how many words, and the number of their last change
//	F/<login>\0c<number % changes>    the words of such a change, as they are since
//	F/\0n                             Sizes: how many rows there are of each kind
//	F/\0x<login>                      empty: an account that has left, and whose rows are leaving
const Prefix = "F/"

type recordKind byte

const (
	kindGreylist     recordKind = 'g'
	kindHarvest      recordKind = 'h'
	kindDomain       recordKind = 'd'
	kindVerification recordKind = 'a'
	kindList         recordKind = 'r'
	kindToken        recordKind = 'w'
	kindVocabulary   recordKind = 'v'
	kindTokenChange  recordKind = 'c'
	kindSizes        recordKind = 'n'
	kindTombstone    recordKind = 'x'
)

// sharedLogin is the login of rows that belong to no account.
const sharedLogin mail.Login = ""

func recordKey(login mail.Login, kind recordKind, rest string) []byte {
	k := make([]byte, 0, len(Prefix)+len(login)+2+len(rest)+8)
	k = append(append(k, Prefix...), login...)
	return append(append(k, 0, byte(kind)), rest...)
}

// accountPrefix begins all rows of an account.
func accountPrefix(login mail.Login) []byte { return append(append([]byte(Prefix), login...), 0) }

// parseKey splits a key; false: it is none of this package.
func parseKey(key []byte) (login mail.Login, kind recordKind, rest []byte, ok bool) {
	k, ok := bytes.CutPrefix(key, []byte(Prefix))
	i := bytes.IndexByte(k, 0)
	if !ok || i < 0 || i+1 == len(k) {
		return "", 0, nil, false
	}
	return mail.Login(k[:i]), recordKind(k[i+1]), k[i+2:], true
}

// Sizes counts rows, and what is listed. They bound what hostile senders can make us remember.
type Sizes struct {
	Greylist      int64 `cbor:"1,keyasint,omitempty"`
	Verifications int64 `cbor:"2,keyasint,omitempty"`
	Harvest       int64 `cbor:"3,keyasint,omitempty"`
	Tokens        int64 `cbor:"4,keyasint,omitempty"`
	Listed        int64 `cbor:"5,keyasint,omitempty"` // addresses in customers' lists
}

// What there may be of each. Where something is full, nothing is added until some of it has
// expired, and nobody is the worse for it: a sender that cannot be remembered is not delayed.
const (
	MaxGreylistEntries = 2_000_000
	MaxVerifications   = 2_000_000
	MaxHarvestCounters = 200_000
	MaxTokens          = 5_000_000
	MaxListed          = 1_000_000
)

func (s Sizes) isValid() bool {
	return inRange(s.Greylist, MaxGreylistEntries) && inRange(s.Verifications, MaxVerifications) && inRange(s.Harvest, MaxHarvestCounters) && inRange(s.Tokens, MaxTokens) && inRange(s.Listed, MaxListed)
}

func inRange(n, limit int64) bool { return 0 <= n && n <= limit }

// counter is the number that counts rows of a kind; nil: none does.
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
	}
	return nil, 0
}

// decode reads a row's value; nil bytes leave the zero value.
func decode[T any](key, value []byte) (out T, err error) {
	if value == nil {
		return out, nil
	}
	if err := kv.Decode(value, &out); err != nil {
		return out, &mail.Error{Op: "memory", Kind: mail.Broken, Err: fmt.Errorf("row %q: %w", key, err)}
	}
	return out, nil
}

// validator is a row that can tell when its numbers are none that we wrote.
type validator interface{ isValid() bool }

// getLenient reads a row, and says whether there is one. One that does not decode, or is not sound,
// is as if nothing were known: it is written anew with the next that is learned.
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

// writer is the rows while a command changes them.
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

// put writes a row. One more than there may be is left out.
func (w *writer) put(key []byte, kind recordKind, exists bool, value []byte) error {
	if n, limit := w.sizes.counter(kind); n != nil && !exists {
		if *n >= limit {
			return nil
		}
		*n++
	}
	return w.tx.Set(key, value)
}

// delete deletes a row that is there.
func (w *writer) delete(key []byte, kind recordKind) error {
	if n, _ := w.sizes.counter(kind); n != nil && *n > 0 {
		*n--
	}
	return w.tx.Delete(key)
}

// Reader answers from the rows. Errors are those of the disk: a hint that does not decode is
// forgotten.
type Reader struct{ R kv.Reader }

// Sizes says how much is remembered.
func (r Reader) Sizes() (Sizes, error) {
	s, _, err := getLenient[Sizes](r.R, recordKey(sharedLogin, kindSizes, ""))
	return s, err
}
