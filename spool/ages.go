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
// aging.go has what they do to mail.

// Bounds of a domain's ages.
const (
	LeastDelayAfter = time.Hour
	LeastMaxAge     = 24 * time.Hour
	GreatestAge     = 365 * 24 * time.Hour
)

// Ages say how long the mail of a domain waits in its account's queue; 0: nothing follows from that.
type Ages struct {
	DelayAfter time.Duration `cbor:"1,keyasint,omitempty"` // its sender hears that it is late
	MaxAge     time.Duration `cbor:"2,keyasint,omitempty"` // it goes back
}

// Check says what is wrong with them.
func (a Ages) Check() error {
	wrong := func(name string, is, least time.Duration) error {
		if is == 0 || least <= is && is <= GreatestAge {
			return nil
		}
		return mail.Fail(mail.Invalid, fmt.Sprintf("%s: %s is not allowed; use %s to %s, or none", name,
			mail.FormatDuration(is), mail.FormatDuration(least), mail.FormatDuration(GreatestAge)))
	}
	if err := wrong("delay_after", a.DelayAfter, LeastDelayAfter); err != nil {
		return err
	}
	if err := wrong("max_age", a.MaxAge, LeastMaxAge); err != nil {
		return err
	}
	if a.MaxAge != 0 && a.DelayAfter >= a.MaxAge {
		return mail.Fail(mail.Invalid, fmt.Sprintf("delay_after: %s must be shorter than max_age (%s), when the message is bounced",
			mail.FormatDuration(a.DelayAfter), mail.FormatDuration(a.MaxAge)))
	}
	return nil
}

// DomainAges is the row of a domain that has any.
type DomainAges struct {
	Queue  QueueName   `cbor:"1,keyasint"`
	Domain mail.Domain `cbor:"2,keyasint"`
	Made   mail.Time   `cbor:"3,keyasint"` // when the domain was: an older build removes it, and leaves this row
	Ages   Ages        `cbor:"4,keyasint"`

	Looked mail.Time `cbor:"5,keyasint,omitempty"` // when it was last seen whether its mail is being tried
	Spared mail.Time `cbor:"6,keyasint,omitempty"` // none of it goes back before
}

// SetAges gives a domain its ages, or takes them away.
type SetAges struct {
	Domain mail.Domain `cbor:"1,keyasint"`
	Ages   Ages        `cbor:"2,keyasint"`
	By     string      `cbor:"3,keyasint"`

	// That one of Ages does not count: it stays as it is, which somebody else may just have set.
	KeepsDelayAfter bool `cbor:"4,keyasint,omitempty"`
	KeepsMaxAge     bool `cbor:"5,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (SetAges) NoResult() {}

// Apply does that for a domain that was made then and whose mail waits in q, and says what it had and has.
func (c SetAges) Apply(m *Moves, q QueueName, made mail.Time) (was, is Ages, err error) {
	row, err := Reader{R: m.Tx}.AgesOf(q, c.Domain, made)
	if err != nil {
		return was, is, err
	}
	was, is = row.Ages, c.Ages
	if c.KeepsDelayAfter {
		is.DelayAfter = was.DelayAfter
	}
	if c.KeepsMaxAge {
		is.MaxAge = was.MaxAge
	}
	if err := is.Check(); err != nil {
		return was, is, err
	}
	if is == (Ages{}) {
		return was, is, m.ForgetAges(q, c.Domain)
	}
	if was.MaxAge == 0 || is.MaxAge < was.MaxAge { // who sets it was told what is older, and that needs no further day
		row.Looked = m.Now
	}
	row.Ages = is
	return was, is, putAges(m.Tx, &row)
}

func putAges(tx kv.Tx, a *DomainAges) error {
	return tx.Set(agesKey(a.Queue, a.Domain), kv.Encode(a))
}

// ForgetAges drops those of a domain that leaves its account.
func (m *Moves) ForgetAges(q QueueName, d mail.Domain) error { return m.Tx.Delete(agesKey(q, d)) }

// SpareAged gives the mail of a queue another day, for some of it could not be tried until now.
func (m *Moves) SpareAged(q QueueName) error { return m.spare(agesKey(q, ""), m.Now.Add(heldLook)) }

// SpareAllAged does so for all queues.
func (m *Moves) SpareAllAged() error { return m.spare([]byte(agesPrefix), m.Now.Add(heldLook)) }

// AwaitAttempt keeps the mail of a queue for an attempt that is still to begin.
func (m *Moves) AwaitAttempt(q QueueName) error { return m.spare(agesKey(q, ""), m.Now+1) }

func (m *Moves) spare(prefix []byte, until mail.Time) (err error) {
	for _, rows := range slices.Collect(Reader{R: m.Tx}.agesBelow(prefix, &err)) {
		for _, row := range rows {
			row.Spared = max(row.Spared, until)
			err = errors.Join(err, putAges(m.Tx, &row))
		}
	}
	return err
}

// AgesOf gives the row of a domain that was made then and whose mail waits in q. It has no ages where there is
// none, or a damaged one: then mail waits.
func (r Reader) AgesOf(q QueueName, d mail.Domain, made mail.Time) (DomainAges, error) {
	var row DomainAges
	v, err := r.R.Get(agesKey(q, d))
	if v == nil || kv.Decode(v, &row) != nil || row.Made != made {
		row = DomainAges{Queue: q, Domain: d, Made: made}
	}
	return row, err
}

// agesIn gives the rows of a queue's domains.
func (r Reader) agesIn(q QueueName) (all []DomainAges, err error) {
	for of := range r.agesBelow(agesKey(q, ""), &err) {
		all = of
	}
	return all, err
}

// agesBelow gives the rows of a prefix, those of each queue together.
func (r Reader) agesBelow(prefix []byte, err *error) iter.Seq[[]DomainAges] {
	return func(yield func([]DomainAges) bool) {
		var of []DomainAges
		for _, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), err) {
			var row DomainAges
			if kv.Decode(v, &row) != nil {
				continue
			}
			if len(of) > 0 && of[0].Queue != row.Queue {
				if !yield(of) {
					return
				}
				of = nil
			}
			of = append(of, row)
		}
		if len(of) > 0 && *err == nil {
			yield(of)
		}
	}
}

// Older counts the messages of a queue that have waited for age and have a recipient in a domain.
func (r Reader) Older(q QueueName, d mail.Domain, age time.Duration, now mail.Time) (messages, bytes int64, err error) {
	for msg := range r.Messages(q, 0, &err) {
		for i := range msg.To {
			if msg.Arrived.Add(age) <= now && msg.To[i].Address.Domain() == d {
				messages, bytes = messages+1, bytes+msg.Size
				break
			}
		}
	}
	if undecodable(err) { // such a one does not go back
		err = nil
	}
	return messages, bytes, err
}
