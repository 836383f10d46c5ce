package port25

import (
	"errors"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Timing of CoA requests to access servers.
const (
	coaRetryInterval     = 5 * time.Minute  // after a failed request
	sessionStartGrace    = 10 * time.Second // allowed delay between an Access-Accept and its accounting Start
	filterRemovalTimeout = 7 * day          // how long removing a filter is retried
)

// Filter is the desired RADIUS filter state of a dial-up line, with the result for each session (guarantee A8). New
// sessions get the filter in their Access-Accept. CoA covers existing sessions, and sessions that started while the
// RADIUS server could not query this one.
type Filter struct {
	On      bool        `cbor:"1,keyasint,omitempty"`
	Since   mail.Time   `cbor:"2,keyasint,omitempty"` // when On or Disconnect last changed; 0 if no session needs a CoA request
	Results []CoAResult `cbor:"3,keyasint,omitempty"` // results since that change

	Disconnect bool `cbor:"4,keyasint,omitempty"` // the line is closed, so its sessions are ended instead of filtered
}

// CoAResult is the outcome of a CoA or Disconnect request for one session.
type CoAResult struct {
	NAS     string    `cbor:"1,keyasint"`
	Session string    `cbor:"2,keyasint"`
	Started mail.Time `cbor:"3,keyasint"` // distinguishes sessions that reuse an ID
	At      mail.Time `cbor:"4,keyasint,omitempty"`
	Failure string    `cbor:"5,keyasint,omitempty"` // error text; empty on success
}

// NeedsFilter reports whether the account's sessions should have the filter.
func (rec *Record) NeedsFilter() bool {
	return find(rec.Cases, func(c *Case) bool { return rec.Blocks(c).Filter }) != nil
}

// NeedsFilter is like Record.NeedsFilter, for a login. A corrupt record in the active index may have had an open
// case, so a dial-up account then stays filtered.
func (r Reader) NeedsFilter(login mail.Login) (bool, error) {
	if active, err := r.R.Get(key(activePrefix, login)); err != nil || active == nil {
		return false, err
	}
	rec, err := r.Record(login)
	if errors.Is(err, errDamaged) {
		a, err := directory.Reader{R: r.R}.Account(login)
		return a != nil && isDialup(a), err
	}
	return err == nil && rec.NeedsFilter(), err
}

func (f *Filter) isLifted() bool { return !f.On && !f.Disconnect }

func (rec *Record) isFilterStale(now mail.Time) bool {
	f := &rec.Filter
	return f.On != rec.NeedsFilter() || f.isLifted() && f.Since != 0 && now.Sub(f.Since) >= filterRemovalTimeout
}

func (e *editor) syncFilter() {
	switch on, closed := e.NeedsFilter(), e.IsLineClosed(); {
	case on != e.Filter.On, closed != e.Filter.Disconnect && (on || closed):
		e.Filter = Filter{On: on, Disconnect: closed, Since: e.now}
	case closed != e.Filter.Disconnect, e.isFilterStale(e.now): // a reopened line has no filter to remove
		e.Filter = Filter{}
	}
}

// ResultFor returns the latest result for a session, or nil if there is none.
func (f *Filter) ResultFor(s *directory.Session) *CoAResult {
	return find(f.Results, func(r *CoAResult) bool { return r.NAS == s.NAS && r.Session == s.ID && r.Started == s.Started })
}

// NeedsCoA reports whether a request for the session should be sent to its access server now.
func (f *Filter) NeedsCoA(s *directory.Session, now mail.Time) bool {
	if f.Since == 0 || !s.IsOnline() || s.ID == "" || f.isLifted() && s.Started > f.Since.Add(sessionStartGrace) {
		return false
	}
	r := f.ResultFor(s)
	return r == nil || r.Failure != "" && now.Sub(r.At) >= coaRetryInterval
}

// RecordCoA is the command that stores a CoAResult. It fails with mail.NotFound if the desired filter state has
// changed in the meantime.
type RecordCoA struct {
	Login mail.Login `cbor:"1,keyasint"`
	On    bool       `cbor:"2,keyasint,omitempty"`
	Since mail.Time  `cbor:"3,keyasint"`
	CoA   CoAResult  `cbor:"4,keyasint"`
}

// Apply implements Command.
func (c RecordCoA) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	return update(tx, now, c.Login, func(e *editor) error {
		f := &e.Filter
		if f.Since == 0 || f.On != c.On || f.Since != c.Since {
			return mail.Failf(mail.NotFound, "the port 25 filter of account %s was changed concurrently", c.Login)
		}
		c.CoA.At, c.CoA.Failure = now, c.CoA.Failure[:min(len(c.CoA.Failure), MaxReasonBytes)]
		f.Results = slices.DeleteFunc(f.Results, func(r CoAResult) bool { return r.NAS == c.CoA.NAS && r.Session == c.CoA.Session })
		f.Results = append(f.Results[max(0, len(f.Results)-2*directory.MaxSessions+1):], c.CoA)
		return nil
	})
}

// AuditDisconnect is the command that writes the audit record for a manual disconnect. It is committed before the
// request is sent, so that no disconnect goes unaudited.
type AuditDisconnect struct {
	Login   mail.Login `cbor:"1,keyasint"`
	NAS     string     `cbor:"2,keyasint"`
	Session string     `cbor:"3,keyasint"`
	Reason  string     `cbor:"4,keyasint"`
	By      string     `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c AuditDisconnect) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if err := checkText("reason", c.Reason, MaxReasonBytes); err != nil {
		return Result{}, err
	}
	rec, err := Reader{tx}.Record(c.Login)
	if err != nil {
		return Result{}, err
	}
	e := editor{Record: rec, tx: tx, now: now}
	return Result{}, e.audit(c.By, "disconnect", map[string]any{"nas": c.NAS, "session": c.Session}, c.Reason)
}
