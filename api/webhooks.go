package api

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/events"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
)

func (s *Server) registerWebhooks(a huma.API, tag string) {
	const all, one = "/accounts/{login}/webhooks", "/accounts/{login}/webhooks/{webhook}"
	// A partner's webhook would go on telling him of a customer who has left him.
	own := func(op huma.Operation) huma.Operation { return notForPartners(forAccount(ofLogin, op)) }
	register(a, forAccount(ofCaller, call("GET", "/webhooks", tag, "list-webhooks", "List webhooks, as JSON lines of Webhook", ScopeRead)), s.listWebhooks)
	register(a, recentOnly(own(call("POST", all, tag, "add-webhook", "Add a webhook for an account's future events; the secret is returned only once", ScopeAdmin))), s.addWebhook)
	register(a, forAccount(ofLogin, call("GET", one, tag, "get-webhook", "Get a webhook and its recent deliveries", ScopeRead)), s.getWebhook)
	register(a, own(call("DELETE", one, tag, "remove-webhook", "Remove a webhook", ScopeAdmin)), s.removeWebhook)
	register(a, own(call("POST", one+"/calls", tag, "try-webhook", "Send a test event to a webhook, or redeliver an event", ScopeAdmin)), s.tryWebhook)
	register(a, recentOnly(own(call("POST", one+"/rotate", tag, "rotate-webhook", "Rotate a webhook's secret; the new secret is returned only once", ScopeAdmin))), s.rotateWebhook)
	register(a, own(call("POST", one+"/resume", tag, "resume-webhook", "Resume a webhook from where it stopped", ScopeAdmin)), s.resumeWebhook)
}

// WebhookPath names one.
type WebhookPath struct {
	LoginPath
	Number uint64 `path:"webhook" doc:"webhook number"`
}

func (s *Server) webhook(in WebhookPath) (*events.Feed, *events.Hook, error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, nil, err
	}
	return s.deps.Events.Rows().Find(events.Which{Login: login, Number: in.Number})
}

func (s *Server) listWebhooks(ctx context.Context, in *struct {
	Account string `query:"account" doc:"filter by account"`
}) (*huma.StreamResponse, error) {
	c, rows := callerOf(ctx), s.deps.Events.Rows()
	next := func(after mail.Login) ([]mail.Login, error) { return rows.Hooked(after, pageRows) }
	if account := cmp.Or(in.Account, string(c.Account)); account != "" {
		login, err := loginOf(account)
		if err != nil {
			return nil, err
		}
		if !c.sees(login) {
			return nil, c.notHis()
		}
		if _, err := s.accountOf(account); err != nil {
			return nil, err
		}
		next = func(mail.Login) ([]mail.Login, error) { return []mail.Login{login}, nil }
	}
	return s.stream(func(emit func(any) error) (damaged error) {
		for after := mail.Login(""); ; {
			logins, err := next(after)
			if err != nil {
				return err
			}
			for _, after = range logins {
				if err := s.emitWebhooks(ctx, after, emit); mail.KindOf(err) == mail.Broken {
					damaged = err
				} else if err != nil && mail.KindOf(err) != mail.NotFound {
					return err
				}
			}
			if len(logins) < pageRows {
				return damaged
			}
		}
	}), nil
}

func (s *Server) emitWebhooks(ctx context.Context, login mail.Login, emit func(any) error) error {
	f, err := s.deps.Events.Rows().Feed(login)
	if err != nil {
		return err
	}
	hooks, err := s.deps.Events.Rows().Hooks(f)
	for _, h := range hooks {
		out := s.webhookOut(ctx, f, h)
		if h.Last.At != 0 {
			out.Calls = []wire.WebhookCall{callOut(ctx, login, &h.Last)}
		}
		if err := emit(out); err != nil {
			return err
		}
	}
	return err
}

func (s *Server) getWebhook(ctx context.Context, in *WebhookPath) (*body[wire.Webhook], error) {
	f, h, err := s.webhook(*in)
	if err != nil {
		return nil, err
	}
	out := s.webhookOut(ctx, f, h)
	calls, err := s.deps.Events.Rows().Calls(h)
	for i := range calls {
		out.Calls = append(out.Calls, callOut(ctx, h.Login, &calls[i]))
	}
	return &body[wire.Webhook]{out}, err
}

// changedWebhook proposes a command, and tells of the webhook as it is then.
func (s *Server) changedWebhook(ctx context.Context, at WebhookPath, c events.Command, secret []byte) (*body[wire.Webhook], error) {
	done, err := s.deps.Events.Do(ctx, c)
	if err != nil {
		return nil, err
	}
	at.Number = cmp.Or(done.Hook, at.Number)
	out, err := s.getWebhook(ctx, &at)
	if err == nil && secret != nil {
		out.Body.Secret = "whsec_" + base64.StdEncoding.EncodeToString(secret)
	}
	return out, err
}

func (s *Server) webhookSecret() []byte {
	secret := make([]byte, events.SecretBytes)
	io.ReadFull(host.Bytes(s.deps.Host.Rand("webhook-secret")), secret) // chance never ends
	return secret
}

// webhookURL is a URL as it is called: with its name as DNS has it.
func webhookURL(text string) (string, error) {
	u, err := events.CheckURL(text)
	if err != nil {
		return "", err
	}
	if _, err := netip.ParseAddr(u.Hostname()); err != nil {
		name, err := domainNameOf(u.Hostname())
		if err != nil {
			return "", invalid(fmt.Errorf("url: %w", err))
		}
		u.Host = strings.TrimSuffix(net.JoinHostPort(string(name), u.Port()), ":")
	}
	return u.String(), nil
}

func (s *Server) addWebhook(ctx context.Context, in *struct {
	LoginPath
	Body wire.AddWebhook
}) (_ *body[wire.Webhook], err error) {
	c := events.Add{Secret: s.webhookSecret(), By: callerOf(ctx).Name}
	if c.Login, err = loginOf(in.Login); err != nil {
		return nil, err
	}
	if c.URL, err = webhookURL(in.Body.URL); err != nil {
		return nil, err
	}
	if c.Kinds, err = events.ParseChoice(in.Body.Types); err != nil {
		return nil, err
	}
	return s.changedWebhook(ctx, WebhookPath{LoginPath: in.LoginPath}, c, c.Secret)
}

func (s *Server) removeWebhook(ctx context.Context, in *WebhookPath) (*struct{}, error) {
	login, err := loginOf(in.Login)
	if err == nil {
		_, err = s.deps.Events.Do(ctx, events.Remove{Hook: events.Which{Login: login, Number: in.Number}, By: callerOf(ctx).Name})
	}
	return nil, err
}

func (s *Server) tryWebhook(ctx context.Context, in *struct {
	WebhookPath
	Body wire.TryWebhook
}) (*body[wire.WebhookCall], error) {
	f, h, err := s.webhook(in.WebhookPath)
	if err != nil {
		return nil, err
	}
	now := s.deps.Node.Now()
	e := events.Event{Kind: events.Test, At: now, Place: events.Place{At: now}}
	if in.Body.Event != "" {
		p, err := events.ParseCursor(f.Login, in.Body.Event)
		if err == nil {
			e, err = s.deps.Events.Rows().Event(f, p)
		}
		if err != nil {
			return nil, err
		}
	}
	c, err := s.deps.Events.Try(ctx, h, &e, callerOf(ctx).Name)
	return &body[wire.WebhookCall]{callOut(ctx, h.Login, &c)}, err
}

func (s *Server) rotateWebhook(ctx context.Context, in *struct {
	WebhookPath
	Body wire.RotateWebhook
}) (*body[wire.Webhook], error) {
	_, h, err := s.webhook(in.WebhookPath)
	if err != nil {
		return nil, err
	}
	c := events.Rotate{Hook: h.Which(), Secret: s.webhookSecret(), By: callerOf(ctx).Name}
	if c.Overlap, err = mail.ParseDuration(cmp.Or(in.Body.Overlap, "24h")); err != nil {
		return nil, invalid(fmt.Errorf("overlap: %w", err))
	}
	return s.changedWebhook(ctx, in.WebhookPath, c, c.Secret)
}

func (s *Server) resumeWebhook(ctx context.Context, in *struct {
	WebhookPath
	Body wire.ResumeWebhook
}) (*body[wire.Webhook], error) {
	f, h, err := s.webhook(in.WebhookPath)
	if err != nil {
		return nil, err
	}
	c := events.Resume{Hook: h.Which(), By: callerOf(ctx).Name}
	if in.Body.URL != "" && in.Body.URL != h.URL {
		if err := callerOf(ctx).isRecent(); err != nil {
			return nil, err
		}
		if c.URL, err = webhookURL(in.Body.URL); err != nil {
			return nil, err
		}
	}
	if strings.TrimSpace(in.Body.After) != "" {
		at, err := s.placeIn(f, in.Body.After, 0)
		if err != nil {
			return nil, err
		}
		c.After = &at
	}
	return s.changedWebhook(ctx, in.WebhookPath, c, nil)
}

func (s *Server) webhookOut(ctx context.Context, f *events.Feed, h *events.Hook) wire.Webhook {
	out := wire.Webhook{Account: h.Login, Number: int64(h.Number), URL: h.URL, Types: h.Kinds.Words(), State: h.State(), Added: h.Added.Std(), By: h.By,
		Behind: int64(f.Last.Number - min(h.At.Number, f.Last.Number)), Failures: int64(h.Failures), Failing: h.Failing.Std(), NextTry: h.Due.Std()}
	if callerOf(ctx).Partner != "" { // the rest may hold a password
		out.URL = "https://" + h.Host()
	}
	if h.OldUntil > s.deps.Node.Now() {
		out.OldUntil = h.OldUntil.Std()
	}
	return out
}

func callOut(ctx context.Context, login mail.Login, c *events.Call) wire.WebhookCall {
	out := wire.WebhookCall{Time: c.At.Std(), Event: c.Event.Cursor(login), Type: string(c.Kind), Taken: c.Taken(), Status: int64(c.Status), Words: c.Words,
		Millis: c.Took.Milliseconds(), By: c.By}
	if callerOf(ctx).Partner != "" && c.Status != 0 { // a redirection or a "not found" repeats the URL
		out.Words = ""
	}
	return out
}
