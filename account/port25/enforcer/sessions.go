package enforcer

import (
	"context"
	"errors"
	"net/netip"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/account/port25/coa"
	"bsmtpd/mail"
)

// FilterName returns the RADIUS Filter-Id for blocked lines.
func (e *Enforcer) FilterName() string { return e.cfg.Load().Radius.Filter }

// nasFor returns the configured access server of a session. Requests are never sent to an address taken from
// accounting data.
func (e *Enforcer) nasFor(s *directory.Session) (coa.Server, error) {
	for _, nas := range e.cfg.Load().Radius.Servers {
		if nas.Name == s.NAS {
			address, err := netip.ParseAddrPort(nas.Address)
			return coa.Server{Net: e.deps.Host.Net, Address: address, Secret: nas.Secret}, err
		}
	}
	return coa.Server{}, mail.Failf(mail.Conflict, "NAS %q is not configured; add it to port25.radius.servers", s.NAS)
}

// closeOverdueLine closes the account's line if the configuration asks for that and a case qualifies.
func (e *Enforcer) closeOverdueLine(ctx context.Context, rec *port25.Record, now mail.Time) error {
	if !e.cfg.Load().CloseOverdue {
		return nil
	}
	for _, c := range rec.Cases {
		if due, err := e.deps.Reader.IsClosureDue(rec, &c, now); err != nil {
			return err
		} else if !due {
			continue
		}
		_, err := e.deps.Propose(ctx, port25.CloseOverdueLine{Login: rec.Login, Case: c.Number})
		if err == nil {
			e.deps.Log.Warn("line closed because its abuse case is overdue", "account", rec.Login, "case", c.Number)
		}
		return ignoreNotFound(err)
	}
	return nil
}

// syncFilters starts the CoA and Disconnect requests that bring an account's sessions to the desired state.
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

// sendCoA sends the request for one session and records the result. It rereads the record, because a previous job
// may have finished since the scan read it.
func (e *Enforcer) sendCoA(ctx context.Context, login mail.Login, s *directory.Session) error {
	rec, err := e.deps.Reader.Record(login)
	if err != nil || !rec.Filter.NeedsCoA(s, e.deps.Now()) {
		return err
	}
	c := &e.cfg.Load().Radius
	server, err := e.nasFor(s)
	switch {
	case err != nil:
	case rec.Filter.Disconnect:
		err = e.countRequest(server.Disconnect(ctx, login, s))
	case rec.Filter.On:
		err = e.countRequest(server.SetFilter(ctx, login, s, c.Filter))
	case c.UnblockFilter != "":
		err = e.countRequest(server.SetFilter(ctx, login, s, c.UnblockFilter))
	default:
		err = e.countRequest(server.Disconnect(ctx, login, s))
	}
	cmd := port25.RecordCoA{Login: login, On: rec.Filter.On, Since: rec.Filter.Since, CoA: port25.CoAResult{NAS: s.NAS, Session: s.ID, Started: s.Started}}
	// ErrNoSession counts as a failure too. Some NAS models return it for a live session if they expect other
	// identifying attributes, and the filter is then unchanged.
	if err != nil {
		cmd.CoA.Failure = err.Error()
		e.deps.Log.Warn("cannot filter or disconnect session; will retry", "account", login, "nas", s.NAS, "session", s.ID, "error", err)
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

// Disconnect sends a Disconnect-Request for a session and records the session as ended. found is false if the
// access server reports no such session. The session is then left online, because some servers report that for a
// live session and a Stop cannot be undone.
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
		return false, mail.Failf(mail.Conflict, "cannot disconnect session %s on %s: %v", s.ID, s.NAS, err)
	}
	_, err = e.deps.RecordLoginEvent(ctx, directory.Event{Kind: directory.EventStop, Login: login, NAS: s.NAS, Session: s.ID, Source: "http"})
	return true, err
}
