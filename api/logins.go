package api

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func (s *Server) registerLogins(a huma.API) {
	const tag = "logins"
	register(a, forAccount(ofCaller, needs(anyRows, call("POST", "/logins", tag, "send-login", "Report that a customer went online or offline", ScopeLogin))), s.sendLogin)
	register(a, forAccount(ofCaller, call("GET", "/logins", tag, "list-logins", "List customers who are or were online, as JSON lines of Presence", ScopeRead)), s.listLogins)
	register(a, forAccount(ofLogin, call("GET", "/logins/{login}", tag, "get-login", "Get the online sessions of a login", ScopeRead)), s.getLogin)
}

var eventKinds = map[string]directory.EventKind{"": directory.EventStart, "start": directory.EventStart, "stop": directory.EventStop, "interim": directory.EventInterim}

var doubleNames = map[directory.Double]string{directory.DoubleSession: "session", directory.DoubleAddress: "address"}

// sendLogin answers an event that can never be recorded with 422, so that programs find
// their mistakes. FreeRADIUS made none when somebody typed a wrong name: it would send the
// event again for ever, with all others behind it.
func (s *Server) sendLogin(ctx context.Context, in *struct {
	FreeRADIUS string `header:"X-FreeRADIUS-Section" doc:"set by FreeRADIUS; if present, an invalid login is reported as unknown instead of failing with 422"`
	Body       wire.LoginEvent
}) (*body[wire.LoginResult], error) {
	source := "http"
	if callerOf(ctx).Socket {
		source = "cli"
	}
	ev, err := eventIn(&in.Body, source)
	if c := callerOf(ctx); err == nil && !c.sees(ev.Login) {
		return nil, c.notHis()
	}
	var out *body[wire.LoginResult]
	if err == nil {
		out, err = s.tellLogin(ctx, ev, &in.Body)
	}
	if mail.KindOf(err) != mail.Invalid {
		return out, err
	}
	s.metrics.logins.WithLabelValues(source, "refused").Inc()
	s.log.Warn("login", "event", cmp.Or(in.Body.Event, "start"), "outcome", "refused", "name", in.Body.Login, "source", source,
		"from", callerOf(ctx).Name, "nas", in.Body.NAS, "why", err)
	if in.FreeRADIUS != "" {
		return &body[wire.LoginResult]{wire.LoginResult{Login: in.Body.Login, Unknown: true}}, nil
	}
	return nil, err
}

// eventIn reads and checks an event; the error is mail.Invalid.
func eventIn(w *wire.LoginEvent, source string) (directory.Event, error) {
	ev := directory.Event{Kind: eventKinds[w.Event], NAS: w.NAS, Session: w.Session, Source: source}
	var err error
	if ev.Login, err = loginOf(strings.TrimSpace(string(w.Login))); err != nil {
		return ev, err
	}
	if w.Address != "" {
		if ev.Address, err = netip.ParseAddr(w.Address); err != nil {
			return ev, mail.Fail(mail.Invalid, fmt.Sprintf("address: %q is not an IP address", w.Address))
		}
		ev.Address = ev.Address.Unmap()
	}
	return ev, nil
}

func (s *Server) tellLogin(ctx context.Context, ev directory.Event, w *wire.LoginEvent) (*body[wire.LoginResult], error) {
	login := ev.Login
	asked := s.deps.Node.Now()
	seen, err := s.deps.Node.Login(ctx, ev)
	if err != nil {
		if mail.KindOf(err) != mail.Invalid {
			s.metrics.logins.WithLabelValues(ev.Source, "failed").Inc()
		}
		return nil, err
	}
	s.metrics.logins.WithLabelValues(ev.Source, seen.Outcome()).Inc()
	level, double := slog.LevelInfo, doubleNames[seen.Double]
	if double != "" {
		level = slog.LevelWarn
		s.metrics.doubles.WithLabelValues(double).Inc()
	}
	s.log.Log(ctx, level, "login", "event", cmp.Or(w.Event, "start"), "outcome", seen.Outcome(), "login", login, "source", ev.Source,
		"from", callerOf(ctx).Name, "address", w.Address, "queued", seen.Queued, "double", double)
	// An unknown login is no error of the caller: an access server that got one
	// would send the event again for ever, and later events would wait behind it.
	out := wire.LoginResult{Login: login, Unknown: seen.Unknown, Online: seen.Online, Duplicate: seen.Duplicate,
		Triggered: seen.Triggers && !seen.Debounced && seen.Queued > 0, Debounced: seen.Debounced, Double: double, Queued: seen.Queued}
	if !seen.Triggers && !seen.Unknown { // such an event does not come to the queue
		if q, _, err := s.deps.Node.Spool().Queue(spool.AccountQueue(login)); err == nil {
			out.Queued = q.Messages
		}
	}
	if out.Triggered {
		if out.Busy, out.Held, err = s.pushing(spool.AccountQueue(login), asked); err != nil {
			s.log.Error("cannot read the delivery status after a login event", "login", login, "error", err) // the event was recorded, and must not come again
		}
		out.Triggered = !out.Held
	}
	return &body[wire.LoginResult]{out}, nil
}

func presenceOut(p *directory.Presence) wire.Presence {
	_, missed := p.Missed()
	out := wire.Presence{Login: p.Login, Missed: missed, Online: p.Online, Since: p.Since.Std(), Last: p.LastEvent.Std(), Sessions: []wire.Session{},
		Doubles: p.Doubles, Double: p.LastDoubleWhat, DoubleAt: p.LastDouble.Std()}
	for _, se := range p.Sessions {
		w := wire.Session{NAS: se.NAS, Session: se.ID, Since: se.Started.Std(), Last: se.Heard.Std(), Stopped: se.Stopped.Std(), Online: se.Live(), Missed: se.Missed}
		if se.Address.IsValid() {
			w.Address = se.Address.String()
		}
		out.Sessions = append(out.Sessions, w)
	}
	return out
}

// sessions is what directory.Reader needs to know which sessions are too old.
func (s *Server) sessions() (now mail.Time, life time.Duration) {
	_, limits := s.deps.Node.Settings()
	return mail.At(s.now()), limits.SessionLife
}

func (s *Server) listLogins(ctx context.Context, in *struct {
	Page
	Online bool `query:"online" doc:"only customers who are online"`
	Double bool `query:"double" doc:"only customers with a duplicate login"`
}) (*huma.StreamResponse, error) {
	seq := func(errp *error) iter.Seq[directory.Presence] {
		return func(yield func(directory.Presence) bool) {
			for p := range s.presencesFor(callerOf(ctx), mail.Login(in.After), errp) {
				if in.Online && !p.Online || in.Double && p.Doubles == 0 {
					continue
				}
				if !yield(p) {
					return
				}
			}
		}
	}
	return list(s, seq, in.Limit, func(p directory.Presence) any { return presenceOut(&p) }), nil
}

// presencesFor gives those after a login that a caller sees.
func (s *Server) presencesFor(c Caller, login mail.Login, errp *error) iter.Seq[directory.Presence] {
	dir := s.deps.Node.Directory()
	now, life := s.sessions()
	if c.Account == "" {
		return pages(pageRows, func(last *directory.Presence, err *error) iter.Seq[directory.Presence] {
			if last == nil {
				return dir.Presences(login, now, life, err)
			}
			return dir.Presences(last.Login, now, life, err)
		}, errp)
	}
	var his []directory.Presence
	p, err := dir.Presence(c.Account, now, life)
	if *errp = err; err == nil && p.LastEvent != 0 && p.Login > login {
		his = append(his, p)
	}
	return slices.Values(his)
}

func (s *Server) getLogin(_ context.Context, in *LoginPath) (*body[wire.Presence], error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	now, life := s.sessions()
	p, err := s.deps.Node.Directory().Presence(login, now, life)
	if err == nil && p.LastEvent == 0 {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("no login events recorded for %s", login))
	}
	if err != nil {
		return nil, err
	}
	return &body[wire.Presence]{presenceOut(&p)}, nil
}
