package history

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

const (
	idBytes          = 8
	seqBytes         = 2
	eventSuffixBytes = 10
	idEnd            = len(attemptPrefix) + idBytes // offset of the login in an attempt or event key
)

// accountKey returns the key prefix of an account's index records.
func accountKey(login mail.Login) []byte {
	b := make([]byte, 0, len(accountPrefix)+len(login)+1+idBytes+seqBytes)
	return append(append(append(b, accountPrefix...), login...), 0)
}

func appendID(b []byte, id mail.ID) []byte { return binary.BigEndian.AppendUint64(b, ^uint64(id)) }

func appendSeq(b []byte, seq uint16) []byte {
	if seq == 0 {
		return b
	}
	return binary.BigEndian.AppendUint16(b, seq)
}

// accountIndexKey returns the key of an attempt in the index by account.
func accountIndexKey(login mail.Login, id AttemptID) []byte {
	return appendSeq(appendID(accountKey(login), id.ID), id.Seq)
}

// eventKey returns the key prefix of a message's events for one account.
func eventKey(login mail.Login, id mail.ID) []byte {
	return appendBaseKey(make([]byte, 0, idEnd+len(login)+1+eventSuffixBytes), eventPrefix, login, id)
}

func attemptKey(login mail.Login, id AttemptID) []byte {
	return appendAttemptKey(make([]byte, 0, idEnd+len(login)+1+seqBytes), login, id)
}

func appendAttemptKey(b []byte, login mail.Login, id AttemptID) []byte {
	return appendSeq(appendBaseKey(b, attemptPrefix, login, id.ID), id.Seq)
}

func appendBaseKey(b []byte, prefix string, login mail.Login, id mail.ID) []byte {
	return append(append(appendID(append(b, prefix...), id), login...), 0)
}

func tombstoneKey(login mail.Login) []byte { return append([]byte(tombstonePrefix), login...) }

// parsedKey is a parsed key under attemptPrefix. It shares memory with the key.
type parsedKey struct {
	attempt AttemptID
	base    []byte // the key up to and including the NUL after the login
}

func (k *parsedKey) login() mail.Login { return mail.Login(k.base[idEnd : len(k.base)-1]) }

// parseKey parses a key under attemptPrefix. ok is false if the key is damaged.
func parseKey(key []byte) (out parsedKey, ok bool) {
	if len(key) <= idEnd {
		return out, false
	}
	n := bytes.IndexByte(key[idEnd:], 0)
	if n < 0 {
		return out, false
	}
	out.attempt.ID = mail.ID(^binary.BigEndian.Uint64(key[len(attemptPrefix):]))
	out.base = key[:idEnd+n+1]
	switch rest := key[len(out.base):]; len(rest) {
	case 0:
	case seqBytes:
		out.attempt.Seq = binary.BigEndian.Uint16(rest)
	default:
		return out, false
	}
	return out, true
}

func corruptError(key []byte, err error) error {
	return &mail.Error{Op: "history", Kind: mail.Broken, Err: fmt.Errorf("record %q is damaged: %w", key, err)}
}

var errTruncated = errors.New("the record is truncated")

// formatVersion is the first byte of an encoded Attempt or Event. Extending either format requires a new version.
const formatVersion = 1

// The flag bits of an encoded Attempt.
const (
	flagAggregate = 1 // Count, Duration and PrefixBits are appended
	flagOutbound  = 2
	flagHeaders   = 4 // Headers.MessageID and Subject are appended; written only from protocol version 17 on
	flagMoved     = 8 // the last 8 bytes are the time at which its ID was assigned; see moved.go

	flagNoUserForward = 16
	flagCause         = 32 // Cause is appended; earlier builds ignore it
	flagFrom          = 64 // Headers.From is the last field, see appendFrom; earlier builds ignore it

	flagFingerprint = 128 // Fingerprint follows Cause; earlier builds ignore it
)

// encodeAttempt encodes an attempt, with the searchable fields first. It uses a custom format because CBOR is five
// times slower.
func encodeAttempt(a *Attempt, at mail.Time) []byte {
	n := 48 + len(a.From) + len(a.Helo) + len(a.Reason) + len(a.Reply) + a.Headers.Size()
	n += len(a.Cause.Code) + len(a.Cause.Files) + len(a.Cause.Callout) + len(a.Fingerprint)
	for _, to := range a.To {
		n += len(to) + 2
	}
	flags := byte(0)
	if a.Count > 0 {
		flags |= flagAggregate
	}
	if a.Outbound {
		flags |= flagOutbound
	}
	if a.NoUserForward {
		flags |= flagNoUserForward
	}
	if a.Headers.MessageID != "" || a.Headers.Subject != "" {
		flags |= flagHeaders
	}
	if a.Headers.From != "" {
		flags |= flagFrom
	}
	if a.Cause != (Cause{}) {
		flags |= flagCause
	}
	if a.Fingerprint != "" {
		flags |= flagFingerprint
	}
	b := append(make([]byte, 0, n), formatVersion, flags, byte(a.Verdict))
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
	if a.Count > 0 {
		b = binary.AppendVarint(b, a.Count)
		b = binary.AppendVarint(b, a.Duration)
		b = append(b, a.PrefixBits)
	}
	if flags&flagHeaders != 0 {
		b = appendText(appendText(b, a.Headers.MessageID), a.Headers.Subject)
	}
	if flags&flagCause != 0 {
		b = appendText(b, a.Cause.Code)
		b = appendText(b, a.Cause.Files)
		b = appendText(b, a.Cause.Callout)
	}
	if flags&flagFingerprint != 0 {
		b = appendText(b, a.Fingerprint)
	}
	if flags&flagFrom != 0 {
		b = appendFrom(b, a.Headers.From)
	}
	return b
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendAddr(b []byte, a netip.Addr) []byte {
	switch a = a.Unmap(); {
	case a.Is4():
		v4 := a.As4()
		return append(append(b, 4), v4[:]...)
	case a.Is6():
		v6 := a.As16()
		return append(append(b, 16), v6[:]...)
	}
	return append(b, 0)
}

// recordReader decodes the fields of a record sequentially. After an error, all further reads return zero values.
type recordReader struct {
	b   []byte
	err error
}

func (r *recordReader) fail() { r.b, r.err = nil, errTruncated }

func (r *recordReader) take(n uint64) []byte {
	if n > uint64(len(r.b)) {
		r.fail()
		return nil
	}
	out := r.b[:n]
	r.b = r.b[n:]
	return out
}

func (r *recordReader) byte() byte {
	if b := r.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *recordReader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.fail()
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *recordReader) varint() int64 {
	v, n := binary.Varint(r.b)
	if n <= 0 {
		r.fail()
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *recordReader) text() []byte { return r.take(r.uvarint()) }

func (r *recordReader) time() mail.Time {
	if b := r.take(8); b != nil {
		return mail.Time(binary.BigEndian.Uint64(b))
	}
	return 0
}

// addresses reads a list of addresses. It returns nil if the list is empty.
func (r *recordReader) addresses() []mail.Address {
	n := r.uvarint()
	if n > uint64(len(r.b)) { // each address takes at least one byte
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

// checkVersion reads the version byte, and fails unless it is formatVersion.
func (r *recordReader) checkVersion() {
	if f := r.byte(); f != formatVersion && r.err == nil {
		r.b, r.err = nil, fmt.Errorf("the record has format %d, but this build supports %d; a newer build wrote it", f, formatVersion)
	}
}

// decodeAttempt decodes a record written by encodeAttempt.
func decodeAttempt(v []byte) (a Attempt, at mail.Time, err error) {
	r := recordReader{b: v}
	r.checkVersion()
	flags := r.byte()
	a.Outbound = flags&flagOutbound != 0
	a.NoUserForward = flags&flagNoUserForward != 0
	a.Verdict, at = Verdict(r.byte()), r.time()
	a.Client, _ = netip.AddrFromSlice(r.take(uint64(r.byte())))
	a.From = mail.Address(r.text())
	a.To = r.addresses()
	a.Size, a.Score = r.varint(), r.varint()
	a.Helo, a.Reason, a.Reply = string(r.text()), string(r.text()), string(r.text())
	if flags&flagAggregate != 0 {
		a.Count, a.Duration, a.PrefixBits = r.varint(), r.varint(), r.byte()
		if a.Count < 1 && r.err == nil {
			r.err = fmt.Errorf("invalid attempt count %d", a.Count)
		}
	}
	if flags&flagHeaders != 0 {
		a.Headers.MessageID, a.Headers.Subject = string(r.text()), string(r.text())
	}
	if flags&flagCause != 0 {
		a.Cause = Cause{Code: string(r.text()), Files: string(r.text()), Callout: string(r.text())}
	}
	if flags&flagFingerprint != 0 {
		a.Fingerprint = string(r.text())
	}
	if flags&flagFrom != 0 {
		a.Headers.From = string(r.take(uint64(len(attemptFrom(v)))))
		if int(r.byte()) != len(a.Headers.From) {
			r.fail()
		}
	}
	return a, at, r.err
}

func encodeEvent(e *Event) []byte {
	n := 24 + len(e.By) + len(e.Text) + len(e.LastFailure) + 10
	for _, to := range e.To {
		n += len(to) + 2
	}
	b := append(make([]byte, 0, n), formatVersion, byte(e.Kind))
	b = binary.BigEndian.AppendUint64(b, uint64(e.At))
	b = binary.AppendUvarint(b, uint64(len(e.To)))
	for _, to := range e.To {
		b = appendText(b, string(to))
	}
	b = appendText(appendText(b, e.By), e.Text)
	hasFault := e.Fault.Cause != fault.None
	hasCause := hasFault || e.Note.Kind != 0
	if e.LastFailureAt == 0 && !hasCause { // builds below protocol version 10 read only this far
		return b
	}
	b = appendText(binary.BigEndian.AppendUint64(b, uint64(e.LastFailureAt)), e.LastFailure)
	if !hasCause { // builds below CauseVersion read only this far
		return b
	}
	b = append(b, byte(e.Note.Kind))
	b = appendText(appendText(b, e.Note.Value), e.Note.Quote)
	if !hasFault {
		return b
	}
	var timedOut byte
	if e.Fault.TimedOut {
		timedOut = 1
	}
	return append(b, byte(e.Fault.Cause), e.Fault.ReplyClass, timedOut)
}

func decodeEvent(v []byte) (e Event, err error) {
	r := recordReader{b: v}
	r.checkVersion()
	e.Kind, e.At = EventKind(r.byte()), r.time()
	e.To = r.addresses()
	e.By, e.Text = string(r.text()), string(r.text())
	if len(r.b) > 0 {
		if failedAt, reason := r.time(), r.text(); failedAt != 0 { // a reason counts only with a time
			e.LastFailureAt, e.LastFailure = failedAt, string(reason)
		}
	}
	if len(r.b) > 0 {
		if note := (Note{Kind: NoteKind(r.byte()), Value: string(r.text()), Quote: string(r.text())}); note.Kind != 0 {
			e.Note = note
		}
	}
	if len(r.b) > 0 {
		if info := (fault.Info{Cause: fault.Cause(r.byte()), ReplyClass: r.byte(), TimedOut: r.byte() != 0}); info.Cause != fault.None {
			e.Fault = info
		}
	}
	return e, r.err
}

// truncate shortens s to at most MaxTextBytes without splitting a UTF-8 sequence.
func truncate(s string) string { return mail.Shorten(s, MaxTextBytes, "") }
