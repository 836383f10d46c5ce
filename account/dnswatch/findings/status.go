package findings

import (
	"bytes"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Settings are the provider's settings that rows are read by.
type Settings struct {
	RecheckAfter time.Duration // between the two tries
	RemindAfter  time.Duration // between a letter and its reminder; 0: there is none
	GracePeriod  time.Duration // for which a new domain gets no letter
	DailyLimit   int           // letters with news in a day; 0: by the number of domains
}

// DomainStatus is what is known of a domain about which there is something to say. Most have no row.
//
// What a look finds is a doubt at first. When a later look finds the same it is what is so, and when that is
// not what the customer was told, he is owed a letter. That holds for "all is right again" as well.
type DomainStatus struct {
	Login   mail.Login  `cbor:"1,keyasint"`
	Domain  mail.Domain `cbor:"2,keyasint"`
	Version mail.Time   `cbor:"3,keyasint,omitempty"` // grows with each change: it is the row's version
	Added   mail.Time   `cbor:"4,keyasint,omitempty"` // when the domain came here

	Faults Findings  `cbor:"5,keyasint,omitempty"` // what two tries have found
	Since  mail.Time `cbor:"6,keyasint,omitempty"` // the first of them

	Unconfirmed      Findings  `cbor:"7,keyasint,omitempty"` // what one try has found in its place; that may be nothing
	UnconfirmedSince mail.Time `cbor:"8,keyasint,omitempty"` // when; 0: there is no doubt

	Unknown      Findings  `cbor:"9,keyasint,omitempty"`  // of these the last look could say nothing
	UnknownSince mail.Time `cbor:"10,keyasint,omitempty"` // since when there are such
	Retried      bool      `cbor:"11,keyasint,omitempty"` // and they were asked for a second time

	Notified   Findings  `cbor:"12,keyasint,omitempty"` // what the last letter called wrong
	NotifiedAt mail.Time `cbor:"13,keyasint,omitempty"`
	Reminded   bool      `cbor:"14,keyasint,omitempty"`

	Removed mail.Time `cbor:"15,keyasint,omitempty"` // the domain is the account's no more; the row waits for the letter
	Pushed  bool      `cbor:"16,keyasint,omitempty"` // its mail went by the account's route until then
}

// IsEmpty reports that there is nothing to keep.
func (d *DomainStatus) IsEmpty() bool {
	return len(d.Faults)+len(d.Unknown)+len(d.Notified) == 0 && d.UnconfirmedSince == 0 && d.Removed == 0
}

// Equal reports that writing one in the place of the other changes nothing.
func (d *DomainStatus) Equal(o *DomainStatus) bool {
	return d.IsEmpty() && o.IsEmpty() || bytes.Equal(kv.Encode(d), kv.Encode(o))
}

// State is a domain in one word.
type State string

// The states.
const (
	StateOK          State = "right"
	StateUnconfirmed State = "doubted" // one try has found a fault
	StateFaulty      State = "wrong"
	StateUnknown     State = "unknown"
	StateRemoved     State = "removed"
)

// State says it, and since when.
func (d *DomainStatus) State() (State, mail.Time) {
	switch {
	case d.Removed != 0:
		return StateRemoved, d.Removed
	case len(d.Faults) > 0:
		return StateFaulty, d.Since
	case len(d.Unconfirmed) > 0:
		return StateUnconfirmed, d.UnconfirmedSince
	case len(d.Unknown) > 0:
		return StateUnknown, d.UnknownSince
	}
	return StateOK, d.Since
}

// AfterCheck is the row after a look, which has a finding for each record that is watched. Where it could say
// nothing, what was known holds on. What is watched no more is forgotten, and nobody hears of that.
func (d DomainStatus) AfterCheck(results Findings, now mail.Time, settings Settings) DomainStatus {
	if !results.IsNXDomain() {
		d.Faults, d.Notified = d.Faults.filter(results.hasRecord), d.Notified.filter(results.hasRecord)
	}
	var faults Findings
	for _, f := range results {
		if f.Verdict.IsFault() {
			faults = append(faults, f)
		} else if f.Verdict.IsUnknown() {
			faults = append(faults, d.Faults.filter(f.SameRecord)...)
		}
	}
	switch {
	case faults.equivalent(d.Faults):
		d.Faults, d.Unconfirmed, d.UnconfirmedSince = faults, nil, 0
	case d.UnconfirmedSince == 0 || !faults.equivalent(d.Unconfirmed):
		d.Unconfirmed, d.UnconfirmedSince = faults, now
	case now.Sub(d.UnconfirmedSince) >= settings.RecheckAfter:
		d.Faults, d.Since, d.Unconfirmed, d.UnconfirmedSince = faults, d.UnconfirmedSince, nil, 0
	}
	switch d.Unknown = results.filter(func(f Finding) bool { return f.Verdict.IsUnknown() }); {
	case len(d.Unknown) == 0:
		d.UnknownSince, d.Retried = 0, false
	case d.UnknownSince == 0:
		d.UnknownSince = now
	case now.Sub(d.UnknownSince) >= settings.RecheckAfter:
		d.Retried = true
	}
	return d
}

// WithNotifiedFault is the row of a customer who has had a letter about a fault from elsewhere. That letter has said
// that it comes once, so there is no reminder of it.
func (d DomainStatus) WithNotifiedFault(f Finding, at mail.Time) DomainStatus {
	if len(d.Notified) == 0 {
		d.NotifiedAt, d.Reminded = at, true
	}
	if len(d.Faults) == 0 {
		d.Since = at
	}
	d.Faults, d.Notified = d.Faults.with(f), d.Notified.with(f)
	return d
}

// NoticeKind is a kind of letter.
type NoticeKind string

// The letters. Only those with news can be many at once, for the others follow one of them.
const (
	NoNotice       NoticeKind = ""
	NoticeChange   NoticeKind = "change" // news: something is wrong, or wrong in another way
	NoticeReminder NoticeKind = "reminder"
	NoticeFixed    NoticeKind = "mended"  // all is right again
	NoticeRemoval  NoticeKind = "removal" // news: the domain was taken from the account
)

// removalNoticeDelay is for who has removed the wrong domain, and adds it again at once.
const removalNoticeDelay = 5 * time.Minute

// pendingSince says from when on a letter with news is owed, or will be if the second try agrees; 0: none is.
func (d *DomainStatus) pendingSince(settings Settings) mail.Time {
	faults, since := d.Faults, d.Since
	if d.UnconfirmedSince != 0 {
		faults, since = d.Unconfirmed, d.UnconfirmedSince
	}
	switch {
	case d.Removed != 0 && d.Removed < d.Added.Add(settings.GracePeriod): // a typing error, or an import that is undone
		return 0
	case d.Removed != 0:
		return d.Removed
	case len(faults) == 0 || faults.equivalent(d.Notified):
		return 0
	}
	return max(since, d.Added.Add(settings.GracePeriod))
}

// dueNotice is the letter that is owed now, if nothing holds it.
func (d *DomainStatus) dueNotice(now mail.Time, settings Settings) NoticeKind {
	switch since := d.pendingSince(settings); {
	case d.Removed != 0 && now.Sub(d.Removed) >= min(settings.RecheckAfter, removalNoticeDelay):
		return NoticeRemoval
	case d.Removed != 0, d.UnconfirmedSince != 0:
	case len(d.Faults) == 0 && len(d.Notified) > 0:
		return NoticeFixed
	case len(d.Faults.filter(d.Unknown.hasRecord)) == len(d.Faults): // nobody has seen just now that it is still so
	case since != 0 && since <= now:
		return NoticeChange
	case since == 0 && !d.Reminded && settings.RemindAfter > 0 && now.Sub(d.NotifiedAt) >= settings.RemindAfter:
		return NoticeReminder
	}
	return NoNotice
}

// isRecheckDue reports that it is time for the second try.
func (d *DomainStatus) isRecheckDue(now mail.Time, settings Settings) bool {
	return d.UnconfirmedSince != 0 && now.Sub(d.UnconfirmedSince) >= settings.RecheckAfter || d.UnknownSince != 0 && !d.Retried && now.Sub(d.UnknownSince) >= settings.RecheckAfter
}

// AfterNotice is the row after a letter.
func (d DomainStatus) AfterNotice(kind NoticeKind, now mail.Time) DomainStatus {
	switch kind {
	case NoticeReminder:
		d.Reminded = true
	case NoticeChange, NoticeFixed:
		d.Notified, d.NotifiedAt, d.Reminded = slices.Clone(d.Faults), now, false
		for i := range d.Notified {
			d.Notified[i].Expected = nil
		}
	case NoticeRemoval:
		d.Removed = 0
	}
	return d
}

// Repaired is what the last letter called wrong, and is right now.
func (d *DomainStatus) Repaired() Findings {
	return d.Notified.filter(func(f Finding) bool { return !d.Faults.IsNXDomain() && !d.Faults.hasRecord(f) })
}

// Notice is what a letter is written from.
type Notice struct {
	Kind   NoticeKind
	Status DomainStatus // before the letter
	MX     Finding      // of a Removal: where the domain's mail goes now
}
