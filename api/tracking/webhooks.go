package tracking

import (
	"cmp"
	"context"
	"encoding/base64"
	"io"
	"net"
	"net/netip"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/events"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
)

func (h *EventHandler) registerWebhooks(g endpoint.Group) {
	const listPath, itemPath = "/accounts/{login}/webhooks", "/accounts/{login}/webhooks/{webhook}"
	// Partners cannot manage webhooks, because a partner's webhook would keep sending events after the customer
	// left that partner.
	customerOnly := g.ForAccount(endpoint.ByLogin).NotForPartners()
	g.ForAccount(endpoint.ByCaller).WithReadScope().Handle("GET", "/webhooks", "list-webhooks", "List webhooks, as JSON lines of Webhook", h.listWebhooks)
	customerOnly.RequireRecentLogin().Handle("POST", listPath, "add-webhook",
		"Add a webhook for an account's future events; the secret is returned only once", h.addWebhook)
	g.ForAccount(endpoint.ByLogin).WithReadScope().Handle("GET", itemPath, "get-webhook", "Get a webhook and its recent deliveries", h.getWebhook)
	customerOnly.Handle("DELETE", itemPath, "remove-webhook", "Remove a webhook", h.removeWebhook)
	customerOnly.Handle("POST", itemPath+"/calls", "try-webhook", "Send a test event to a webhook, or redeliver an event", h.testWebhook)
	customerOnly.RequireRecentLogin().Handle("POST", itemPath+"/rotate", "rotate-webhook",
		"Rotate a webhook's secret; the new secret is returned only once", h.rotateWebhook)
	customerOnly.Handle("POST", itemPath+"/resume", "resume-webhook", "Resume a webhook from where it stopped", h.resumeWebhook)
}

// WebhookPath holds the path parameters that identify a webhook.
type WebhookPath struct {
	endpoint.LoginPath
	Number uint64 `path:"webhook" doc:"webhook number"`
}

func (h *EventHandler) lookupWebhook(in WebhookPath) (*events.Feed, *events.Hook, error) {
	return h.Events.Reader().FindHook(events.HookID{Login: in.Login, Number: in.Number})
}

func (h *EventHandler) listWebhooks(ctx context.Context, in *struct {
	Account string `query:"account" doc:"filter by account"`
}) (*huma.StreamResponse, error) {
	c, reader := endpoint.CallerOf(ctx), h.Events.Reader()
	next := func(after mail.Login) ([]mail.Login, error) { return reader.LoginsWithHooks(after, endpoint.PageSize) }
	if account := cmp.Or(in.Account, string(c.Account)); account != "" {
		login, err := endpoint.ParseLogin(account)
		if err != nil {
			return nil, err
		}
		if !c.CanSee(login) {
			return nil, c.NotFoundError()
		}
		if _, err := endpoint.LookupAccount(h.Node.Directory(), login); err != nil {
			return nil, err
		}
		next = func(mail.Login) ([]mail.Login, error) { return []mail.Login{login}, nil }
	}
	return h.Streams.Stream(func(emit func(any) error) (corrupt error) {
		for after := mail.Login(""); ; {
			logins, err := next(after)
			if err != nil {
				return err
			}
			for _, after = range logins {
				if err := h.emitWebhooks(ctx, after, emit); mail.KindOf(err) == mail.Broken {
					corrupt = err
				} else if err != nil && mail.KindOf(err) != mail.NotFound {
					return err
				}
			}
			if len(logins) < endpoint.PageSize {
				return corrupt
			}
		}
	}), nil
}

func (h *EventHandler) emitWebhooks(ctx context.Context, login mail.Login, emit func(any) error) error {
	f, err := h.Events.Reader().Feed(login)
	if err != nil {
		return err
	}
	hooks, err := h.Events.Reader().Hooks(f)
	for _, hook := range hooks {
		out := h.webhookToWire(ctx, f, hook)
		if hook.LastAttempt.At != 0 {
			out.Calls = []wire.WebhookDelivery{attemptToWire(ctx, login, &hook.LastAttempt)}
		}
		if err := emit(out); err != nil {
			return err
		}
	}
	return err
}

func (h *EventHandler) getWebhook(ctx context.Context, in *WebhookPath) (*endpoint.Response[wire.Webhook], error) {
	f, hook, err := h.lookupWebhook(*in)
	if err != nil {
		return nil, err
	}
	out := h.webhookToWire(ctx, f, hook)
	attempts, err := h.Events.Reader().Attempts(hook)
	for i := range attempts {
		out.Calls = append(out.Calls, attemptToWire(ctx, hook.Login, &attempts[i]))
	}
	return endpoint.Respond(out), err
}

// changeWebhook proposes a command and returns the updated webhook. A non-nil secret is included in the response.
func (h *EventHandler) changeWebhook(ctx context.Context, path WebhookPath, c events.Command, secret []byte) (*endpoint.Response[wire.Webhook], error) {
	result, err := h.Events.Propose(ctx, c)
	if err != nil {
		return nil, err
	}
	path.Number = cmp.Or(result.Hook, path.Number)
	out, err := h.getWebhook(ctx, &path)
	if err == nil && secret != nil {
		out.Body.Secret = "whsec_" + base64.StdEncoding.EncodeToString(secret)
	}
	return out, err
}

func (h *EventHandler) newWebhookSecret() []byte {
	secret := make([]byte, events.SecretBytes)
	io.ReadFull(host.RandReader(h.Host.Rand("webhook-secret")), secret) // the random source never fails
	return secret
}

// normalizeWebhookURL validates a webhook URL and converts its hostname to ASCII form.
func normalizeWebhookURL(text string) (string, error) {
	u, err := events.CheckURL(text)
	if err != nil {
		return "", err
	}
	if _, err := netip.ParseAddr(u.Hostname()); err != nil {
		name, err := endpoint.ParseDomain(u.Hostname())
		if err != nil {
			return "", mail.InvalidField("url", "%w", err)
		}
		u.Host = strings.TrimSuffix(net.JoinHostPort(string(name), u.Port()), ":")
	}
	return u.String(), nil
}

func (h *EventHandler) addWebhook(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.AddWebhook
}) (_ *endpoint.Response[wire.Webhook], err error) {
	c := events.AddHook{Login: in.Login, Secret: h.newWebhookSecret(), By: endpoint.CallerOf(ctx).Name}
	if c.URL, err = normalizeWebhookURL(in.Body.URL); err != nil {
		return nil, err
	}
	if c.Kinds, err = events.ParseKindFilter(in.Body.Types); err != nil {
		return nil, err
	}
	return h.changeWebhook(ctx, WebhookPath{LoginPath: in.LoginPath}, c, c.Secret)
}

func (h *EventHandler) removeWebhook(ctx context.Context, in *WebhookPath) (*struct{}, error) {
	_, err := h.Events.Propose(ctx, events.RemoveHook{Hook: events.HookID{Login: in.Login, Number: in.Number}, By: endpoint.CallerOf(ctx).Name})
	return nil, err
}

func (h *EventHandler) testWebhook(ctx context.Context, in *struct {
	WebhookPath
	Body wire.TestWebhook
}) (*endpoint.Response[wire.WebhookDelivery], error) {
	f, hook, err := h.lookupWebhook(in.WebhookPath)
	if err != nil {
		return nil, err
	}
	now := h.Node.Now()
	e := events.Event{Kind: events.Test, At: now, Position: events.Position{At: now}}
	if in.Body.Event != "" {
		p, err := events.ParseCursor(f.Login, in.Body.Event)
		if err == nil {
			e, err = h.Events.Reader().Event(f, p)
		}
		if err != nil {
			return nil, err
		}
	}
	attempt, err := h.Events.DeliverNow(ctx, hook, &e, endpoint.CallerOf(ctx).Name)
	return endpoint.Respond(attemptToWire(ctx, hook.Login, &attempt)), err
}

func (h *EventHandler) rotateWebhook(ctx context.Context, in *struct {
	WebhookPath
	Body wire.RotateWebhook
}) (*endpoint.Response[wire.Webhook], error) {
	_, hook, err := h.lookupWebhook(in.WebhookPath)
	if err != nil {
		return nil, err
	}
	c := events.RotateSecret{Hook: hook.ID(), Secret: h.newWebhookSecret(), By: endpoint.CallerOf(ctx).Name}
	if c.Overlap, err = mail.ParseDuration(cmp.Or(in.Body.Overlap, "24h")); err != nil {
		return nil, mail.InvalidField("overlap", "%w", err)
	}
	return h.changeWebhook(ctx, in.WebhookPath, c, c.Secret)
}

func (h *EventHandler) resumeWebhook(ctx context.Context, in *struct {
	WebhookPath
	Body wire.ResumeWebhook
}) (*endpoint.Response[wire.Webhook], error) {
	f, hook, err := h.lookupWebhook(in.WebhookPath)
	if err != nil {
		return nil, err
	}
	c := events.ResumeHook{Hook: hook.ID(), By: endpoint.CallerOf(ctx).Name}
	if in.Body.URL != "" && in.Body.URL != hook.URL {
		if err := endpoint.CallerOf(ctx).CheckRecentCustomerLogin(); err != nil {
			return nil, err
		}
		if c.URL, err = normalizeWebhookURL(in.Body.URL); err != nil {
			return nil, err
		}
	}
	if strings.TrimSpace(in.Body.After) != "" {
		pos, err := h.startPosition(f, in.Body.After, 0)
		if err != nil {
			return nil, err
		}
		c.After = &pos
	}
	return h.changeWebhook(ctx, in.WebhookPath, c, nil)
}

func (h *EventHandler) webhookToWire(ctx context.Context, f *events.Feed, hook *events.Hook) wire.Webhook {
	out := wire.Webhook{Account: hook.Login, Number: int64(hook.Number), URL: hook.URL, Types: hook.Kinds.Strings(), State: hook.State(), Added: hook.Added.Std(), By: hook.By,
		Behind: int64(f.Last.Number - min(hook.Position.Number, f.Last.Number)), Failures: int64(hook.Failures), Failing: hook.FailingSince.Std(), NextTry: hook.RetryAt.Std()}
	if endpoint.CallerOf(ctx).Partner != "" { // the rest of the URL may contain a secret
		out.URL = "https://" + hook.Host()
	}
	if hook.OldSecretUntil > h.Node.Now() {
		out.OldUntil = hook.OldSecretUntil.Std()
	}
	return out
}

func attemptToWire(ctx context.Context, login mail.Login, a *events.Attempt) wire.WebhookDelivery {
	out := wire.WebhookDelivery{Time: a.At.Std(), Event: a.Event.Cursor(login), Type: string(a.Kind), Taken: a.Succeeded(), Status: int64(a.Status), Words: a.Response,
		Millis: a.Duration.Milliseconds(), By: a.By, Cause: string(a.Cause)}
	if endpoint.CallerOf(ctx).Partner != "" && a.Status != 0 { // a redirect or a 404 page may repeat the URL
		out.Words = ""
	}
	return out
}
