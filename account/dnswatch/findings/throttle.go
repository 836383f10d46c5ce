package findings

import (
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Without Rules.Most a day has one letter with news for so many domains, and at least so many letters.
const (
	domainsPerNotice = 100
	minDailyLimit    = 25
)

const day = 24 * time.Hour

// Throttle keeps the provider's own mistakes from his customers. When more of them are to get news than a day
// brings by itself, nobody gets any until it is fewer again, or an operator has decided.
type Throttle struct {
	WindowStart  mail.Time `cbor:"1,keyasint,omitempty"` // when the first of the letters in Sent left
	Sent         int       `cbor:"2,keyasint,omitempty"`
	ReleasedUpTo mail.Time `cbor:"3,keyasint,omitempty"` // news up to then leaves, however much it is
	SkippedUpTo  mail.Time `cbor:"4,keyasint,omitempty"` // news up to then is told to nobody
}

// sentInWindow is how many letters count against those of now.
func (t *Throttle) sentInWindow(now mail.Time) int {
	if now.Sub(t.WindowStart) >= day {
		return 0
	}
	return t.Sent
}

// Disposition is what becomes of a row's news.
type Disposition string

// The fates.
const (
	NothingPending Disposition = ""
	InGracePeriod  Disposition = "new-domain" // its owner may still be moving it here
	Pending        Disposition = "waits"      // it leaves unless letters are held
	Released       Disposition = "released"
	Skipped        Disposition = "skipped"
)

// Summary is all rows at one moment.
type Summary struct {
	At       mail.Time
	Settings Settings
	Throttle Throttle
	Scan     ScanProgress

	States     map[State]int
	Pending    int            // news that is Counted, with that of doubts
	Released   int            // news that is Released, and has not left
	Sent       int            // letters with such news within a day
	DailyLimit int            // of both together
	Due        []DomainStatus // to be looked at now, for the second try or before a letter
}

// IsHeld reports that no news leaves but what was released.
func (s *Summary) IsHeld() bool { return s.Pending > 0 && s.Sent+s.Pending > s.DailyLimit }

// Disposition says it of a row.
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

// DueNotice is the one that may leave for a row.
func (s *Summary) DueNotice(d *DomainStatus) NoticeKind {
	if disposition := s.Disposition(d); disposition == Skipped || disposition == Pending && s.IsHeld() {
		return NoNotice
	}
	return d.dueNotice(s.At, s.Settings)
}

// BaseSummary is a Survey without its counts: enough for the Fate of some rows.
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

// RefreshThrottle is a survey with what an operator has decided since.
func (r Reader) RefreshThrottle(s Summary) (_ *Summary, err error) {
	s.Throttle, err = throttleTable.GetOrZero(r.R, []byte(throttleKey))
	return &s, err
}

// Summary reads all rows, and keeps at most so many that are due.
func (r Reader) Summary(now mail.Time, settings Settings, maxDue int) (*Summary, error) {
	s, err := r.BaseSummary(now, settings)
	if err != nil {
		return nil, err
	}
	var pending []DomainStatus // whether letters are held is known at the end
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
		case due == NoNotice, disposition == Skipped && due != NoticeRemoval: // the row of a removal has to go
			continue
		case disposition == Pending:
			list = &pending
		}
		if len(*list) < maxDue {
			*list = append(*list, d)
		}
	}
	if !s.IsHeld() { // they come first: released news may take a day
		s.Due = append(pending, s.Due[:min(len(s.Due), maxDue-len(pending))]...)
	}
	return s, err
}

// Action is what an operator wants.
type Action string

// The deeds.
const (
	ActionSend   Action = "send"  // the news that waits leaves
	ActionSkip   Action = "skip"  // it is told to nobody
	ActionRescan Action = "round" // all domains are looked at, from the first on
)

// Decide is an operator's word.
type Decide struct {
	Action Action `cbor:"1,keyasint"`
	By     string `cbor:"2,keyasint"`
	Reason string `cbor:"3,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Decide) NoResult() {}

// Apply does it.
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

// countNotice notes a letter with news.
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
