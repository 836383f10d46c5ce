package tracking

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/events"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/internal/limit"
	"bsmtpd/mail"
)

// EventService stores accounts' event feeds and delivers their webhooks.
type EventService interface {
	Reader() events.Reader
	// Ready returns an error if events are currently not being recorded.
	Ready() error
	Propose(context.Context, events.Command) (events.Result, error)
	// Await calls poll immediately and again whenever the account has new events, until poll returns true or ctx is
	// done.
	Await(ctx context.Context, login mail.Login, poll func() (found bool))
	// DeliverNow sends one event to a webhook immediately.
	DeliverNow(ctx context.Context, h *events.Hook, e *events.Event, by string) (events.Attempt, error)
}

// EventHandler serves event feeds and webhooks.
type EventHandler struct {
	Node           Node
	Events         EventService
	Host           host.Host
	ClusterID      string
	MaxConnections func() int
	WriteTimeout   func() time.Duration

	Streams *endpoint.Streamer

	waiters limit.Counter[mail.Login]
}

// Register adds the handler's endpoints to the API.
func (h *EventHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "events")
	byLogin := g.ForAccount(endpoint.ByLogin)
	byLogin.WithReadScope().Handle("GET", "/accounts/{login}/events", "list-events",
		"List an account's events in order, starting after a cursor", h.listEvents)
	byLogin.WithReadScope().Handle("GET", "/accounts/{login}/feed", "get-feed",
		"Get the status of an account's event feed", func(_ context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.Feed], error) {
			return h.getFeed(in.Login)
		})
	byLogin.Handle("PUT", "/accounts/{login}/feed", "set-feed", "Enable or disable an account's event feed", h.setFeed)
	g.WithReadScope().Handle("GET", "/feeds", "get-feeds",
		"Get the global event feed setting", func(context.Context, *struct{}) (*endpoint.Response[wire.Feed], error) { return h.getGlobalFeed() })
	g.Handle("PUT", "/feeds", "set-feeds", "Enable events for all accounts, or use the per-account settings", h.setGlobalFeed)
	g.Handle("PUT", "/feeds/pause", "pause-feeds", "Pause all events and webhooks, or resume them", h.pauseFeeds)
	h.registerWebhooks(g)
}

func (h *EventHandler) getGlobalFeed() (*endpoint.Response[wire.Feed], error) {
	global, used, err := h.Events.Reader().GlobalState()
	return endpoint.Respond(wire.Feed{On: global.Enabled, All: global.Enabled, Used: used, Paused: h.Events.Ready() != nil,
		Types: events.KindFilter(events.Kinds()).Strings()}), err
}

func (h *EventHandler) getFeed(login mail.Login) (*endpoint.Response[wire.Feed], error) {
	f, err := h.Events.Reader().Feed(login)
	if err != nil {
		return nil, err
	}
	out, err := h.getGlobalFeed()
	out.Body.Account, out.Body.On, out.Body.Kept = f.Login, f.Enabled || out.Body.All, int64(f.Len())
	out.Body.Used = false // it would reveal information about other accounts
	return out, err
}

func (h *EventHandler) setFeed(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.SetFeed
}) (*endpoint.Response[wire.Feed], error) {
	_, err := h.Events.Propose(ctx, events.SetEnabled{Login: in.Login, Enabled: in.Body.On, By: endpoint.CallerOf(ctx).Name})
	if err != nil {
		return nil, err
	}
	return h.getFeed(in.Login)
}

func (h *EventHandler) setGlobalFeed(ctx context.Context, in *struct{ Body wire.SetFeed }) (*endpoint.Response[wire.Feed], error) {
	if _, err := h.Events.Propose(ctx, events.SetEnabled{Enabled: in.Body.On, By: endpoint.CallerOf(ctx).Name}); err != nil {
		return nil, err
	}
	return h.getGlobalFeed()
}

func (h *EventHandler) pauseFeeds(ctx context.Context, in *struct{ Body wire.PauseFeeds }) (*endpoint.Response[wire.Feed], error) {
	if _, err := h.Events.Propose(ctx, events.Pause{On: in.Body.Paused, By: endpoint.CallerOf(ctx).Name}); err != nil {
		return nil, err
	}
	return h.getGlobalFeed()
}

// EventQuery holds the parameters for reading an event feed.
type EventQuery struct {
	endpoint.LoginPath
	After string `query:"after" doc:"cursor: the value of next in the previous response, an event ID, or now; defaults to the oldest retained event"`
	Last  int    `query:"last" minimum:"0" doc:"if after is not set, start this many events before the end"`
	Types string `query:"types" doc:"comma-separated event types; gap events are always included"`
	Limit int    `query:"limit" minimum:"1" maximum:"1000" default:"100" doc:"maximum number of events"`
	Wait  int    `query:"wait" minimum:"0" doc:"seconds to wait for an event (long polling); capped at 30"`
}

// Limits for long polling.
const (
	maxEventWait      = 30 * time.Second
	maxAccountWaiters = 8 // concurrent waiting requests per account
)

func (h *EventHandler) listEvents(ctx context.Context, in *EventQuery) (*endpoint.Response[wire.Events], error) {
	kinds, err := events.ParseKindFilter([]string{in.Types})
	if err != nil {
		return nil, err
	}
	f, err := h.Events.Reader().Feed(in.Login)
	if err != nil {
		return nil, err
	}
	pos, err := h.startPosition(f, in.After, in.Last)
	if err != nil {
		return nil, err
	}
	if in.Wait > 0 {
		release, err := h.acquireWaitSlot(f.Login)
		if err != nil {
			return nil, err
		}
		defer release()
	}
	stale, _ := ctx.Value(endpoint.StaleKey{}).(bool)
	ctx, cancel := context.WithTimeout(ctx, min(time.Duration(min(in.Wait, 3600))*time.Second, maxEventWait, h.WriteTimeout()/2))
	defer cancel()
	page := events.Page{Next: pos}
	h.Events.Await(ctx, f.Login, func() bool {
		page, err = h.readPage(f.Login, page.Next, kinds, in.Limit, stale)
		return err != nil || len(page.Events) > 0 || page.More
	})
	if err != nil {
		return nil, err
	}
	out := wire.Events{Events: make([]wire.Event, 0, len(page.Events)), Next: page.Next.Cursor(f.Login), More: page.More}
	view := NewView(h.Node.Directory(), h.Node.History(), endpoint.CallerOf(ctx))
	for i := range page.Events {
		if view.FilterEvent(&page.Events[i]) {
			out.Events = append(out.Events, h.eventToWire(endpoint.CallerOf(ctx), f.Login, &page.Events[i]))
		}
	}
	return endpoint.Respond(out), nil
}

// startPosition returns the feed position for the cursor after or, if that is empty, for reading the last events.
func (h *EventHandler) startPosition(f *events.Feed, after string, last int) (events.Position, error) {
	switch after = strings.TrimSpace(after); after {
	case wire.EventsNow:
		return f.Last, nil
	case "":
		return h.Events.Reader().TailPosition(f, last)
	}
	p, err := events.ParseCursor(f.Login, after)
	if err != nil {
		return p, mail.InvalidField("after", "%w", err)
	}
	return p, nil
}

// readPage returns the events after pos without waiting. At the end of a disabled feed it returns mail.Conflict,
// because the client would otherwise poll forever.
func (h *EventHandler) readPage(login mail.Login, pos events.Position, kinds events.KindFilter, limit int, stale bool) (events.Page, error) {
	reader := h.Events.Reader()
	f, err := reader.Feed(login)
	if err != nil || stale && !f.HasReached(pos) {
		return events.Page{Next: pos}, err
	}
	global, _, err := reader.GlobalState()
	if err != nil {
		return events.Page{}, err
	}
	p, err := reader.Read(f, pos, kinds, limit)
	if err == nil && !f.Enabled && !global.Enabled && p.Next == pos && !p.More {
		err = mail.Failf(mail.Conflict, `events are disabled for account %s; to enable them, run "bsmtpd events %[1]s --on" or PUT {"on":true} to its feed`, login)
	}
	return p, err
}

// acquireWaitSlot limits the number of long-polling requests. Each one occupies a connection, and some connections must
// remain for other requests.
func (h *EventHandler) acquireWaitSlot(login mail.Login) (release func(), err error) {
	maxTotal := max(h.MaxConnections()/2, 1)
	release = h.waiters.Acquire(login, func(total, own int) bool { return total < maxTotal && own < maxAccountWaiters })
	if release == nil {
		return nil, mail.Failf(mail.Limit, "too many requests are waiting for events on this node (the limit is %d per account "+
			"and half of api.max_connections in total); retry without wait", maxAccountWaiters)
	}
	return release, nil
}

// EventJSON returns the webhook payload for an event, which has the same format as in the feed.
func (h *EventHandler) EventJSON(login mail.Login, e *events.Event) []byte {
	b, _ := json.Marshal(h.eventToWire(endpoint.Caller{Account: login}, login, e)) // cannot fail: eventToWire produces only strings, numbers and encodable times
	return b
}

func (h *EventHandler) eventToWire(c endpoint.Caller, login mail.Login, e *events.Event) wire.Event {
	at := e.At - mail.Time(e.DelayMicros)
	if e.Position.Gap || at <= 0 { // a gap is dated when it is detected
		at = h.Node.Now()
	}
	d := wire.EventData{Message: e.MessageID, Sent: e.Outbound, Sender: string(e.From), Recipients: addressStrings(e.To), Size: e.Size, Client: e.Client, Verdict: e.Verdict,
		Score: float64(e.Score) / 100, Reply: e.Reply, By: e.By, Times: e.Count, Of: e.Object, Name: e.Name, State: e.State}
	d.Reason = visibleText(c, string(e.Kind), e.By, e.Reason)
	d.Since = e.Since.Std()
	d.Waiting = e.Waiting
	if e.MessageID != "" {
		d.Cluster = h.ClusterID
	}
	if e.Verdict != "" && e.From.IsNull() && e.Count == 0 {
		d.Sender = wire.NullSender
	}
	if until := e.Until.Std(); until.Year() <= 9999 {
		d.Until = until
	}
	return wire.Event{ID: e.Position.Cursor(login), Type: string(e.Kind), Timestamp: at.Std(), Account: login, Data: d}
}
