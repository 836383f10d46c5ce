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
	"bsmtpd/spool/history"
)

// Hour is a number of hours since the Unix epoch. Each hour has its own key, which is destroyed when that hour
// begins.
type Hour int64

const hour = mail.Time(time.Hour / time.Microsecond)

// ExpiryHour returns the hour whose key is destroyed at expires or less than an hour later.
func ExpiryHour(expires mail.Time) Hour { return Hour((expires + hour - 1) / hour) }

// FirstLiveHour returns the earliest hour whose key may still exist at now.
func FirstLiveHour(now mail.Time) Hour { return Hour(now/hour) + 1 }

// Start returns the beginning of the hour, when its key is destroyed.
func (h Hour) Start() mail.Time { return mail.Time(h) * hour }

// CopyID identifies a copy among those of one key.
type CopyID struct {
	At   mail.Time    `cbor:"1,keyasint"` // creation time
	Body spool.BodyID `cbor:"2,keyasint"`
}

// Copy holds the unencrypted information about a mirror copy.
type Copy struct {
	CopyID `cbor:"-"`

	MessageID mail.ID   `cbor:"1,keyasint"` // ID of the original message
	Size      int64     `cbor:"2,keyasint"` // bytes of the encrypted and padded body
	Expires   mail.Time `cbor:"3,keyasint"`
	Hour      Hour      `cbor:"4,keyasint"`

	ResendCount  int     `cbor:"5,keyasint,omitempty"` // number of times the copy was resent
	LastResendID mail.ID `cbor:"6,keyasint,omitempty"` // ID of the most recently resent message
}

// Metadata precedes the message data in a copy and is encrypted with it.
type Metadata struct {
	Envelope       mail.Envelope `cbor:"1,keyasint"` // only the recipients in the mirror's domain
	PrependHeaders string        `cbor:"2,keyasint,omitempty"`
	SkipBytes      int64         `cbor:"3,keyasint,omitempty"` // PrependHeaders and Skip are as in spool.Message
	Size           int64         `cbor:"4,keyasint"`           // bytes of message data, excluding the padding

	// Received is the header that gets the original's queue ID when the copy is resent. It is empty before protocol
	// version 17, and if PrependHeaders already has the ID.
	Received spool.Received `cbor:"5,keyasint,omitzero"`
}

// Encode returns the CBOR encoding of m.
func (m *Metadata) Encode() []byte { return kv.Encode(m) }

// Decode decodes the output of Encode into m.
func (m *Metadata) Decode(b []byte) error { return kv.Decode(b, m) }

// StagedCopy is a copy whose encrypted body is staged, or attached to its message's command, but not yet committed.
type StagedCopy struct {
	Ref       KeyRef        `cbor:"1,keyasint"`
	Domain    mail.Domain   `cbor:"2,keyasint"`
	Target    int           `cbor:"3,keyasint,omitempty"` // index into the message's targets
	Body      spool.BodyID  `cbor:"4,keyasint,omitempty"` // 0 if the copy is attached or could not be made
	Retention time.Duration `cbor:"5,keyasint"`
	Expires   mail.Time     `cbor:"6,keyasint"`
	Hour      Hour          `cbor:"7,keyasint"`
	MaxBytes  int64         `cbor:"8,keyasint"` // limit on the total size of the mirror's copies

	// Data is the encrypted body of an attached copy. It is not encoded with this struct, but follows the message in
	// the data of intake.Message. That command writes it to a new Body before it calls Apply.
	Data []byte `cbor:"-"`
}

// WithMissing returns the copies of a message, plus one without a body for each recipient domain of each target that
// has none. Apply counts these as missed if the domain has a mirror, and ignores them otherwise. So a message is counted
// even if its proposer did not know of the mirror yet.
func WithMissing(copies []StagedCopy, targets []spool.Target) []StagedCopy {
	copies = slices.Clip(copies)
	for i, t := range targets {
		if !t.Queue.IsFetchable() {
			continue
		}
		for _, to := range t.To {
			domain := to.Address.Domain()
			if !slices.ContainsFunc(copies, func(c StagedCopy) bool { return c.Target == i && c.Domain == domain }) {
				copies = append(copies, StagedCopy{Ref: KeyRef{Login: t.Queue.Login()}, Domain: domain, Target: i})
			}
		}
	}
	return copies
}

// StoreCopies is the command that stores the copies of an already queued message. It is kept for the replay of
// logs from before protocol version 14.
type StoreCopies struct {
	MessageID mail.ID      `cbor:"1,keyasint"`
	Copies    []StagedCopy `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (StoreCopies) NoResult() {}

// Apply applies each of the staged copies.
func (c StoreCopies) Apply(txn *spool.Txn) error {
	for i := range c.Copies {
		if err := c.Copies[i].Apply(txn, c.MessageID); err != nil {
			return err
		}
	}
	return nil
}

// Apply stores c as a copy of a message. If messageID is 0, the message was rejected and the staged body is
// released. A copy that cannot be stored is counted as missed. Apply fails only on a disk error, so that mail is
// never rejected because of its copy.
func (c *StagedCopy) Apply(txn *spool.Txn, messageID mail.ID) error {
	if c.Data != nil {
		if stored, err := c.store(txn, messageID, true, int64(len(c.Data))); stored || err != nil {
			return err
		}
		return txn.BodyStore().Release(c.Body)
	}
	size, err := int64(0), error(nil)
	if c.Body != 0 {
		if size, err = txn.BodyStore().StagedSize(c.Body); err != nil && mail.KindOf(err) != mail.Invalid && !mail.IsUndecodable(err) {
			return err
		}
	}
	staged := c.Body != 0 && err == nil
	stored, err := c.store(txn, messageID, staged, size)
	switch {
	case err != nil || !staged:
		return err
	case stored:
		return txn.BodyStore().CommitStaged(c.Body, 1)
	}
	return txn.BodyStore().Release(c.Body)
}

func (c *StagedCopy) store(txn *spool.Txn, messageID mail.ID, staged bool, size int64) (bool, error) {
	mirror, err := Reader{txn.Tx}.Mirror(c.Ref.Login, c.Domain)
	if err != nil && !mail.IsUndecodable(err) {
		return false, err
	}
	if mirror == nil || messageID == 0 {
		return false, nil
	}
	s, err := Reader{txn.Tx}.State(mirror.Ref())
	if err != nil {
		return false, err
	}
	if !staged || mirror.Key.ID != c.Ref.Key || !s.HasCapacity(size, c.MaxBytes) {
		s.Missed, s.LastMissed = s.Missed+1, txn.Now
		return false, putState(txn.Tx, mirror.Ref(), &s)
	}
	record := Copy{CopyID: CopyID{txn.Now, c.Body}, MessageID: messageID, Size: size, Expires: min(c.Expires, txn.Now.Add(c.Retention)), Hour: c.Hour}
	key := copyKey(c.Ref, record.CopyID)
	if err := txn.Tx.Set(key, kv.Encode(record)); err != nil {
		return false, err
	}
	if err := txn.Tx.Set(expiryKey(record.Expires, key), nil); err != nil {
		return false, err
	}
	if err := recordUsage(txn.Tx, txn.Now, c, size); err != nil {
		return false, err
	}
	s.Copies, s.Bytes = s.Copies+1, s.Bytes+size
	return true, putState(txn.Tx, c.Ref, &s)
}

// HasCapacity reports whether another copy of the given size fits within maxBytes and MaxCopies.
func (s *State) HasCapacity(size, maxBytes int64) bool {
	return s.Copies < MaxCopies && s.Bytes+size <= maxBytes
}

func copyKey(ref KeyRef, id CopyID) []byte {
	return appendUint64(appendUint64(ref.recordKey(copyPrefix), uint64(id.At)), uint64(id.Body))
}

func parseCopyKey(key []byte) (ref KeyRef, id CopyID, ok bool) {
	ref, rest, ok := cutRef(key[len(copyPrefix):])
	if !ok || len(rest) != 16 {
		return ref, id, false
	}
	return ref, CopyID{mail.Time(binary.BigEndian.Uint64(rest)), spool.BodyID(binary.BigEndian.Uint64(rest[8:]))}, true
}

// OriginalID returns the ID of the message that a copy was made of, or 0 if the copy is gone or damaged.
func (r Reader) OriginalID(ref KeyRef, id CopyID) (mail.ID, error) {
	var c Copy
	v, err := r.R.Get(copyKey(ref, id))
	if v == nil || kv.Decode(v, &c) != nil {
		return 0, err
	}
	return c.MessageID, err
}

// Copies iterates over the copies of a key, oldest first. It skips an undecodable record and sets *err.
func (r Reader) Copies(ref KeyRef, err *error) iter.Seq[Copy] {
	return r.copies(ref.recordKey(copyPrefix), err)
}

// CopiesOf returns the unexpired copies of the message in a history entry. A copy is stored together with its
// message, on arrival or on release from quarantine, so only the copies of those moments are read.
func (r Reader) CopiesOf(ref KeyRef, e *history.Entry, now mail.Time) (found []Copy, err error) {
	times := []mail.Time{e.At}
	for _, event := range e.Events {
		if event.Kind == history.Released && !slices.Contains(times, event.At) {
			times = append(times, event.At)
		}
	}
	for _, at := range times {
		for c := range r.copies(appendUint64(ref.recordKey(copyPrefix), uint64(at)), &err) {
			if c.MessageID == e.AttemptID.ID && c.Expires > now {
				found = append(found, c)
			}
		}
	}
	if mail.IsUndecodable(err) {
		err = nil
	}
	return found, err
}

func (r Reader) copies(prefix []byte, err *error) iter.Seq[Copy] {
	return func(yield func(Copy) bool) {
		for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), err) {
			var c Copy
			_, c.CopyID, _ = parseCopyKey(k)
			if derr := kv.Decode(v, &c); derr != nil {
				*err = errDamaged("copy "+c.Body.String(), derr)
			} else if !yield(c) {
				return
			}
		}
	}
}

// VisitBodyRefs calls visit with the body of each copy, for spool.Reader.Verify.
func (r Reader) VisitBodyRefs(visit func(id spool.BodyID, size int64, referrer string)) (err error) {
	for c := range r.copies([]byte(copyPrefix), &err) {
		visit(c.Body, c.Size, fmt.Sprintf("the encrypted copy of %s", c.MessageID))
	}
	return err
}

// deleteCopy deletes the copy with the given record key, if it exists, and releases its body.
func deleteCopy(txn *spool.Txn, key []byte) error {
	v, err := txn.Tx.Get(key)
	if err != nil || v == nil {
		return err
	}
	if err := txn.Tx.Delete(key); err != nil {
		return err
	}
	ref, id, ok := parseCopyKey(key)
	if !ok {
		return nil
	}
	if err := txn.BodyStore().Release(id.Body); err != nil && !mail.IsUndecodable(err) {
		return err
	}
	var c Copy
	if kv.Decode(v, &c) == nil { // otherwise a harmless index entry stays until it expires
		if err := txn.Tx.Delete(expiryKey(c.Expires, key)); err != nil {
			return err
		}
	}
	s, err := Reader{txn.Tx}.State(ref)
	if err != nil || s.Copies == 0 { // a revoked key has no State
		return err
	}
	if s.Copies, s.Bytes = s.Copies-1, max(0, s.Bytes-c.Size); s.Copies == 0 {
		s.Bytes = 0
	}
	return putState(txn.Tx, ref, &s)
}
