package catalog

import (
	"encoding/binary"
	"fmt"
	"iter"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Hour counts the hours since 1970. Each has a key of its own, which is destroyed when it begins.
type Hour int64

const hour = mail.Time(time.Hour / time.Microsecond)

// HourOf is the hour whose key lasts until a time, and less than an hour longer.
func HourOf(until mail.Time) Hour { return Hour((until + hour - 1) / hour) }

// FirstHour is the first one whose key may still be there.
func FirstHour(now mail.Time) Hour { return Hour(now/hour) + 1 }

// Begins is when its key goes.
func (h Hour) Begins() mail.Time { return mail.Time(h) * hour }

// Place names a copy among those of a key.
type Place struct {
	At   mail.Time    `cbor:"1,keyasint"` // when it was made
	Body spool.BodyID `cbor:"2,keyasint"`
}

// Copy is all that is known of one without the password.
type Copy struct {
	Place `cbor:"-"`

	Of    mail.ID   `cbor:"1,keyasint"` // the message
	Size  int64     `cbor:"2,keyasint"` // of the body, which is encrypted and padded
	Until mail.Time `cbor:"3,keyasint"`
	Hour  Hour      `cbor:"4,keyasint"`

	Sent   int     `cbor:"5,keyasint,omitempty"` // so often again
	SentAs mail.ID `cbor:"6,keyasint,omitempty"` // the last time
}

// Head stands before the text in a copy, and is encrypted with it.
type Head struct {
	Envelope mail.Envelope `cbor:"1,keyasint"` // with the recipients of this domain
	Fields   string        `cbor:"2,keyasint,omitempty"`
	Skip     int64         `cbor:"3,keyasint,omitempty"` // both as in spool.Message
	Size     int64         `cbor:"4,keyasint"`           // of the text; padding follows it
}

// Encode gives its bytes.
func (h *Head) Encode() []byte { return kv.Encode(h) }

// Decode reads them.
func (h *Head) Decode(b []byte) error { return kv.Decode(b, h) }

// Made is a copy whose text is staged.
type Made struct {
	Ref    Ref           `cbor:"1,keyasint"`
	Domain mail.Domain   `cbor:"2,keyasint"`
	Target int           `cbor:"3,keyasint,omitempty"` // of the message, for whom it is
	Body   spool.BodyID  `cbor:"4,keyasint,omitempty"` // 0: it could not be made
	Keep   time.Duration `cbor:"5,keyasint"`
	Until  mail.Time     `cbor:"6,keyasint"`
	Hour   Hour          `cbor:"7,keyasint"`
	Room   int64         `cbor:"8,keyasint"` // bytes of all copies of the mirror
}

// WithMissing returns the copies of a message, plus one without a body for each recipient domain of each target that
// has none. Apply counts these as missed if the domain has a mirror, and ignores them otherwise. So a message is counted
// even if its proposer did not know of the mirror yet.
func WithMissing(copies []Made, targets []spool.Target) []Made {
	copies = slices.Clip(copies)
	for i, t := range targets {
		if !t.Queue.IsFetchable() {
			continue
		}
		for _, to := range t.To {
			domain := to.Address.Domain()
			if !slices.ContainsFunc(copies, func(c Made) bool { return c.Target == i && c.Domain == domain }) {
				copies = append(copies, Made{Ref: Ref{Login: t.Queue.Login()}, Domain: domain, Target: i})
			}
		}
	}
	return copies
}

// Keep keeps the copies of a message that is here already. It is proposed only below protocol version 14.
type Keep struct {
	Of     mail.ID `cbor:"1,keyasint"`
	Copies []Made  `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Keep) NoResult() {}

// Apply does it.
func (c Keep) Apply(m *spool.Txn) error {
	for i := range c.Copies {
		if err := c.Copies[i].Apply(m, c.Of); err != nil {
			return err
		}
	}
	return nil
}

// Apply keeps it as a copy of a message; 0: that was not taken, and the text is dropped. What cannot be
// kept is counted as missed. Only the disk makes it fail: no mail is refused for its copy.
func (c *Made) Apply(m *spool.Txn, of mail.ID) error {
	size, err := int64(0), error(nil)
	if c.Body != 0 {
		if size, err = m.BodyStore().StagedSize(c.Body); err != nil && mail.KindOf(err) != mail.Invalid && !undecodable(err) {
			return err
		}
	}
	staged := c.Body != 0 && err == nil
	kept, err := c.keep(m, of, staged, size)
	switch {
	case err != nil || !staged:
		return err
	case kept:
		return m.BodyStore().CommitStaged(c.Body, 1)
	}
	return m.BodyStore().Release(c.Body)
}

func (c *Made) keep(m *spool.Txn, of mail.ID, staged bool, size int64) (bool, error) {
	mirror, err := Reader{m.Tx}.Mirror(c.Ref.Login, c.Domain)
	if err != nil && !undecodable(err) {
		return false, err
	}
	if mirror == nil || of == 0 {
		return false, nil
	}
	s, err := Reader{m.Tx}.State(mirror.Ref())
	if err != nil {
		return false, err
	}
	if !staged || mirror.Key.ID != c.Ref.Key || !s.HasRoom(size, c.Room) {
		s.Missed, s.LastMissed = s.Missed+1, m.Now
		return false, putState(m.Tx, mirror.Ref(), &s)
	}
	one := Copy{Place: Place{m.Now, c.Body}, Of: of, Size: size, Until: min(c.Until, m.Now.Add(c.Keep)), Hour: c.Hour}
	key := copyKey(c.Ref, one.Place)
	if err := m.Tx.Set(key, kv.Encode(one)); err != nil {
		return false, err
	}
	if err := m.Tx.Set(endKey(one.Until, key), nil); err != nil {
		return false, err
	}
	if err := count(m.Tx, m.Now, c, size); err != nil {
		return false, err
	}
	s.Copies, s.Bytes = s.Copies+1, s.Bytes+size
	return true, putState(m.Tx, c.Ref, &s)
}

// HasRoom reports whether another copy fits into a mirror of so many bytes.
func (s *State) HasRoom(size, room int64) bool { return s.Copies < MaxCopies && s.Bytes+size <= room }

func copyKey(of Ref, p Place) []byte { return u64(u64(of.row(copyRows), uint64(p.At)), uint64(p.Body)) }

func cutCopyKey(key []byte) (of Ref, p Place, ok bool) {
	of, rest, ok := cutRef(key[len(copyRows):])
	if !ok || len(rest) != 16 {
		return of, p, false
	}
	return of, Place{mail.Time(binary.BigEndian.Uint64(rest)), spool.BodyID(binary.BigEndian.Uint64(rest[8:]))}, true
}

// Original returns the ID of the message that a copy was made of, or 0 if the copy is gone or damaged.
func (r Reader) Original(of Ref, p Place) (mail.ID, error) {
	var c Copy
	v, err := r.R.Get(copyKey(of, p))
	if v == nil || kv.Decode(v, &c) != nil {
		return 0, err
	}
	return c.Of, err
}

// Copies gives those of a key, the oldest first. One that does not decode is passed over, and *err
// says so.
func (r Reader) Copies(of Ref, err *error) iter.Seq[Copy] { return r.copies(of.row(copyRows), err) }

func (r Reader) copies(prefix []byte, err *error) iter.Seq[Copy] {
	return func(yield func(Copy) bool) {
		for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), err) {
			var c Copy
			_, c.Place, _ = cutCopyKey(k)
			if derr := kv.Decode(v, &c); derr != nil {
				*err = broken("copy "+c.Body.String(), derr)
			} else if !yield(c) {
				return
			}
		}
	}
}

// Needs names the body of each copy, for spool.Reader.Verify.
func (r Reader) Needs(need func(id spool.BodyID, size int64, by string)) (err error) {
	for c := range r.copies([]byte(copyRows), &err) {
		need(c.Body, c.Size, fmt.Sprintf("the encrypted copy of %s", c.Of))
	}
	return err
}

// dropCopy removes the copy with this row, if it is there.
func dropCopy(m *spool.Txn, key []byte) error {
	v, err := m.Tx.Get(key)
	if err != nil || v == nil {
		return err
	}
	if err := m.Tx.Delete(key); err != nil {
		return err
	}
	of, p, ok := cutCopyKey(key)
	if !ok {
		return nil
	}
	if err := m.BodyStore().Release(p.Body); err != nil && !undecodable(err) {
		return err
	}
	var c Copy
	if kv.Decode(v, &c) == nil { // else its end finds nothing
		if err := m.Tx.Delete(endKey(c.Until, key)); err != nil {
			return err
		}
	}
	s, err := Reader{m.Tx}.State(of)
	if err != nil || s.Copies == 0 { // its key is doomed
		return err
	}
	if s.Copies, s.Bytes = s.Copies-1, max(0, s.Bytes-c.Size); s.Copies == 0 {
		s.Bytes = 0
	}
	return putState(m.Tx, of, &s)
}
