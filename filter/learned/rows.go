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

type rowKind byte

const (
	metRow        rowKind = 'g'
	triedRow      rowKind = 'h'
	domainRow     rowKind = 'd'
	heardRow      rowKind = 'a'
	listRow       rowKind = 'r'
	wordRow       rowKind = 'w'
	vocabularyRow rowKind = 'v'
	changeRow     rowKind = 'c'
	sizesRow      rowKind = 'n'
	goneRow       rowKind = 'x'
)

// shared is the login of rows that belong to no account.
const shared mail.Login = ""

func keyOf(login mail.Login, kind rowKind, rest string) []byte {
	k := make([]byte, 0, len(Prefix)+len(login)+2+len(rest)+8)
	k = append(append(k, Prefix...), login...)
	return append(append(k, 0, byte(kind)), rest...)
}

// ofLogin begins all rows of an account.
func ofLogin(login mail.Login) []byte { return append(append([]byte(Prefix), login...), 0) }

// cutKey splits a key; false: it is none of this package.
func cutKey(key []byte) (login mail.Login, kind rowKind, rest []byte, ok bool) {
	k, ok := bytes.CutPrefix(key, []byte(Prefix))
	i := bytes.IndexByte(k, 0)
	if !ok || i < 0 || i+1 == len(k) {
		return "", 0, nil, false
	}
	return mail.Login(k[:i]), rowKind(k[i+1]), k[i+2:], true
}

// Sizes counts rows, and what is listed. They bound what hostile senders can make us remember.
type Sizes struct {
	Met    int64 `cbor:"1,keyasint,omitempty"`
	Heard  int64 `cbor:"2,keyasint,omitempty"`
	Tried  int64 `cbor:"3,keyasint,omitempty"`
	Words  int64 `cbor:"4,keyasint,omitempty"`
	Listed int64 `cbor:"5,keyasint,omitempty"` // addresses in customers' lists
}

// What there may be of each. Where something is full, nothing is added until some of it has
// expired, and nobody is the worse for it: a sender that cannot be remembered is not delayed.
const (
	MaxMet    = 2_000_000
	MaxHeard  = 2_000_000
	MaxTried  = 200_000
	MaxWords  = 5_000_000
	MaxListed = 1_000_000
)

func (s Sizes) sound() bool {
	return within(s.Met, MaxMet) && within(s.Heard, MaxHeard) && within(s.Tried, MaxTried) && within(s.Words, MaxWords) && within(s.Listed, MaxListed)
}

func within(n, most int64) bool { return 0 <= n && n <= most }

// of is the number that counts rows of a kind; nil: none does.
func (s *Sizes) of(kind rowKind) (n *int64, most int64) {
	switch kind {
	case metRow:
		return &s.Met, MaxMet
	case heardRow:
		return &s.Heard, MaxHeard
	case triedRow:
		return &s.Tried, MaxTried
	case wordRow:
		return &s.Words, MaxWords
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

// sound is a row that can tell when its numbers are none that we wrote.
type sound interface{ sound() bool }

// hint reads a row, and says whether there is one. One that does not decode, or is not sound,
// is as if nothing were known: it is written anew with the next that is learned.
func hint[T any](r kv.Reader, key []byte) (v T, there bool, err error) {
	b, err := r.Get(key)
	if err != nil || b == nil {
		return v, false, err
	}
	v, err = decode[T](key, b)
	if s, ok := any(v).(sound); err != nil || ok && !s.sound() {
		var none T
		return none, true, nil
	}
	return v, true, nil
}

// book is the rows while a command changes them.
type book struct {
	tx         kv.Tx
	now        mail.Time
	sizes, was Sizes
}

func open(tx kv.Tx, now mail.Time) (*book, error) {
	s, _, err := hint[Sizes](tx, keyOf(shared, sizesRow, ""))
	return &book{tx: tx, now: now, sizes: s, was: s}, err
}

func (b *book) close() error {
	if b.sizes == b.was {
		return nil
	}
	return b.tx.Set(keyOf(shared, sizesRow, ""), kv.Encode(b.sizes))
}

// put writes a row. One more than there may be is left out.
func (b *book) put(key []byte, kind rowKind, there bool, value []byte) error {
	if n, most := b.sizes.of(kind); n != nil && !there {
		if *n >= most {
			return nil
		}
		*n++
	}
	return b.tx.Set(key, value)
}

// drop deletes a row that is there.
func (b *book) drop(key []byte, kind rowKind) error {
	if n, _ := b.sizes.of(kind); n != nil && *n > 0 {
		*n--
	}
	return b.tx.Delete(key)
}

// Reader answers from the rows. Errors are those of the disk: a hint that does not decode is
// forgotten.
type Reader struct{ R kv.Reader }

// Sizes says how much is remembered.
func (r Reader) Sizes() (Sizes, error) {
	s, _, err := hint[Sizes](r.R, keyOf(shared, sizesRow, ""))
	return s, err
}
