package lineaccess

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"net/netip"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// LoginHandler records login events and lists the customers that are online.
type LoginHandler struct {
	Node           Node
	Log            *slog.Logger
	DuplicateCount *prometheus.CounterVec
	EventCount     *prometheus.CounterVec

	Streams    *endpoint.Streamer
	Summarizer *queues.Summarizer
}

// Register adds the handler's endpoints to the API.
func (h *LoginHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "logins")
	g.WithFreshness(endpoint.AllowStale).ForAccount(endpoint.ByCaller).WithScope(endpoint.ScopeLogin).Handle("POST", "/logins", "send-login",
		"Report that a customer went online or offline", h.sendLogin)
	g.ForAccount(endpoint.ByCaller).WithReadScope().Handle("GET", "/logins", "list-logins",
		"List customers who are or were online, as JSON lines of Presence", h.listLogins)
	g.ForAccount(endpoint.ByLogin).WithReadScope().Handle("GET", "/logins/{login}", "get-login", "Get the online sessions of a login", h.getLogin)
}

var eventKinds = map[string]directory.EventKind{"": directory.EventStart, "start": directory.EventStart, "stop": directory.EventStop, "interim": directory.EventInterim}

var duplicateLoginNames = map[directory.DuplicateLogin]string{directory.DuplicateLoginSession: "session", directory.DuplicateLoginAddress: "address"}

// sendLogin records a login event. An invalid event gets 422, so that bugs in clients are noticed. FreeRADIUS
// instead gets a successful "unknown login" result: the cause there is usually a mistyped username, and FreeRADIUS
// would retry a failed event forever and block all later ones.
func (h *LoginHandler) sendLogin(ctx context.Context, in *struct {
	FreeRADIUS string `header:"X-FreeRADIUS-Section" doc:"set by FreeRADIUS; if present, an invalid login is reported as unknown instead of failing with 422"`
	Body       wire.LoginEvent
}) (*endpoint.Response[wire.LoginResult], error) {
	source := "http"
	if endpoint.CallerOf(ctx).ViaSocket {
		source = "cli"
	}
	ev, err := h.eventFromWire(endpoint.CallerOf(ctx), &in.Body, source)
	if c := endpoint.CallerOf(ctx); err == nil && !c.CanSee(ev.Login) {
		return nil, c.NotFoundError()
	}
	var out *endpoint.Response[wire.LoginResult]
	if err == nil {
		out, err = h.recordLogin(ctx, ev, &in.Body)
	}
	if mail.KindOf(err) != mail.Invalid {
		return out, err
	}
	h.EventCount.WithLabelValues(source, "refused").Inc()
	h.Log.Warn("login", "event", cmp.Or(in.Body.Event, "start"), "outcome", "refused", "name", in.Body.Login, "source", source,
		"from", endpoint.CallerOf(ctx).Name, "nas", in.Body.NAS, "why", err)
	if in.FreeRADIUS != "" {
		if ev.Login == "" && len(in.Body.Login) <= directory.MaxRADIUSNameBytes {
			h.Node.Login(ctx, ev) // only adds the name to the unmatched logins
		}
		return endpoint.Respond(wire.LoginResult{Login: in.Body.Login, Unknown: true}), nil
	}
	return nil, err
}

// eventFromWire parses and validates a login event. Only callers that are not restricted to an account may use a
// RADIUS name.
func (h *LoginHandler) eventFromWire(c endpoint.Caller, w *wire.LoginEvent, source string) (directory.Event, error) {
	ev := directory.Event{Kind: eventKinds[w.Event], NAS: w.NAS, Session: w.Session, Source: source}
	ev.Details = directory.EventDetails{Line: w.Line, SelfReported: c.Account != "" || c.Partner != ""}
	name := strings.TrimSpace(string(w.Login))
	var err error
	if !ev.Details.SelfReported {
		ev.UserName = directory.UserName{Full: cmp.Or(strings.TrimSpace(w.UserName), name), Bare: name}
		ev.Login, err = h.Node.Directory().MatchUser(ev.UserName)
	}
	if err == nil && ev.Login == "" {
		ev.Login, err = endpoint.ParseLogin(name)
	}
	if err != nil {
		return ev, err
	}
	if w.Address != "" {
		if ev.Address, err = netip.ParseAddr(w.Address); err != nil {
			return ev, mail.InvalidField("address", "%q is not an IP address", w.Address)
		}
		ev.Address = ev.Address.Unmap()
	}
	return ev, nil
}

func (h *LoginHandler) recordLogin(ctx context.Context, ev directory.Event, w *wire.LoginEvent) (*endpoint.Response[wire.LoginResult], error) {
	login := ev.Login
	requestedAt := h.Node.Now()
	result, err := h.Node.Login(ctx, ev)
	if err != nil {
		if mail.KindOf(err) != mail.Invalid {
			h.EventCount.WithLabelValues(ev.Source, "failed").Inc()
		}
		return nil, err
	}
	h.EventCount.WithLabelValues(ev.Source, result.Outcome()).Inc()
	level, duplicate := slog.LevelInfo, duplicateLoginNames[result.DuplicateLogin]
	if duplicate != "" {
		level = slog.LevelWarn
		h.DuplicateCount.WithLabelValues(duplicate).Inc()
	}
	h.Log.Log(ctx, level, "login", "event", cmp.Or(w.Event, "start"), "outcome", result.Outcome(), "login", login, "source", ev.Source,
		"from", endpoint.CallerOf(ctx).Name, "address", w.Address, "queued", result.Queued, "double", duplicate)
	// An unknown login is not an error. A NAS that received an error would retry the event forever and block later
	// events.
	out := wire.LoginResult{Login: login, Unknown: result.Unknown, Online: result.Online, Duplicate: result.Duplicate,
		Triggered: result.TriggersPush && !result.Debounced && result.Queued > 0, Debounced: result.Debounced, Double: duplicate, Queued: result.Queued}
	if !result.TriggersPush && !result.Unknown { // the command did not read the queue, so Queued is not set
		if q, _, err := h.Node.Spool().Queue(spool.AccountQueue(login)); err == nil {
			out.Queued = q.Messages
		}
	}
	if out.Triggered {
		if out.Busy, out.Held, err = h.Summarizer.PushStatus(spool.AccountQueue(login), requestedAt); err != nil {
			// not returned: the event was recorded and must not be retried
			h.Log.Error("cannot read the delivery status after a login event", "login", login, "error", err)
		}
		out.Triggered = !out.Held
	}
	return endpoint.Respond(out), nil
}

// PresenceToWire converts an account's online status and sessions to their API form.
func PresenceToWire(p *directory.Presence) wire.Presence {
	_, timedOut := p.TimedOutSession()
	out := wire.Presence{Login: p.Login, Missed: timedOut, Online: p.Online, Since: p.Since.Std(), Last: p.LastEvent.Std(), Sessions: []wire.Session{},
		Doubles: p.DuplicateLogins, Double: p.LastDuplicateDetail, DoubleAt: p.LastDuplicate.Std()}
	for _, session := range p.Sessions {
		w := wire.Session{NAS: session.NAS, Session: session.ID, Since: session.Started.Std(), Last: session.LastSeen.Std(), Stopped: session.Stopped.Std(), Online: session.IsOnline(), Missed: session.TimedOut}
		if session.Address.IsValid() {
			w.Address = session.Address.String()
		}
		out.Sessions = append(out.Sessions, w)
	}
	return out
}

func (h *LoginHandler) listLogins(ctx context.Context, in *struct {
	endpoint.Page
	Online    bool `query:"online" doc:"only customers who are online"`
	Duplicate bool `query:"double" doc:"only customers with a duplicate login"`
}) (*huma.StreamResponse, error) {
	seq := func(errp *error) iter.Seq[directory.Presence] {
		return func(yield func(directory.Presence) bool) {
			for p := range h.visiblePresences(endpoint.CallerOf(ctx), mail.Login(in.After), errp) {
				if in.Online && !p.Online || in.Duplicate && p.DuplicateLogins == 0 {
					continue
				}
				if !yield(p) {
					return
				}
			}
		}
	}
	return endpoint.List(h.Streams, seq, in.Limit, func(p directory.Presence) any { return PresenceToWire(&p) }), nil
}

// visiblePresences yields the online status of the accounts that the caller may see, starting after the given
// login.
func (h *LoginHandler) visiblePresences(c endpoint.Caller, after mail.Login, errp *error) iter.Seq[directory.Presence] {
	dir := h.Node.Directory()
	now, lifetime := endpoint.SessionClock(h.Node)
	if c.Account == "" {
		return endpoint.Paginate(endpoint.PageSize, func(last *directory.Presence, err *error) iter.Seq[directory.Presence] {
			if last == nil {
				return dir.Presences(after, now, lifetime, err)
			}
			return dir.Presences(last.Login, now, lifetime, err)
		}, errp)
	}
	var own []directory.Presence
	p, err := dir.Presence(c.Account, now, lifetime)
	if *errp = err; err == nil && p.LastEvent != 0 && p.Login > after {
		own = append(own, p)
	}
	return slices.Values(own)
}

func (h *LoginHandler) getLogin(_ context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.Presence], error) {
	now, lifetime := endpoint.SessionClock(h.Node)
	p, err := h.Node.Directory().Presence(in.Login, now, lifetime)
	if err == nil && p.LastEvent == 0 {
		err = mail.Failf(mail.NotFound, "no login events recorded for %s", in.Login)
	}
	if err != nil {
		return nil, err
	}
	return endpoint.Respond(PresenceToWire(&p)), nil
}
