package enforcer

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/account/port25/coa"
	"bsmtpd/mail"
)

// FilterName is the Filter-Id of a line that is blocked.
func (e *Enforcer) FilterName() string { return e.cfg.Load().Radius.Filter }

// nasFor is the configured access server of a session. Nothing is sent to where accounting says that one is.
func (e *Enforcer) nasFor(s *directory.Session) (coa.Server, error) {
	for _, nas := range e.cfg.Load().Radius.Servers {
		if nas.Name == s.NAS {
			address, err := netip.ParseAddrPort(nas.Address)
			return coa.Server{Net: e.deps.Host.Net, Address: address, Secret: nas.Secret}, err
		}
	}
	return coa.Server{}, mail.Fail(mail.Conflict, fmt.Sprintf("NAS %q is not configured; add it to access.radius.servers", s.NAS))
}

// syncFilters sees to it that the sessions of a line have what they should.
func (e *Enforcer) syncFilters(ctx context.Context, rec *port25.Record, now mail.Time, stats *scanStats) error {
	if rec.Filter.Since == 0 {
		return nil
	}
	sessions, err := e.deps.Sessions(rec.Login)
	for i := range sessions {
		s := &sessions[i]
		if result := rec.Filter.ResultFor(s); result != nil && result.Failure != "" && s.IsOnline() {
			stats.filterFailures++
		}
		if rec.Filter.NeedsCoA(s, now) {
			e.startJob(ctx, jobKey{login: rec.Login}, func() error { return e.sendCoA(ctx, rec.Login, s) })
		}
	}
	return err
}

// sendCoA tells the access server of one session. It reads anew: the job before may have ended since the turn began.
func (e *Enforcer) sendCoA(ctx context.Context, login mail.Login, s *directory.Session) error {
	rec, err := e.deps.Reader.Record(login)
	if err != nil || !rec.Filter.NeedsCoA(s, e.deps.Now()) {
		return err
	}
	c := &e.cfg.Load().Radius
	server, err := e.nasFor(s)
	switch {
	case err != nil:
	case rec.Filter.On:
		err = e.countRequest(server.SetFilter(ctx, login, s, c.Filter))
	case c.UnblockFilter != "":
		err = e.countRequest(server.SetFilter(ctx, login, s, c.UnblockFilter))
	default:
		err = e.countRequest(server.Disconnect(ctx, login, s))
	}
	cmd := port25.RecordCoA{Login: login, On: rec.Filter.On, Since: rec.Filter.Since, CoA: port25.CoAResult{NAS: s.NAS, Session: s.ID, Started: s.Started}}
	// Some makes say "no such session" of one that is named otherwise than they want: it has what it had.
	if err != nil {
		cmd.CoA.Failure = err.Error()
		e.deps.Log.Warn("cannot change session filter; will retry", "account", login, "nas", s.NAS, "session", s.ID, "error", err)
	}
	_, err = e.deps.Propose(ctx, cmd)
	return err
}

func (e *Enforcer) countRequest(err error) error {
	outcome := "done"
	if errors.Is(err, coa.ErrNoSession) {
		outcome = "gone"
	} else if err != nil {
		outcome = "failed"
	}
	e.requests.WithLabelValues(outcome).Inc()
	return err
}

// Disconnect has an access server end a session, which is over here, too, from then on. was false: the access server
// says that it has no such session. Some say so of one that goes on, and a Stop is for good: so it is left as it is.
func (e *Enforcer) Disconnect(ctx context.Context, login mail.Login, s *directory.Session, reason, by string) (found bool, err error) {
	server, err := e.nasFor(s)
	if err != nil {
		return false, err
	}
	if _, err := e.deps.Propose(ctx, port25.AuditDisconnect{Login: login, NAS: s.NAS, Session: s.ID, Reason: reason, By: by}); err != nil {
		return false, err
	}
	err = e.countRequest(server.Disconnect(ctx, login, s))
	if errors.Is(err, coa.ErrNoSession) {
		return false, nil
	}
	if err != nil {
		return false, mail.Fail(mail.Conflict, fmt.Sprintf("cannot disconnect session %s on %s: %v", s.ID, s.NAS, err))
	}
	_, err = e.deps.RecordLoginEvent(ctx, directory.Event{Kind: directory.EventStop, Login: login, NAS: s.NAS, Session: s.ID, Source: "http"})
	return true, err
}
