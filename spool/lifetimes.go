package spool

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Customers' mail waits without an end (B2), unless its domain has ages (B25, doc/design/queue.md). These are the rows;
// lifetimes_enforce.go has what they do to mail.

// Bounds of a domain's ages.
const (
	MinDelayAfter = time.Hour
	MinLifetime   = 24 * time.Hour
	MaxLifetime   = 365 * 24 * time.Hour
)

// Lifetimes say how long the mail of a domain waits in its account's queue; 0: nothing follows from that.
type Lifetimes struct {
	DelayAfter time.Duration `cbor:"1,keyasint,omitempty"` // its sender hears that it is late
	MaxAge     time.Duration `cbor:"2,keyasint,omitempty"` // it goes back
}

// Check says what is wrong with them.
func (l Lifetimes) Check() error {
	checkRange := func(name string, value, minimum time.Duration) error {
		if value == 0 || minimum <= value && value <= MaxLifetime {
			return nil
		}
		return mail.Fail(mail.Invalid, fmt.Sprintf("%s: %s is not allowed; use %s to %s, or none", name,
			mail.FormatDuration(value), mail.FormatDuration(minimum), mail.FormatDuration(MaxLifetime)))
	}
	if err := checkRange("delay_after", l.DelayAfter, MinDelayAfter); err != nil {
		return err
	}
	if err := checkRange("max_age", l.MaxAge, MinLifetime); err != nil {
		return err
	}
	if l.MaxAge != 0 && l.DelayAfter >= l.MaxAge {
		return mail.Fail(mail.Invalid, fmt.Sprintf("delay_after: %s must be shorter than max_age (%s), when the message is bounced",
			mail.FormatDuration(l.DelayAfter), mail.FormatDuration(l.MaxAge)))
	}
	return nil
}

// DomainLifetimes is the row of a domain that has any.
type DomainLifetimes struct {
	Queue         QueueName   `cbor:"1,keyasint"`
	Domain        mail.Domain `cbor:"2,keyasint"`
	DomainCreated mail.Time   `cbor:"3,keyasint"` // when the domain was: an older build removes it, and leaves this row
	Lifetimes     Lifetimes   `cbor:"4,keyasint"`

	CheckedAt  mail.Time `cbor:"5,keyasint,omitempty"` // when it was last seen whether its mail is being tried
	GraceUntil mail.Time `cbor:"6,keyasint,omitempty"` // none of it goes back before
}

// SetLifetimes gives a domain its ages, or takes them away.
type SetLifetimes struct {
	Domain    mail.Domain `cbor:"1,keyasint"`
	Lifetimes Lifetimes   `cbor:"2,keyasint"`
	By        string      `cbor:"3,keyasint"`

	// That one of Ages does not count: it stays as it is, which somebody else may just have set.
	KeepDelayAfter bool `cbor:"4,keyasint,omitempty"`
	KeepMaxAge     bool `cbor:"5,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (SetLifetimes) NoResult() {}

// Apply does that for a domain that was made then and whose mail waits in q, and says what it had and has.
func (c SetLifetimes) Apply(txn *Txn, q QueueName, created mail.Time) (old, updated Lifetimes, err error) {
	record, err := Reader{R: txn.Tx}.Lifetimes(q, c.Domain, created)
	if err != nil {
		return old, updated, err
	}
	old, updated = record.Lifetimes, c.Lifetimes
	if c.KeepDelayAfter {
		updated.DelayAfter = old.DelayAfter
	}
	if c.KeepMaxAge {
		updated.MaxAge = old.MaxAge
	}
	if err := updated.Check(); err != nil {
		return old, updated, err
	}
	if updated == (Lifetimes{}) {
		return old, updated, txn.DeleteLifetimes(q, c.Domain)
	}
	if old.MaxAge == 0 || updated.MaxAge < old.MaxAge { // who sets it was told what is older, and that needs no further day
		record.CheckedAt = txn.Now
	}
	record.Lifetimes = updated
	return old, updated, putLifetimes(txn.Tx, &record)
}

func putLifetimes(tx kv.Tx, record *DomainLifetimes) error {
	return tx.Set(lifetimesKey(record.Queue, record.Domain), kv.Encode(record))
}

// DeleteLifetimes drops those of a domain that leaves its account.
func (txn *Txn) DeleteLifetimes(q QueueName, d mail.Domain) error {
	return txn.Tx.Delete(lifetimesKey(q, d))
}

// ExtendGrace gives the mail of a queue another day, for some of it could not be tried until now.
func (txn *Txn) ExtendGrace(q QueueName) error {
	return txn.extendGraceUntil(lifetimesKey(q, ""), txn.Now.Add(expiryGrace))
}

// ExtendGraceAll does so for all queues.
func (txn *Txn) ExtendGraceAll() error {
	return txn.extendGraceUntil([]byte(lifetimesPrefix), txn.Now.Add(expiryGrace))
}

// AwaitAttempt keeps the mail of a queue for an attempt that is still to begin.
func (txn *Txn) AwaitAttempt(q QueueName) error {
	return txn.extendGraceUntil(lifetimesKey(q, ""), txn.Now+1)
}

func (txn *Txn) extendGraceUntil(prefix []byte, until mail.Time) (err error) {
	for _, records := range slices.Collect(Reader{R: txn.Tx}.scanLifetimes(prefix, &err)) {
		for _, record := range records {
			record.GraceUntil = max(record.GraceUntil, until)
			err = errors.Join(err, putLifetimes(txn.Tx, &record))
		}
	}
	return err
}

// Lifetimes gives the row of a domain that was made then and whose mail waits in q. It has no ages where there is
// none, or a damaged one: then mail waits.
func (r Reader) Lifetimes(q QueueName, d mail.Domain, created mail.Time) (DomainLifetimes, error) {
	var record DomainLifetimes
	v, err := r.R.Get(lifetimesKey(q, d))
	if v == nil || kv.Decode(v, &record) != nil || record.DomainCreated != created {
		record = DomainLifetimes{Queue: q, Domain: d, DomainCreated: created}
	}
	return record, err
}

// queueLifetimes gives the rows of a queue's domains.
func (r Reader) queueLifetimes(q QueueName) (all []DomainLifetimes, err error) {
	for group := range r.scanLifetimes(lifetimesKey(q, ""), &err) {
		all = group
	}
	return all, err
}

// scanLifetimes gives the rows of a prefix, those of each queue together.
func (r Reader) scanLifetimes(prefix []byte, err *error) iter.Seq[[]DomainLifetimes] {
	return func(yield func([]DomainLifetimes) bool) {
		var group []DomainLifetimes
		for _, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), err) {
			var record DomainLifetimes
			if kv.Decode(v, &record) != nil {
				continue
			}
			if len(group) > 0 && group[0].Queue != record.Queue {
				if !yield(group) {
					return
				}
				group = nil
			}
			group = append(group, record)
		}
		if len(group) > 0 && *err == nil {
			yield(group)
		}
	}
}

// CountOlderThan counts the messages of a queue that have waited for age and have a recipient in a domain.
func (r Reader) CountOlderThan(q QueueName, d mail.Domain, age time.Duration, now mail.Time) (messages, bytes int64, err error) {
	for msg := range r.Messages(q, 0, &err) {
		for i := range msg.To {
			if msg.Arrived.Add(age) <= now && msg.To[i].Address.Domain() == d {
				messages, bytes = messages+1, bytes+msg.Size
				break
			}
		}
	}
	if isUndecodable(err) { // such a one does not go back
		err = nil
	}
	return messages, bytes, err
}
