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
func (g *Guard) FilterName() string { return g.set.Load().Radius.Filter }

// serverOf is the configured access server of a session. Nothing is sent to where accounting says that one is.
func (g *Guard) serverOf(s *directory.Session) (coa.Server, error) {
	for _, one := range g.set.Load().Radius.Servers {
		if one.Name == s.NAS {
			address, err := netip.ParseAddrPort(one.Address)
			return coa.Server{Net: g.d.Host.Net, Address: address, Secret: one.Secret}, err
		}
	}
	return coa.Server{}, mail.Fail(mail.Conflict, fmt.Sprintf("NAS %q is not configured; add it to access.radius.servers", s.NAS))
}

// filter sees to it that the sessions of a line have what they should.
func (g *Guard) filter(ctx context.Context, d *port25.Dossier, now mail.Time, found *findings) error {
	if d.Filter.Since == 0 {
		return nil
	}
	all, err := g.d.Sessions(d.Login)
	for i := range all {
		s := &all[i]
		if p := d.Filter.Of(s); p != nil && p.Failed != "" && s.Live() {
			found.unfiltered++
		}
		if d.Filter.Lacks(s, now) {
			g.aside(ctx, job{login: d.Login}, func() error { return g.push(ctx, d.Login, s) })
		}
	}
	return err
}

// push tells the access server of one session. It reads anew: the job before may have ended since the turn began.
func (g *Guard) push(ctx context.Context, login mail.Login, s *directory.Session) error {
	d, err := g.d.Rows.Dossier(login)
	if err != nil || !d.Filter.Lacks(s, g.d.Now()) {
		return err
	}
	c := &g.set.Load().Radius
	server, err := g.serverOf(s)
	switch {
	case err != nil:
	case d.Filter.On:
		err = g.counts(server.Filter(ctx, login, s, c.Filter))
	case c.Open != "":
		err = g.counts(server.Filter(ctx, login, s, c.Open))
	default:
		err = g.counts(server.Disconnect(ctx, login, s))
	}
	done := port25.Pushed{Login: login, On: d.Filter.On, Since: d.Filter.Since, Push: port25.Push{NAS: s.NAS, Session: s.ID, Started: s.Started}}
	// Some makes say "no such session" of one that is named otherwise than they want: it has what it had.
	if err != nil {
		done.Push.Failed = err.Error()
		g.d.Log.Warn("cannot change session filter; will retry", "account", login, "nas", s.NAS, "session", s.ID, "error", err)
	}
	_, err = g.d.Do(ctx, done)
	return err
}

func (g *Guard) counts(err error) error {
	outcome := "done"
	if errors.Is(err, coa.ErrNoSession) {
		outcome = "gone"
	} else if err != nil {
		outcome = "failed"
	}
	g.requests.WithLabelValues(outcome).Inc()
	return err
}

// Disconnect has an access server end a session, which is over here, too, from then on. was false: the access server
// says that it has no such session. Some say so of one that goes on, and a Stop is for good: so it is left as it is.
func (g *Guard) Disconnect(ctx context.Context, login mail.Login, s *directory.Session, reason, by string) (was bool, err error) {
	server, err := g.serverOf(s)
	if err != nil {
		return false, err
	}
	if _, err := g.d.Do(ctx, port25.Disconnect{Login: login, NAS: s.NAS, Session: s.ID, Reason: reason, By: by}); err != nil {
		return false, err
	}
	err = g.counts(server.Disconnect(ctx, login, s))
	if errors.Is(err, coa.ErrNoSession) {
		return false, nil
	}
	if err != nil {
		return false, mail.Fail(mail.Conflict, fmt.Sprintf("cannot disconnect session %s on %s: %v", s.ID, s.NAS, err))
	}
	_, err = g.d.Login(ctx, directory.Event{Kind: directory.EventStop, Login: login, NAS: s.NAS, Session: s.ID, Source: "http"})
	return true, err
}
