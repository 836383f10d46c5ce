package findings

import (
	"bytes"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Settings controls when rechecks and notices are due.
type Settings struct {
	RecheckAfter time.Duration // time between a check and its confirmation
	RemindAfter  time.Duration // time between a notice and its reminder; 0 disables reminders
	GracePeriod  time.Duration // time during which a new domain gets no notices
	DailyLimit   int           // change and removal notices per day; 0 scales with the number of domains
}

// DomainStatus is the monitoring state of a domain with a problem or a pending notice. Most domains have no record.
//
// A changed result is unconfirmed until a later check finds the same. A notice is due when the confirmed faults
// differ from those in the last notice. This also applies when all faults have been fixed.
type DomainStatus struct {
	Login   mail.Login  `cbor:"1,keyasint"`
	Domain  mail.Domain `cbor:"2,keyasint"`
	Version mail.Time   `cbor:"3,keyasint,omitempty"` // increases with each write
	Added   mail.Time   `cbor:"4,keyasint,omitempty"` // when the domain was added

	Faults Findings  `cbor:"5,keyasint,omitempty"` // faults confirmed by two checks
	Since  mail.Time `cbor:"6,keyasint,omitempty"` // time of the first of those checks

	Unconfirmed      Findings  `cbor:"7,keyasint,omitempty"` // replaces Faults if confirmed; may be empty
	UnconfirmedSince mail.Time `cbor:"8,keyasint,omitempty"` // 0 if nothing awaits confirmation

	Unknown      Findings  `cbor:"9,keyasint,omitempty"`  // inconclusive results of the last check
	UnknownSince mail.Time `cbor:"10,keyasint,omitempty"` // when Unknown became nonempty
	Retried      bool      `cbor:"11,keyasint,omitempty"` // the inconclusive lookups have been retried

	Notified   Findings  `cbor:"12,keyasint,omitempty"` // faults listed in the last notice
	NotifiedAt mail.Time `cbor:"13,keyasint,omitempty"`
	Reminded   bool      `cbor:"14,keyasint,omitempty"`

	Removed mail.Time `cbor:"15,keyasint,omitempty"` // when the domain was removed; set until the notice is sent
	Pushed  bool      `cbor:"16,keyasint,omitempty"` // the removed domain used the account's route
}

// IsEmpty reports whether the status holds nothing that needs to be stored.
func (d *DomainStatus) IsEmpty() bool {
	return len(d.Faults)+len(d.Unknown)+len(d.Notified) == 0 && d.UnconfirmedSince == 0 && d.Removed == 0
}

// Equal reports whether storing d instead of o would change nothing.
func (d *DomainStatus) Equal(o *DomainStatus) bool {
	return d.IsEmpty() && o.IsEmpty() || bytes.Equal(kv.Encode(d), kv.Encode(o))
}

// State summarizes a DomainStatus.
type State string

// The states.
const (
	StateOK          State = "right"
	StateUnconfirmed State = "doubted" // one check has found a fault
	StateFaulty      State = "wrong"
	StateUnknown     State = "unknown"
	StateRemoved     State = "removed"
)

// State returns the domain's state and the time at which it began.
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

// AfterCheck returns the status after a check. results must have a finding for each monitored record. An
// inconclusive result keeps the record's previous fault. Faults of records that are no longer monitored are dropped
// without a notice.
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

// WithNotifiedFault returns the status with f added as a fault that another component has already reported to the
// customer. That notice promised not to be repeated, so f causes no reminder.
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

// NoticeKind is a kind of notice to the customer.
type NoticeKind string

// The notice kinds. Only change and removal notices are throttled, because the others follow an earlier change
// notice.
const (
	NoNotice       NoticeKind = ""
	NoticeChange   NoticeKind = "change" // there are new or different faults
	NoticeReminder NoticeKind = "reminder"
	NoticeFixed    NoticeKind = "mended"  // all faults are fixed
	NoticeRemoval  NoticeKind = "removal" // the domain was removed from the account
)

// removalNoticeDelay allows time to restore a domain that was removed by mistake.
const removalNoticeDelay = 5 * time.Minute

// pendingSince returns the time from which a change or removal notice is pending, or 0 if there is none. It
// includes faults that still await confirmation.
func (d *DomainStatus) pendingSince(settings Settings) mail.Time {
	faults, since := d.Faults, d.Since
	if d.UnconfirmedSince != 0 {
		faults, since = d.Unconfirmed, d.UnconfirmedSince
	}
	switch {
	case d.Removed != 0 && d.Removed < d.Added.Add(settings.GracePeriod): // probably a typo or a reverted import
		return 0
	case d.Removed != 0:
		return d.Removed
	case len(faults) == 0 || faults.equivalent(d.Notified):
		return 0
	}
	return max(since, d.Added.Add(settings.GracePeriod))
}

// dueNotice returns the notice that is due now, ignoring the throttle.
func (d *DomainStatus) dueNotice(now mail.Time, settings Settings) NoticeKind {
	switch since := d.pendingSince(settings); {
	case d.Removed != 0 && now.Sub(d.Removed) >= min(settings.RecheckAfter, removalNoticeDelay):
		return NoticeRemoval
	case d.Removed != 0, d.UnconfirmedSince != 0:
	case len(d.Faults) == 0 && len(d.Notified) > 0:
		return NoticeFixed
	case len(d.Faults.filter(d.Unknown.hasRecord)) == len(d.Faults): // the last check verified none of the faults
	case since != 0 && since <= now:
		return NoticeChange
	case since == 0 && !d.Reminded && settings.RemindAfter > 0 && now.Sub(d.NotifiedAt) >= settings.RemindAfter:
		return NoticeReminder
	}
	return NoNotice
}

// isRecheckDue reports whether it is time to recheck an unconfirmed or inconclusive result.
func (d *DomainStatus) isRecheckDue(now mail.Time, settings Settings) bool {
	return d.UnconfirmedSince != 0 && now.Sub(d.UnconfirmedSince) >= settings.RecheckAfter || d.UnknownSince != 0 && !d.Retried && now.Sub(d.UnknownSince) >= settings.RecheckAfter
}

// AfterNotice returns the status after sending a notice of the given kind.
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

// Repaired returns the faults in the last notice that have since been fixed.
func (d *DomainStatus) Repaired() Findings {
	return d.Notified.filter(func(f Finding) bool { return !d.Faults.IsNXDomain() && !d.Faults.hasRecord(f) })
}

// Notice holds the data from which a notice is composed.
type Notice struct {
	Kind   NoticeKind
	Status DomainStatus // status before the notice
	MX     Finding      // for NoticeRemoval, the domain's current MX records
}
