package port25

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Bounds of telling access servers.
const (
	coaRetryInterval     = 5 * time.Minute  // after one has not done it
	sessionStartGrace    = 10 * time.Second // between an Access-Accept and the news of its session
	filterRemovalTimeout = 7 * day          // so long is it tried to take a filter off
)

// Filter is what the sessions of a dial-up line should have, and which have it (A8). New sessions get it with their
// Access-Accept; CoA is for those that are there, and for those that dialled in while nobody could be asked.
type Filter struct {
	On      bool        `cbor:"1,keyasint,omitempty"`
	Since   mail.Time   `cbor:"2,keyasint,omitempty"` // 0: no session needs to be told
	Results []CoAResult `cbor:"3,keyasint,omitempty"` // since then
}

// CoAResult is what an access server has said about one session.
type CoAResult struct {
	NAS     string    `cbor:"1,keyasint"`
	Session string    `cbor:"2,keyasint"`
	Started mail.Time `cbor:"3,keyasint"` // IDs are used again
	At      mail.Time `cbor:"4,keyasint,omitempty"`
	Failure string    `cbor:"5,keyasint,omitempty"` // why it is not done
}

// NeedsFilter reports whether the sessions of the line should have the filter.
func (rec *Record) NeedsFilter() bool {
	return find(rec.Cases, func(c *Case) bool { return rec.Blocks(c).Filter }) != nil
}

// NeedsFilter is the same of an account. A damaged dossier in which something was waiting may have had a case, and
// lifts nothing.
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

func (rec *Record) isFilterStale(now mail.Time) bool {
	f := &rec.Filter
	return f.On != rec.NeedsFilter() || !f.On && f.Since != 0 && now.Sub(f.Since) >= filterRemovalTimeout
}

func (e *editor) syncFilter() {
	switch on := e.NeedsFilter(); {
	case on != e.Filter.On:
		e.Filter = Filter{On: on, Since: e.now}
	case e.isFilterStale(e.now):
		e.Filter = Filter{}
	}
}

// ResultFor is what was said about a session; nil: nothing.
func (f *Filter) ResultFor(s *directory.Session) *CoAResult {
	return find(f.Results, func(r *CoAResult) bool { return r.NAS == s.NAS && r.Session == s.ID && r.Started == s.Started })
}

// NeedsCoA reports whether the access server of a session is to be told now.
func (f *Filter) NeedsCoA(s *directory.Session, now mail.Time) bool {
	if f.Since == 0 || !s.IsOnline() || s.ID == "" || !f.On && s.Started > f.Since.Add(sessionStartGrace) {
		return false
	}
	r := f.ResultFor(s)
	return r == nil || r.Failure != "" && now.Sub(r.At) >= coaRetryInterval
}

// RecordCoA notes what an access server has said. mail.NotFound: the sessions should have something else by now.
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
			return mail.Fail(mail.NotFound, fmt.Sprintf("the port 25 filter of account %s was changed concurrently", c.Login))
		}
		c.CoA.At, c.CoA.Failure = now, c.CoA.Failure[:min(len(c.CoA.Failure), MaxReasonBytes)]
		f.Results = slices.DeleteFunc(f.Results, func(r CoAResult) bool { return r.NAS == c.CoA.NAS && r.Session == c.CoA.Session })
		f.Results = append(f.Results[max(0, len(f.Results)-2*directory.MaxSessions+1):], c.CoA)
		return nil
	})
}

// AuditDisconnect writes down that somebody has an access server end a session. It comes before the deed: none is without
// its line in the audit.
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
