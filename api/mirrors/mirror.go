package mirrors

import (
	"cmp"
	"context"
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
	Mirror Service

	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *Handler) Register(a huma.API) {
	const path = "/domains/{domain}/mirror"
	g := endpoint.NewGroup(a, "mirrors")
	customerOnly := g.ForAccount(endpoint.ByDomain).NotForPartners()
	g.ForAccount(endpoint.ByCaller).WithReadScope().Handle("GET", "/mirrors", "list-mirrors",
		"List domains with a mirror (encrypted copies of their mail), as JSON lines of Mirror", h.listMirrors)
	g.ForAccount(endpoint.ByDomain).WithReadScope().Handle("GET", path, "get-mirror", "Get a domain's mirror and the available options", h.getMirror)
	customerOnly.Handle("PUT", path, "set-mirror", "Enable a domain's mirror, or change its retention period or password", h.setMirror)
	customerOnly.Handle("DELETE", path, "remove-mirror", "Disable a domain's mirror and destroy its copies", h.removeMirror)
	customerOnly.Handle("POST", path+"/send", "send-mirror",
		"Redeliver mirrored mail from a time range in the background; get-mirror reports the progress", h.resend)
}

// Service stores encrypted copies of mail. See mirror.Service for the methods.
type Service interface {
	Catalog() catalog.Reader
	Terms() (maxRetention time.Duration, pricePerDay relay.Money, maxBytes int64)
	GeneratePassword() string
	HasSecret(catalog.KeyID) bool
	Nodes() []string

	Configure(ctx context.Context, c catalog.Configure, password string) error
	PreviewResend(context.Context, *catalog.Mirror, catalog.ResendRequest) (catalog.DecisionCounts, error)
	Resend(ctx context.Context, m *catalog.Mirror, req catalog.ResendRequest, password, by string) (catalog.DecisionCounts, error)
}

func (h *Handler) listMirrors(ctx context.Context, in *struct {
	Account string `query:"account" doc:"filter by account"`
}) (*huma.StreamResponse, error) {
	c := endpoint.CallerOf(ctx)
	login := c.Account
	if in.Account != "" {
		var err error
		if login, err = endpoint.ParseLogin(in.Account); err != nil {
			return nil, err
		}
		if !c.CanSee(login) {
			return nil, c.NotFoundError()
		}
	}
	return h.Streams.Stream(func(emit func(any) error) error {
		var err error
		fetch := func(after *catalog.Mirror, errp *error) iter.Seq[catalog.Mirror] {
			return h.Mirror.Catalog().Mirrors(login, after, errp)
		}
		for m := range endpoint.Paginate(endpoint.PageSize, fetch, &err) {
			out, err := h.mirrorToWire(m.Login, m.Domain, &m)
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

// mirrorToWire returns the mirror status of a domain. m is nil if the domain has no mirror.
func (h *Handler) mirrorToWire(login mail.Login, domain mail.Domain, m *catalog.Mirror) (out wire.Mirror, err error) {
	reader := h.Mirror.Catalog()
	out = wire.Mirror{Domain: domain, Account: login, State: wire.MirrorOff}
	for d := range reader.RevokedKeys(login, &err) {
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
	_, pricePerDay, _ := h.Mirror.Terms()
	out.KeepHours, out.PriceCents, out.Since = int64(m.Retention/time.Hour), int64(catalog.Price(m.Retention, pricePerDay)), m.Since.Std()
	for c := range reader.Copies(m.Ref(), new(error)) { // a resend reports corrupt copies
		out.Oldest = c.At.Std()
		break
	}
	state, err := reader.State(m.Ref())
	out.Copies, out.Bytes, out.Missed, out.LastMissed = state.Copies, state.Bytes, state.Missed, state.LastMissed.Std()
	out.LockedUntil = state.LockedUntil(h.Node.Now()).Std()
	if job := state.Resend; job != nil {
		out.Sending = &wire.MirrorRedelivery{State: cmp.Or(string(job.OutcomeAt(h.Node.Now())), wire.RedeliveryRunning), Began: job.Started.Std(), Since: job.Since.Std(), Until: job.Until.Std(),
			Total: job.Total, Done: job.Done, TooLarge: job.TooLarge, Unreadable: job.Unreadable}
	}
	return out, err
}

func (h *Handler) getMirror(_ context.Context, in *endpoint.DomainPath) (*endpoint.Response[wire.Mirror], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	m, err := h.Mirror.Catalog().Mirror(d.Login, d.Name)
	if err != nil {
		return nil, err
	}
	out, err := h.mirrorToWire(d.Login, d.Name, m)
	maxRetention, price, maxBytes := h.Mirror.Terms()
	out.Offer = &wire.MirrorOffer{Currency: h.Relay.Prices().Currency, Room: maxBytes, Password: h.Mirror.GeneratePassword()}
	const day = 24 * time.Hour
	choices := []time.Duration{catalog.FreeRetention, 8 * time.Hour, day, 3 * day, 7 * day, 14 * day, 30 * day, 90 * day}
	choices = append(slices.DeleteFunc(choices, func(d time.Duration) bool { return d > maxRetention }), maxRetention.Truncate(time.Hour))
	if m != nil {
		choices = append(choices, m.Retention)
	}
	slices.Sort(choices)
	for _, retention := range slices.Compact(choices) {
		out.Offer.Choices = append(out.Offer.Choices, wire.MirrorChoice{KeepHours: int64(retention / time.Hour), PriceCents: int64(catalog.Price(retention, price))})
	}
	return endpoint.Respond(out), err
}

func (h *Handler) setMirror(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.SetMirror
}) (*endpoint.Response[wire.Mirror], error) {
	c := catalog.Configure{Destroy: in.Body.Destroy}
	if retention := strings.ToLower(strings.TrimSpace(in.Body.Keep)); retention != "" {
		var err error
		if c.Retention, err = mail.ParseDuration(retention); err != nil || c.Retention == 0 {
			return nil, mail.InvalidField("keep", "invalid retention period %q; use a value such as 2h or 3d", retention)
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

func (h *Handler) changeMirror(ctx context.Context, path *endpoint.DomainPath, c catalog.Configure, password string) (*endpoint.Response[wire.Mirror], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), path.Domain)
	if err != nil {
		return nil, err
	}
	if password != "" {
		if err := endpoint.CallerOf(ctx).CheckRecentLogin(); err != nil {
			return nil, err
		}
	}
	if c.Destroy { // destroyed copies cannot be recovered
		if err := endpoint.CallerOf(ctx).CheckRecentCustomerLogin(); err != nil {
			return nil, err
		}
	}
	c.Login, c.Domain, c.By = d.Login, d.Name, endpoint.CallerOf(ctx).Name
	if err := h.Mirror.Configure(ctx, c, password); err != nil {
		return nil, err
	}
	return h.getMirror(ctx, path)
}

func (h *Handler) resend(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.SendMirror
}) (*endpoint.Response[wire.MirrorCount], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	m, err := h.Mirror.Catalog().Mirror(d.Login, d.Name)
	if err != nil {
		return nil, err
	}
	req := catalog.ResendRequest{Since: mail.At(in.Body.Since), Until: h.Node.Now(), Force: in.Body.Again}
	if !in.Body.Until.IsZero() {
		req.Until = min(req.Until, mail.At(in.Body.Until))
	}
	if in.Body.ID != "" {
		if req.Message, err = mail.ParseID(in.Body.ID); err != nil || req.Message == 0 {
			return nil, mail.InvalidField("id", "%q is not a message ID; use an ID from the history", in.Body.ID)
		}
		if !in.Body.Since.IsZero() || !in.Body.Until.IsZero() {
			return nil, mail.InvalidField("id", "select either one message or a time range")
		}
	}
	var counts catalog.DecisionCounts
	switch {
	case m == nil:
		err = catalog.NoMirrorError(d.Name)
	case req.Since > req.Until:
		err = mail.InvalidField("since", "the start time is after the end time or in the future")
	case in.Body.DryRun:
		counts, err = h.Mirror.PreviewResend(ctx, m, req)
	case strings.TrimSpace(in.Body.Password) == "":
		err = mail.InvalidField("password", "the mirror password is required to decrypt the copies")
	default:
		counts, err = h.Mirror.Resend(ctx, m, req, in.Body.Password, endpoint.CallerOf(ctx).Name)
	}
	return endpoint.Respond(wire.MirrorCount{Send: counts[catalog.Resend], Waiting: counts[catalog.SkipStillQueued], SentBefore: counts[catalog.SkipAlreadyResent], Removed: counts[catalog.SkipRemoved]}), err
}

// AddUsage adds the mirror usage and charges for the month of u to u.
func AddUsage(u *wire.Usage, records []catalog.Usage, pricePerDay relay.Money) {
	for _, record := range records {
		if string(record.Month) != u.Month {
			continue
		}
		i := slices.IndexFunc(u.Domains, func(d wire.DomainUsage) bool { return d.Domain == record.Domain })
		if i < 0 { // all of the domain's mail that month was released from quarantine
			i, u.Domains = len(u.Domains), append(u.Domains, wire.DomainUsage{Domain: record.Domain})
		}
		price := int64(catalog.Price(record.MaxRetention, pricePerDay))
		u.Domains[i].Mirror = &wire.MirrorUsage{Copies: record.Copies, Bytes: record.Bytes, KeepHours: int64(record.MaxRetention / time.Hour), PriceCents: price}
		u.PriceCents += price
	}
}
