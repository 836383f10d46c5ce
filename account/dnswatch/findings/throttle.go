package findings

import (
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// If Settings.DailyLimit is 0, the limit is one notice per domainsPerNotice domains, but at least minDailyLimit.
const (
	domainsPerNotice = 100
	minDailyLimit    = 25
)

const day = 24 * time.Hour

// Throttle keeps a mistake by the provider from causing mass notices. If more change and removal notices are
// pending than the daily limit allows, all are held until the number falls or an operator releases or skips them.
type Throttle struct {
	WindowStart  mail.Time `cbor:"1,keyasint,omitempty"` // time of the first notice counted in Sent
	Sent         int       `cbor:"2,keyasint,omitempty"`
	ReleasedUpTo mail.Time `cbor:"3,keyasint,omitempty"` // notices pending by this time bypass the limit
	SkippedUpTo  mail.Time `cbor:"4,keyasint,omitempty"` // notices pending by this time are not sent
}

// sentInWindow returns the number of notices sent in the current 24-hour window.
func (t *Throttle) sentInWindow(now mail.Time) int {
	if now.Sub(t.WindowStart) >= day {
		return 0
	}
	return t.Sent
}

// Disposition is the throttle's treatment of a domain's change or removal notice.
type Disposition string

// The dispositions.
const (
	NothingPending Disposition = ""
	InGracePeriod  Disposition = "new-domain" // the customer may still be migrating the domain
	Pending        Disposition = "waits"      // sent unless notices are held
	Released       Disposition = "released"
	Skipped        Disposition = "skipped"
)

// Summary aggregates all status records at one point in time.
type Summary struct {
	At       mail.Time
	Settings Settings
	Throttle Throttle
	Scan     ScanProgress

	States     map[State]int
	Pending    int            // notices with disposition Pending, including unconfirmed ones
	Released   int            // released notices that have not been sent yet
	Sent       int            // notices counted in the current window
	DailyLimit int            // limit on Pending plus Sent
	Due        []DomainStatus // domains to check now, for confirmation or before a notice
}

// IsHeld reports whether pending notices are held because they exceed the daily limit. Released notices are still
// sent.
func (s *Summary) IsHeld() bool { return s.Pending > 0 && s.Sent+s.Pending > s.DailyLimit }

// Disposition returns the disposition of d's change or removal notice.
func (s *Summary) Disposition(d *DomainStatus) Disposition {
	switch since := d.pendingSince(s.Settings); {
	case since == 0:
		return NothingPending
	case since > s.At:
		return InGracePeriod
	case since <= s.Throttle.SkippedUpTo:
		return Skipped
	case since <= s.Throttle.ReleasedUpTo:
		return Released
	}
	return Pending
}

// DueNotice returns the notice to send for d now, taking the throttle into account.
func (s *Summary) DueNotice(d *DomainStatus) NoticeKind {
	if disposition := s.Disposition(d); disposition == Skipped || disposition == Pending && s.IsHeld() {
		return NoNotice
	}
	return d.dueNotice(s.At, s.Settings)
}

// BaseSummary returns a Summary without scanning the status records. It is sufficient for calling Disposition.
func (r Reader) BaseSummary(now mail.Time, settings Settings) (s *Summary, err error) {
	s = &Summary{At: now, Settings: settings, States: map[State]int{}, DailyLimit: settings.DailyLimit}
	if s.Throttle, err = throttleTable.GetOrZero(r.R, []byte(throttleKey)); err != nil {
		return nil, err
	}
	if s.Scan, err = r.ScanProgress(); err != nil {
		return nil, err
	}
	if s.Sent = s.Throttle.sentInWindow(now); s.DailyLimit == 0 {
		s.DailyLimit = max(minDailyLimit, s.Scan.Domains/domainsPerNotice)
	}
	return s, nil
}

// RefreshThrottle returns a copy of s with the current Throttle, which reflects any operator decision since s was
// read.
func (r Reader) RefreshThrottle(s Summary) (_ *Summary, err error) {
	s.Throttle, err = throttleTable.GetOrZero(r.R, []byte(throttleKey))
	return &s, err
}

// Summary scans all status records and collects up to maxDue domains that are due.
func (r Reader) Summary(now mail.Time, settings Settings, maxDue int) (*Summary, error) {
	s, err := r.BaseSummary(now, settings)
	if err != nil {
		return nil, err
	}
	var pending []DomainStatus // kept separate until it is known whether notices are held
	for d := range r.Statuses("", Key{}, &err) {
		state, _ := d.State()
		s.States[state]++
		disposition, due := s.Disposition(&d), d.dueNotice(now, settings)
		switch disposition {
		case Pending:
			s.Pending++
		case Released:
			s.Released++
		}
		list := &s.Due
		switch {
		case d.isRecheckDue(now, settings):
		case due == NoNotice, disposition == Skipped && due != NoticeRemoval: // a skipped removal is still due, to delete its record
			continue
		case disposition == Pending:
			list = &pending
		}
		if len(*list) < maxDue {
			*list = append(*list, d)
		}
	}
	if !s.IsHeld() { // pending notices go first, because a released backlog may take a day
		s.Due = append(pending, s.Due[:min(len(s.Due), maxDue-len(pending))]...)
	}
	return s, err
}

// Action is an operator's instruction to DNS monitoring.
type Action string

// The actions.
const (
	ActionSend   Action = "send"  // release the pending notices
	ActionSkip   Action = "skip"  // discard the pending notices
	ActionRescan Action = "round" // restart the scan of all domains
)

// Decide is the command that carries out an operator's Action.
type Decide struct {
	Action Action `cbor:"1,keyasint"`
	By     string `cbor:"2,keyasint"`
	Reason string `cbor:"3,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Decide) NoResult() {}

// Apply carries out the action. ActionSend and ActionSkip also reset the daily count.
func (c Decide) Apply(tx kv.Tx, now mail.Time) error {
	if c.Action == ActionRescan {
		old, err := Reader{tx}.ScanProgress()
		if err != nil {
			return err
		}
		return scanTable.Put(tx, []byte(scanKey), ScanProgress{Domains: old.Domains, LastCompleted: old.LastCompleted})
	}
	t, err := throttleTable.GetOrZero(tx, []byte(throttleKey))
	switch {
	case err != nil:
		return err
	case c.Action == ActionSend:
		t.ReleasedUpTo = now
	case c.Action == ActionSkip:
		t.SkippedUpTo = now
	default:
		return mail.Fail(mail.Invalid, "unknown DNS monitoring action "+string(c.Action)+"; use send, skip or round")
	}
	t.WindowStart, t.Sent = 0, 0
	return throttleTable.Put(tx, []byte(throttleKey), t)
}

// countNotice counts a notice toward the daily limit.
func countNotice(tx kv.Tx, now mail.Time) error {
	t, err := throttleTable.GetOrZero(tx, []byte(throttleKey))
	if err != nil {
		return err
	}
	if t.sentInWindow(now) == 0 {
		t.WindowStart, t.Sent = now, 0
	}
	t.Sent++
	return throttleTable.Put(tx, []byte(throttleKey), t)
}
