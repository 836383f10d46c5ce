package history

import (
	"bytes"
	"hash/fnv"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Headers holds the header fields by which an attempt can be found.
type Headers struct {
	MessageID string `cbor:"1,keyasint,omitempty"` // see mail.NormalizeMessageID
	Subject   string `cbor:"2,keyasint,omitempty"` // see mail.NormalizeSubject; empty unless history.subjects is set

	// From holds the addresses of the From header; read it through FromAddresses. It is recorded like Subject, but only
	// from FromVersion on.
	From string `cbor:"3,keyasint,omitempty"`
}

// NewHeaders returns Headers within the limits of a record.
func NewHeaders(messageID, subject string, from []mail.Address) Headers {
	return Headers{MessageID: messageID, Subject: subject, From: joinFrom(from)}.withinLimits()
}

// withinLimits returns h without what exceeds the limits of a record.
func (h Headers) withinLimits() Headers {
	h.MessageID = truncate(h.MessageID)
	h.Subject = truncate(h.Subject)
	if len(h.From) > MaxFromBytes {
		h.From = ""
	}
	return h
}

// Size returns the total length of the fields in bytes.
func (h Headers) Size() int { return len(h.MessageID) + len(h.Subject) + len(h.From) }

// messageIDKey returns the key prefix of a Message-ID's index records. It is a hash, so the attempts under it must
// still be compared. Case is ignored, because people retype these IDs.
func messageIDKey(messageID string) []byte {
	h := fnv.New64a()
	h.Write([]byte(strings.ToLower(messageID)))
	return h.Sum(append(make([]byte, 0, 64), messageIDPrefix...))
}

// messageIDIndexKey returns the key in the index by Message-ID for the attempt record with the given key.
func messageIDIndexKey(messageID string, attemptKey []byte) []byte {
	return append(messageIDKey(messageID), attemptKey[len(attemptPrefix):]...)
}

// deleteAttempt deletes an attempt record and its record in the index by Message-ID.
func (w *Writer) deleteAttempt(key []byte) error {
	v, err := w.Tx.Get(key)
	if err != nil {
		return err
	}
	if id := attemptHeaders(v).MessageID; id != "" {
		if err := w.Tx.Delete(messageIDIndexKey(id, key)); err != nil {
			return err
		}
	}
	return w.Tx.Delete(key)
}

// attemptHeaders returns the Headers of an encoded attempt. They are empty if the record is damaged.
func attemptHeaders(v []byte) Headers {
	if len(v) < 2 || v[1]&(flagHeaders|flagFrom) == 0 {
		return Headers{}
	}
	a, _, err := decodeAttempt(v)
	if err != nil {
		return Headers{}
	}
	return a.Headers
}

// HeadersOf returns the Headers with which a message was recorded for an account, so that a new message with the same
// body can inherit them. They are empty if the record has expired or is damaged, because that must not block mail.
func (w *Writer) HeadersOf(login mail.Login, id mail.ID) (Headers, error) {
	v, err := w.Tx.Get(attemptKey(login, AttemptID{ID: id}))
	if kv.IsDamage(err) {
		err = nil
	}
	return attemptHeaders(v), err
}

// scanMessageID searches the attempts that the index lists for Query.MessageID, starting at the attempt key from.
func (s *search) scanMessageID(from []byte) (err error) {
	prefix := messageIDKey(s.q.MessageID)
	for k := range s.r.R.Scan(append(bytes.Clone(prefix), from[len(attemptPrefix):]...), kv.PrefixEnd(prefix), &err) {
		recordKey := append([]byte(attemptPrefix), k[len(prefix):]...)
		key, ok := parseKey(recordKey)
		if !ok || !s.q.selects(key.login()) {
			continue
		}
		v, err := s.r.R.Get(recordKey)
		if err != nil {
			return err
		}
		if v == nil { // it has just expired, or was dropped after disk damage
			continue
		}
		if s.examine(&key, v); s.done {
			break
		}
	}
	return err
}

// matchHeaders reports whether a complete encoded attempt matches Query.MessageID and Query.Subject.
func (s *search) matchHeaders(v []byte) bool {
	if s.q.MessageID == "" && s.subject == "" {
		return true
	}
	h := attemptHeaders(v)
	return (s.q.MessageID == "" || strings.EqualFold(h.MessageID, s.q.MessageID)) && strings.Contains(strings.ToLower(h.Subject), s.subject)
}

// RecordTracedRefusals is a RecordRefusals that also records the attempts' Headers and counts them in the statistics.
type RecordTracedRefusals struct {
	Refusals RecordRefusals `cbor:"1,keyasint"`
	Headers  []Headers      `cbor:"2,keyasint"` // parallel to Refusals.Attempts
}

// Traced returns c as a RecordTracedRefusals.
func (c RecordRefusals) Traced() RecordTracedRefusals {
	out := RecordTracedRefusals{Refusals: c, Headers: make([]Headers, len(c.Attempts))}
	for i := range c.Attempts {
		out.Headers[i] = c.Attempts[i].Headers
	}
	return out
}
