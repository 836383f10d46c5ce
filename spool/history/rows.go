package history

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"bsmtpd/mail"
)

// The rows of this package. IDs stand inverted, so that the newest come first.
//
//	Hi/<^id><login>\0          an accepted message: Attempt, as encode writes it
//	Hi/<^id><login>\0<n, 2>    a refused attempt
//	He/<^id><login>\0<step>    an Event of that message: 10 bytes, in order of time
//	H/<login>\0<^id><n>        nothing: the attempts of an account
//	Hg/<login>                 ID, inverted: the account was removed then, and what stands up
//	                           to there is not its successor's. Expire takes it away
//	Hs/<^id>                   a sheet: what searches look at of some thousand attempts, down to
//	                           that ID
//
// All that is told of a time stands together. So it is written where the rows of a moment ago
// are, searched in one walk, and leaves in one stretch. Events stand apart, for a search that
// does not ask for a state needs none of them but those of what it finds.
const (
	accountRows = "H/"
	indexRows   = "Hi/"
	eventRows   = "He/" // as long as indexRows
	goneRows    = "Hg/"
	sheetRows   = "Hs/" // the last of all
)

const (
	idBytes   = 8
	nBytes    = 2
	stepBytes = 10
	idEnd     = len(indexRows) + idBytes // where the login begins
)

// accountKey begins the rows of an account.
func accountKey(login mail.Login) []byte {
	b := make([]byte, 0, len(accountRows)+len(login)+1+idBytes+nBytes)
	return append(append(append(b, accountRows...), login...), 0)
}

func appendID(b []byte, id mail.ID) []byte { return binary.BigEndian.AppendUint64(b, ^uint64(id)) }

func appendN(b []byte, n uint16) []byte {
	if n == 0 {
		return b
	}
	return binary.BigEndian.AppendUint16(b, n)
}

// listKey is the row by which an account finds an attempt.
func listKey(login mail.Login, p Place) []byte {
	return appendN(appendID(accountKey(login), p.ID), p.N)
}

// eventKey begins the events of a message for one account.
func eventKey(login mail.Login, id mail.ID) []byte {
	return appendPartKey(make([]byte, 0, idEnd+len(login)+1+stepBytes), eventRows, login, id)
}

func attemptKey(login mail.Login, p Place) []byte {
	return appendAttemptKey(make([]byte, 0, idEnd+len(login)+1+nBytes), login, p)
}

func appendAttemptKey(b []byte, login mail.Login, p Place) []byte {
	return appendN(appendPartKey(b, indexRows, login, p.ID), p.N)
}

func appendPartKey(b []byte, rows string, login mail.Login, id mail.ID) []byte {
	return append(append(appendID(append(b, rows...), id), login...), 0)
}

func goneKey(login mail.Login) []byte { return append([]byte(goneRows), login...) }

// placeKey is a key below indexRows. Its parts share the key's memory.
type placeKey struct {
	place Place
	part  []byte // the key up to the NUL behind the login
}

func (k *placeKey) login() mail.Login { return mail.Login(k.part[idEnd : len(k.part)-1]) }

// cutKey splits a key below indexRows; not ok: it is damaged.
func cutKey(key []byte) (out placeKey, ok bool) {
	if len(key) <= idEnd {
		return out, false
	}
	n := bytes.IndexByte(key[idEnd:], 0)
	if n < 0 {
		return out, false
	}
	out.place.ID = mail.ID(^binary.BigEndian.Uint64(key[len(indexRows):]))
	out.part = key[:idEnd+n+1]
	switch rest := key[len(out.part):]; len(rest) {
	case 0:
	case nBytes:
		out.place.N = binary.BigEndian.Uint16(rest)
	default:
		return out, false
	}
	return out, true
}

func brokenRow(key []byte, err error) error {
	return &mail.Error{Op: "history", Kind: mail.Broken, Err: fmt.Errorf("record %q is damaged: %w", key, err)}
}

var errShort = errors.New("the record is truncated")

// form is the first byte of an Attempt and of an Event. What is added to either gets the
// next one.
const form = 1

// Flags of an Attempt.
const (
	hasMany = 1 // Times, Bits and Over follow
	isSent  = 2
)

// encode writes an attempt: first what searches look at. CBOR took five times as long.
func encode(a *Attempt, at mail.Time) []byte {
	n := 48 + len(a.From) + len(a.Helo) + len(a.Reason) + len(a.Reply)
	for _, to := range a.To {
		n += len(to) + 2
	}
	flags := byte(0)
	if a.Times > 0 {
		flags |= hasMany
	}
	if a.Sent {
		flags |= isSent
	}
	b := append(make([]byte, 0, n), form, flags, byte(a.Verdict))
	b = binary.BigEndian.AppendUint64(b, uint64(at))
	b = appendAddr(b, a.Client)
	b = appendText(b, string(a.From))
	b = binary.AppendUvarint(b, uint64(len(a.To)))
	for _, to := range a.To {
		b = appendText(b, string(to))
	}
	b = binary.AppendVarint(b, a.Size)
	b = binary.AppendVarint(b, a.Score)
	b = appendText(b, a.Helo)
	b = appendText(b, a.Reason)
	b = appendText(b, a.Reply)
	if a.Times > 0 {
		b = binary.AppendVarint(b, a.Times)
		b = binary.AppendVarint(b, a.Over)
		b = append(b, a.Bits)
	}
	return b
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendAddr(b []byte, a netip.Addr) []byte {
	switch a = a.Unmap(); {
	case a.Is4():
		four := a.As4()
		return append(append(b, 4), four[:]...)
	case a.Is6():
		all := a.As16()
		return append(append(b, 16), all[:]...)
	}
	return append(b, 0)
}

// row reads an Attempt or Event from the front. After an error all that follows is empty.
type row struct {
	b   []byte
	err error
}

func (r *row) fail() { r.b, r.err = nil, errShort }

func (r *row) take(n uint64) []byte {
	if n > uint64(len(r.b)) {
		r.fail()
		return nil
	}
	out := r.b[:n]
	r.b = r.b[n:]
	return out
}

func (r *row) byte() byte {
	if b := r.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *row) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.fail()
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *row) varint() int64 {
	v, n := binary.Varint(r.b)
	if n <= 0 {
		r.fail()
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *row) text() []byte { return r.take(r.uvarint()) }

func (r *row) time() mail.Time {
	if b := r.take(8); b != nil {
		return mail.Time(binary.BigEndian.Uint64(b))
	}
	return 0
}

// texts reads addresses; nil for none.
func (r *row) texts() []mail.Address {
	n := r.uvarint()
	if n > uint64(len(r.b)) { // each has a byte at least
		r.fail()
	}
	if n == 0 || r.err != nil {
		return nil
	}
	out := make([]mail.Address, 0, n)
	for range n {
		out = append(out, mail.Address(r.text()))
	}
	return out
}

// begin checks the form.
func (r *row) begin() {
	if f := r.byte(); f != form && r.err == nil {
		r.b, r.err = nil, fmt.Errorf("the record has format %d, but this build supports %d; a newer build wrote it", f, form)
	}
}

// decode reads what encode wrote.
func decode(v []byte) (a Attempt, at mail.Time, err error) {
	r := row{b: v}
	r.begin()
	flags := r.byte()
	a.Sent = flags&isSent != 0
	a.Verdict, at = Verdict(r.byte()), r.time()
	a.Client, _ = netip.AddrFromSlice(r.take(uint64(r.byte())))
	a.From = mail.Address(r.text())
	a.To = r.texts()
	a.Size, a.Score = r.varint(), r.varint()
	a.Helo, a.Reason, a.Reply = string(r.text()), string(r.text()), string(r.text())
	if flags&hasMany != 0 {
		a.Times, a.Over, a.Bits = r.varint(), r.varint(), r.byte()
		if a.Times < 1 && r.err == nil {
			r.err = fmt.Errorf("invalid attempt count %d", a.Times)
		}
	}
	return a, at, r.err
}

func encodeEvent(e *Event) []byte {
	n := 24 + len(e.By) + len(e.Words) + len(e.Why) + 10
	for _, to := range e.To {
		n += len(to) + 2
	}
	b := append(make([]byte, 0, n), form, byte(e.What))
	b = binary.BigEndian.AppendUint64(b, uint64(e.At))
	b = binary.AppendUvarint(b, uint64(len(e.To)))
	for _, to := range e.To {
		b = appendText(b, string(to))
	}
	b = appendText(appendText(b, e.By), e.Words)
	if e.Before == 0 { // builds of a level below 10 read up to here
		return b
	}
	return appendText(binary.BigEndian.AppendUint64(b, uint64(e.Before)), e.Why)
}

func decodeEvent(v []byte) (e Event, err error) {
	r := row{b: v}
	r.begin()
	e.What, e.At = What(r.byte()), r.time()
	e.To = r.texts()
	e.By, e.Words = string(r.text()), string(r.text())
	if len(r.b) > 0 {
		if before, why := r.time(), r.text(); before != 0 { // no reason is written without its time
			e.Before, e.Why = before, string(why)
		}
	}
	return e, r.err
}

// clip shortens others' words to what is kept.
func clip(s string) string {
	if len(s) > MaxWordsBytes {
		s = strings.ToValidUTF8(s[:MaxWordsBytes], "")
	}
	return s
}
