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
	pushAgain = 5 * time.Minute  // after one has not done it
	dialling  = 10 * time.Second // between an Access-Accept and the news of its session
	offFor    = 7 * day          // so long is it tried to take a filter off
)

// Filter is what the sessions of a dial-up line should have, and which have it (A8). New sessions get it with their
// Access-Accept; CoA is for those that are there, and for those that dialled in while nobody could be asked.
type Filter struct {
	On     bool      `cbor:"1,keyasint,omitempty"`
	Since  mail.Time `cbor:"2,keyasint,omitempty"` // 0: no session needs to be told
	Pushes []Push    `cbor:"3,keyasint,omitempty"` // since then
}

// Push is what an access server has said about one session.
type Push struct {
	NAS     string    `cbor:"1,keyasint"`
	Session string    `cbor:"2,keyasint"`
	Started mail.Time `cbor:"3,keyasint"` // IDs are used again
	At      mail.Time `cbor:"4,keyasint,omitempty"`
	Failed  string    `cbor:"5,keyasint,omitempty"` // why it is not done
}

// Filtered reports whether the sessions of the line should have the filter.
func (d *Dossier) Filtered() bool {
	return find(d.Cases, func(c *Case) bool { return d.Blocks(c).Filter }) != nil
}

// Filtered is the same of an account. A damaged dossier in which something was waiting may have had a case, and
// lifts nothing.
func (r Reader) Filtered(login mail.Login) (bool, error) {
	if busy, err := r.R.Get(key(busyRows, login)); err != nil || busy == nil {
		return false, err
	}
	d, err := r.Dossier(login)
	if errors.Is(err, errDamaged) {
		a, err := directory.Reader{R: r.R}.Account(login)
		return a != nil && dials(a), err
	}
	return err == nil && d.Filtered(), err
}

func (d *Dossier) filterMoves(now mail.Time) bool {
	f := &d.Filter
	return f.On != d.Filtered() || !f.On && f.Since != 0 && now.Sub(f.Since) >= offFor
}

func (e *edit) followFilter() {
	switch on := e.Filtered(); {
	case on != e.Filter.On:
		e.Filter = Filter{On: on, Since: e.now}
	case e.filterMoves(e.now):
		e.Filter = Filter{}
	}
}

// Of is what was said about a session; nil: nothing.
func (f *Filter) Of(s *directory.Session) *Push {
	return find(f.Pushes, func(p *Push) bool { return p.NAS == s.NAS && p.Session == s.ID && p.Started == s.Started })
}

// Lacks reports whether the access server of a session is to be told now.
func (f *Filter) Lacks(s *directory.Session, now mail.Time) bool {
	if f.Since == 0 || !s.Live() || s.ID == "" || !f.On && s.Started > f.Since.Add(dialling) {
		return false
	}
	p := f.Of(s)
	return p == nil || p.Failed != "" && now.Sub(p.At) >= pushAgain
}

// Pushed notes what an access server has said. mail.NotFound: the sessions should have something else by now.
type Pushed struct {
	Login mail.Login `cbor:"1,keyasint"`
	On    bool       `cbor:"2,keyasint,omitempty"`
	Since mail.Time  `cbor:"3,keyasint"`
	Push  Push       `cbor:"4,keyasint"`
}

// Apply implements Command.
func (c Pushed) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	return change(tx, now, c.Login, func(e *edit) error {
		f := &e.Filter
		if f.Since == 0 || f.On != c.On || f.Since != c.Since {
			return mail.Fail(mail.NotFound, fmt.Sprintf("the port 25 filter of account %s was changed concurrently", c.Login))
		}
		c.Push.At, c.Push.Failed = now, c.Push.Failed[:min(len(c.Push.Failed), MaxReason)]
		f.Pushes = slices.DeleteFunc(f.Pushes, func(p Push) bool { return p.NAS == c.Push.NAS && p.Session == c.Push.Session })
		f.Pushes = append(f.Pushes[max(0, len(f.Pushes)-2*directory.MaxSessions+1):], c.Push)
		return nil
	})
}

// Disconnect writes down that somebody has an access server end a session. It comes before the deed: none is without
// its line in the audit.
type Disconnect struct {
	Login   mail.Login `cbor:"1,keyasint"`
	NAS     string     `cbor:"2,keyasint"`
	Session string     `cbor:"3,keyasint"`
	Reason  string     `cbor:"4,keyasint"`
	By      string     `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c Disconnect) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	if err := needText("reason", c.Reason, MaxReason); err != nil {
		return Done{}, err
	}
	d, err := Reader{tx}.Dossier(c.Login)
	if err != nil {
		return Done{}, err
	}
	e := edit{Dossier: d, tx: tx, now: now}
	return Done{}, e.audit(c.By, "disconnect", map[string]any{"nas": c.NAS, "session": c.Session}, c.Reason)
}
