package mirrors

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Handler serves mirrors.
type Handler struct {
	Node   Node
	Relay  Relay
	Mirror Mirror

	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *Handler) Register(a huma.API) {
	const tag, path = "mirrors", "/domains/{domain}/mirror"
	his := func(op huma.Operation) huma.Operation {
		return endpoint.NotForPartners(endpoint.ForAccount(endpoint.OfDomain, op))
	}
	endpoint.Register(a, endpoint.ForAccount(endpoint.OfCaller, endpoint.Operation("GET", "/mirrors", tag, "list-mirrors", "List domains with a mirror (encrypted copies of their mail), as JSON lines of Mirror", endpoint.ScopeRead)), h.listMirrors)
	endpoint.Register(a, endpoint.ForAccount(endpoint.OfDomain, endpoint.Operation("GET", path, tag, "get-mirror", "Get a domain's mirror and the available options", endpoint.ScopeRead)), h.getMirror)
	endpoint.Register(a, his(endpoint.Operation("PUT", path, tag, "set-mirror", "Enable a domain's mirror, or change its retention period or password", endpoint.ScopeAdmin)), h.setMirror)
	endpoint.Register(a, his(endpoint.Operation("DELETE", path, tag, "remove-mirror", "Disable a domain's mirror and destroy its copies", endpoint.ScopeAdmin)), h.removeMirror)
	endpoint.Register(a, his(endpoint.Operation("POST", path+"/send", tag, "send-mirror", "Redeliver mirrored mail from a time range in the background; get-mirror reports the progress", endpoint.ScopeAdmin)), h.sendMirror)
}

// Mirror keeps encrypted copies of mail; mirror.Service tells how.
type Mirror interface {
	Catalog() catalog.Reader
	Terms() (longest time.Duration, day relay.Money, room int64)
	GeneratePassword() string
	HasSecret(catalog.KeyID) bool
	Nodes() []string

	Configure(ctx context.Context, c catalog.Configure, password string) error
	PreviewResend(context.Context, *catalog.Mirror, catalog.ResendRequest) (catalog.DecisionCounts, error)
	Resend(ctx context.Context, m *catalog.Mirror, ask catalog.ResendRequest, password, by string) (catalog.DecisionCounts, error)
}

func (h *Handler) listMirrors(ctx context.Context, in *struct {
	Account string `query:"account" doc:"filter by account"`
}) (*huma.StreamResponse, error) {
	c := endpoint.CallerOf(ctx)
	of := c.Account
	if in.Account != "" {
		var err error
		if of, err = endpoint.LoginOf(in.Account); err != nil {
			return nil, err
		}
		if !c.Sees(of) {
			return nil, c.NotHis()
		}
	}
	return h.Streams.Stream(func(emit func(any) error) error {
		var err error
		from := func(after *catalog.Mirror, errp *error) iter.Seq[catalog.Mirror] {
			return h.Mirror.Catalog().Mirrors(of, after, errp)
		}
		for m := range endpoint.Pages(endpoint.PageRows, from, &err) {
			out, err := h.mirrorOut(m.Login, m.Domain, &m)
			if err == nil {
				err = emit(out)
			}
			if err != nil {
				return err
			}
		}
		return err
	}), nil
}

// mirrorOut tells of a domain; m nil: it has none.
func (h *Handler) mirrorOut(login mail.Login, domain mail.Domain, m *catalog.Mirror) (out wire.Mirror, err error) {
	rows := h.Mirror.Catalog()
	out = wire.Mirror{Domain: domain, Account: login, State: wire.MirrorOff}
	for d := range rows.RevokedKeys(login, &err) {
		if d.Domain == domain {
			out.Unconfirmed = append(out.Unconfirmed, d.UnconfirmedNodes(h.Mirror.Nodes())...)
		}
	}
	slices.Sort(out.Unconfirmed)
	if out.Unconfirmed = slices.Compact(out.Unconfirmed); err != nil || m == nil {
		return out, err
	}
	if out.State = wire.MirrorOn; !h.Mirror.HasSecret(m.Key.ID) {
		out.State = wire.MirrorNoKey
	}
	_, day, _ := h.Mirror.Terms()
	out.KeepHours, out.PriceCents, out.Since = int64(m.Retention/time.Hour), int64(catalog.Price(m.Retention, day)), m.Since.Std()
	for c := range rows.Copies(m.Ref(), new(error)) { // sending tells of one that is damaged
		out.Oldest = c.At.Std()
		break
	}
	state, err := rows.State(m.Ref())
	out.Copies, out.Bytes, out.Missed, out.LastMissed = state.Copies, state.Bytes, state.Missed, state.LastMissed.Std()
	out.LockedUntil = state.LockedUntil(h.Node.Now()).Std()
	if j := state.Resend; j != nil {
		out.Sending = &wire.MirrorSending{State: cmp.Or(string(j.OutcomeAt(h.Node.Now())), wire.SendingRuns), Began: j.Started.Std(), Since: j.Since.Std(), Until: j.Until.Std(),
			Total: j.Total, Done: j.Done, TooLarge: j.TooLarge, Unreadable: j.Unreadable}
	}
	return out, err
}

func (h *Handler) getMirror(_ context.Context, in *endpoint.DomainPath) (*endpoint.Response[wire.Mirror], error) {
	d, err := endpoint.DomainOf(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	m, err := h.Mirror.Catalog().Mirror(d.Login, d.Name)
	if err != nil {
		return nil, err
	}
	out, err := h.mirrorOut(d.Login, d.Name, m)
	longest, price, room := h.Mirror.Terms()
	out.Offer = &wire.MirrorOffer{Currency: h.Relay.Prices().Currency, Room: room, Password: h.Mirror.GeneratePassword()}
	const day = 24 * time.Hour
	usual := []time.Duration{catalog.FreeRetention, 8 * time.Hour, day, 3 * day, 7 * day, 14 * day, 30 * day, 90 * day}
	usual = append(slices.DeleteFunc(usual, func(d time.Duration) bool { return d > longest }), longest.Truncate(time.Hour))
	if m != nil {
		usual = append(usual, m.Retention)
	}
	slices.Sort(usual)
	for _, keep := range slices.Compact(usual) {
		out.Offer.Choices = append(out.Offer.Choices, wire.MirrorChoice{KeepHours: int64(keep / time.Hour), PriceCents: int64(catalog.Price(keep, price))})
	}
	return &endpoint.Response[wire.Mirror]{Body: out}, err
}

func (h *Handler) setMirror(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.SetMirror
}) (*endpoint.Response[wire.Mirror], error) {
	c := catalog.Configure{Destroy: in.Body.Destroy}
	if keep := strings.ToLower(strings.TrimSpace(in.Body.Keep)); keep != "" {
		var err error
		if c.Retention, err = mail.ParseDuration(keep); err != nil || c.Retention == 0 {
			return nil, mail.Fail(mail.Invalid, fmt.Sprintf("keep: invalid retention period %q; use a value such as 2h or 3d", keep))
		}
	}
	return h.changeMirror(ctx, &in.DomainPath, c, in.Body.Password)
}

func (h *Handler) removeMirror(ctx context.Context, in *struct {
	endpoint.DomainPath
	Destroy bool `query:"destroy" doc:"required to remove a mirror that contains copies"`
}) (*endpoint.Response[wire.Mirror], error) {
	return h.changeMirror(ctx, &in.DomainPath, catalog.Configure{Disable: true, Destroy: in.Destroy}, "")
}

func (h *Handler) changeMirror(ctx context.Context, of *endpoint.DomainPath, c catalog.Configure, password string) (*endpoint.Response[wire.Mirror], error) {
	d, err := endpoint.DomainOf(h.Node.Directory(), of.Domain)
	if err != nil {
		return nil, err
	}
	if password != "" {
		if err := endpoint.CallerOf(ctx).NeedRecent(); err != nil {
			return nil, err
		}
	}
	if c.Destroy { // nothing brings them back
		if err := endpoint.CallerOf(ctx).IsRecent(); err != nil {
			return nil, err
		}
	}
	c.Login, c.Domain, c.By = d.Login, d.Name, endpoint.CallerOf(ctx).Name
	if err := h.Mirror.Configure(ctx, c, password); err != nil {
		return nil, err
	}
	return h.getMirror(ctx, of)
}

func (h *Handler) sendMirror(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.SendMirror
}) (*endpoint.Response[wire.MirrorCount], error) {
	d, err := endpoint.DomainOf(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	m, err := h.Mirror.Catalog().Mirror(d.Login, d.Name)
	if err != nil {
		return nil, err
	}
	ask := catalog.ResendRequest{Since: mail.At(in.Body.Since), Until: h.Node.Now(), Force: in.Body.Again}
	if !in.Body.Until.IsZero() {
		ask.Until = min(ask.Until, mail.At(in.Body.Until))
	}
	var t catalog.DecisionCounts
	switch {
	case m == nil:
		err = catalog.NoMirrorError(d.Name)
	case ask.Since > ask.Until:
		err = mail.Fail(mail.Invalid, "since: the start time is after the end time or in the future")
	case in.Body.DryRun:
		t, err = h.Mirror.PreviewResend(ctx, m, ask)
	case strings.TrimSpace(in.Body.Password) == "":
		err = mail.Fail(mail.Invalid, "password: the mirror password is required to decrypt the copies")
	default:
		t, err = h.Mirror.Resend(ctx, m, ask, in.Body.Password, endpoint.CallerOf(ctx).Name)
	}
	return &endpoint.Response[wire.MirrorCount]{Body: wire.MirrorCount{Send: t[catalog.Resend], Waiting: t[catalog.SkipStillQueued], SentBefore: t[catalog.SkipAlreadyResent], Removed: t[catalog.SkipRemoved]}}, err
}

// AddMirrors puts on the bill of a month what mirrors have done in it.
func AddMirrors(u *wire.Usage, used []catalog.Usage, day relay.Money) {
	for _, one := range used {
		if string(one.Month) != u.Month {
			continue
		}
		at := slices.IndexFunc(u.Domains, func(d wire.DomainUsage) bool { return d.Domain == one.Domain })
		if at < 0 { // all that it got was released from the quarantine
			at, u.Domains = len(u.Domains), append(u.Domains, wire.DomainUsage{Domain: one.Domain})
		}
		price := int64(catalog.Price(one.MaxRetention, day))
		u.Domains[at].Mirror = &wire.MirrorUsage{Copies: one.Copies, Bytes: one.Bytes, KeepHours: int64(one.MaxRetention / time.Hour), PriceCents: price}
		u.PriceCents += price
	}
}
