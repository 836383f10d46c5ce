package spool

import (
	"errors"
	"iter"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Mail for customers stays queued indefinitely (guarantee B2), unless its domain has a queue lifetime (guarantee
// B25, doc/design/queue.md). This file stores the per-domain settings, and lifetimes_enforce.go applies them.

// Limits on the durations in Lifetimes.
const (
	MinDelayAfter = time.Hour
	MinLifetime   = 24 * time.Hour
	MaxLifetime   = 365 * 24 * time.Hour
)

// Lifetimes holds the delay warning time and the queue lifetime for a domain's mail in its account queue. A zero
// duration disables that setting.
type Lifetimes struct {
	DelayAfter time.Duration `cbor:"1,keyasint,omitempty"` // age at which the sender gets a delay warning
	MaxAge     time.Duration `cbor:"2,keyasint,omitempty"` // age at which the message bounces
}

// Check returns an error if a duration is out of range, or if the delay warning would not come before the bounce.
func (l Lifetimes) Check() error {
	checkRange := func(name string, value, minimum time.Duration) error {
		if value == 0 || minimum <= value && value <= MaxLifetime {
			return nil
		}
		return mail.InvalidField(name, "%s is not allowed; use %s to %s, or none",
			mail.FormatDuration(value), mail.FormatDuration(minimum), mail.FormatDuration(MaxLifetime))
	}
	if err := checkRange("delay_after", l.DelayAfter, MinDelayAfter); err != nil {
		return err
	}
	if err := checkRange("max_age", l.MaxAge, MinLifetime); err != nil {
		return err
	}
	if l.MaxAge != 0 && l.DelayAfter >= l.MaxAge {
		return mail.InvalidField("delay_after", "%s must be shorter than max_age (%s), when the message is bounced",
			mail.FormatDuration(l.DelayAfter), mail.FormatDuration(l.MaxAge))
	}
	return nil
}

// DomainLifetimes is the record of a domain that has a delay warning time or a queue lifetime.
type DomainLifetimes struct {
	Queue         QueueName   `cbor:"1,keyasint"`
	Domain        mail.Domain `cbor:"2,keyasint"`
	DomainCreated mail.Time   `cbor:"3,keyasint"` // detects a stale record, which older builds leave behind when they remove the domain
	Lifetimes     Lifetimes   `cbor:"4,keyasint"`

	CheckedAt  mail.Time `cbor:"5,keyasint,omitempty"` // time of the last check that the queue is being retried
	GraceUntil mail.Time `cbor:"6,keyasint,omitempty"` // none of the domain's mail expires before this time
}

// SetLifetimes is the command that sets or clears a domain's Lifetimes.
type SetLifetimes struct {
	Domain    mail.Domain `cbor:"1,keyasint"`
	Lifetimes Lifetimes   `cbor:"2,keyasint"`
	By        string      `cbor:"3,keyasint"`

	// KeepDelayAfter and KeepMaxAge keep the stored value of that field, so that a concurrent change to it is not
	// overwritten.
	KeepDelayAfter bool `cbor:"4,keyasint,omitempty"`
	KeepMaxAge     bool `cbor:"5,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (SetLifetimes) NoResult() {}

// Apply updates the lifetimes and returns the old and new values. q is the queue of the domain's account, and
// created is the domain's creation time.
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
	if old.MaxAge == 0 || updated.MaxAge < old.MaxAge { // no grace period: the operator has been shown how much mail is older
		record.CheckedAt = txn.Now
	}
	record.Lifetimes = updated
	return old, updated, putLifetimes(txn.Tx, &record)
}

func putLifetimes(tx kv.Tx, record *DomainLifetimes) error {
	return tx.Set(lifetimesKey(record.Queue, record.Domain), kv.Encode(record))
}

// DeleteLifetimes deletes the lifetimes of a domain that is removed from its account.
func (txn *Txn) DeleteLifetimes(q QueueName, d mail.Domain) error {
	return txn.Tx.Delete(lifetimesKey(q, d))
}

// ExtendGrace keeps the mail in q from expiring for another day. It is called when some of that mail could not be
// tried until now.
func (txn *Txn) ExtendGrace(q QueueName) error {
	return txn.extendGraceUntil(lifetimesKey(q, ""), txn.Now.Add(expiryGrace))
}

// ExtendGraceAll is like ExtendGrace for all queues.
func (txn *Txn) ExtendGraceAll() error {
	return txn.extendGraceUntil([]byte(lifetimesPrefix), txn.Now.Add(expiryGrace))
}

// AwaitAttempt keeps the mail in q from expiring until a new delivery attempt has been made.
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

// Lifetimes returns the record of domain d, given its account's queue and its creation time. If the record is
// missing, stale or damaged, the result has zero Lifetimes, so the mail does not expire.
func (r Reader) Lifetimes(q QueueName, d mail.Domain, created mail.Time) (DomainLifetimes, error) {
	var record DomainLifetimes
	v, err := r.R.Get(lifetimesKey(q, d))
	if v == nil || kv.Decode(v, &record) != nil || record.DomainCreated != created {
		record = DomainLifetimes{Queue: q, Domain: d, DomainCreated: created}
	}
	return record, err
}

// queueLifetimes returns the DomainLifetimes records of a queue.
func (r Reader) queueLifetimes(q QueueName) (all []DomainLifetimes, err error) {
	for group := range r.scanLifetimes(lifetimesKey(q, ""), &err) {
		all = group
	}
	return all, err
}

// scanLifetimes yields the DomainLifetimes records under prefix, grouped by queue. It skips undecodable records.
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

// CountOlderThan returns the number and total size of the messages in q that are at least age old and have a
// recipient in domain d.
func (r Reader) CountOlderThan(q QueueName, d mail.Domain, age time.Duration, now mail.Time) (messages, bytes int64, err error) {
	for msg := range r.Messages(q, 0, &err) {
		for i := range msg.To {
			if msg.Arrived.Add(age) <= now && r.HostedName.of(msg.To[i].Address) == d {
				messages, bytes = messages+1, bytes+msg.Size
				break
			}
		}
	}
	if mail.IsUndecodable(err) { // a damaged message would not bounce
		err = nil
	}
	return messages, bytes, err
}
