// Package webhooks serves the portal pages for event feeds and webhooks, which customers and staff share.
package webhooks

import (
	"fmt"
	"net/http"
	"slices"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// Register adds the pages of an account under both the customer and the staff paths, and the list of all webhooks.
func Register(s *web.Site) {
	const his, hook = "/customers/{login}", "/events/webhooks/{webhook}"
	for path, show := range map[string]web.Handler{
		"/events": func(v *web.Request) error { return showEvents(v, &eventsPage{}, nil) },
		hook:      func(v *web.Request) error { return showWebhook(v, &webhookPage{}, nil) },
	} {
		s.HandleOwner("GET "+path, show)
		s.HandleStaff("GET "+his+path, show)
	}
	for path, do := range map[string]web.Handler{"/events": switchFeed, "/events/webhooks": addWebhook,
		hook + "/call": callWebhook, hook + "/resume": resumeWebhook, hook + "/rotate": rotateWebhook, hook + "/remove": removeWebhook} {
		s.HandleOwner("POST "+path, do)
		s.HandleOperatorForm(his+path, nil, do)
	}
	s.HandleStaff("GET /webhooks", allWebhooks)
	s.HandleOperatorForm("/webhooks", nil, switchFeeds)
	s.HandleOperatorForm("/webhooks/resume", nil, resumeFeeds)
}

// Bounds of what a page lists.
const (
	shownEvents   = 25
	shownWebhooks = 500
)

// eventsFrame is what the pages about an account's events share.
type eventsFrame struct {
	web.Frame
	Login   mail.Login
	Here    string // the first of them
	Changes bool   // whoever sees it may
	Fields  web.Fields
}

func newEventsFrame(v *web.Request) eventsFrame {
	f := eventsFrame{Frame: web.Frame{Title: v.Text("events.title"), Current: "settings"}, Login: v.Login(), Here: v.Base + "/events", Changes: v.Me.Role == "customer"}
	if v.Base == "" {
		f.Login = mail.Login(v.HTTP.PathValue("login"))
		f.Current, f.Here, f.Changes = "customers", "/customers/"+string(f.Login)+"/events", v.Me.Role == "operator"
	}
	return f
}

func webhookNumber(v *web.Request) int64 { return web.Int64Of(v.HTTP.PathValue("webhook")) }

func webhookPath(v *web.Request) string {
	return fmt.Sprintf("%s/webhooks/%d", newEventsFrame(v).Here, webhookNumber(v))
}

// showOrAgain shows a page; after a form that was refused, with what was typed and why.
func showOrAgain(v *web.Request, name string, p web.View, f *web.Fields, refused error) error {
	if refused == nil {
		return v.Render(name, p)
	}
	*f = v.PostedFields()
	if web.IsFieldError(refused, "url") && !v.IsStaff() {
		f.Wrong = v.Text("events.no-url")
		return v.RenderStatus(name, http.StatusUnprocessableEntity, p)
	}
	if kind := mail.KindOf(refused); v.Lang != web.English && kind != mail.Denied && kind != mail.Other && kind != mail.Broken {
		refused = mail.Fail(kind, v.ErrorText(refused))
	}
	return v.RenderFormError(name, p, f, refused)
}

type eventsPage struct {
	eventsFrame
	Feed   wire.Feed
	Hooks  []wire.Webhook
	Events []wire.Event // the newest first
}

func showEvents(v *web.Request, p *eventsPage, refused error) (err error) {
	p.eventsFrame = newEventsFrame(v)
	if p.Feed, err = v.API.Feed(v.Ctx, p.Login); err != nil {
		return err
	}
	if p.Hooks, _, err = web.Collect(v.API.Webhooks(v.Ctx, p.Login), shownWebhooks); err != nil {
		return err
	}
	if p.Feed.Kept > 0 {
		latest, err := v.API.Events(v.Ctx, p.Login, client.EventQuery{Last: shownEvents, Limit: shownEvents})
		if err != nil {
			return err
		}
		p.Events = latest.Events
		slices.Reverse(p.Events)
	}
	return showOrAgain(v, "events", p, &p.Fields, refused)
}

func switchFeed(v *web.Request) error {
	f := newEventsFrame(v)
	if _, err := v.API.SetFeed(v.Ctx, f.Login, v.Form("on") != ""); err != nil {
		return showEvents(v, &eventsPage{}, err)
	}
	return v.Redirect(f.Here)
}

// webhookPage has the secret where one was just made. It is shown by the form's own answer: no cookie or address holds it.
type webhookPage struct {
	eventsFrame
	Hook wire.Webhook
}

func showWebhook(v *web.Request, p *webhookPage, refused error) (err error) {
	p.eventsFrame = newEventsFrame(v)
	if p.Hook.Secret == "" {
		if p.Hook, err = v.API.Webhook(v.Ctx, p.Login, webhookNumber(v)); err != nil {
			return err
		}
	}
	for i, c := range p.Hook.Calls {
		if c.Status == 0 {
			p.Hook.Calls[i].Words = v.Diagnostic(c.Words)
		}
	}
	p.Title = v.Text("events.hook", "number", p.Hook.Number)
	return showOrAgain(v, "webhook", p, &p.Fields, refused)
}

func addWebhook(v *web.Request) error {
	made, err := v.API.AddWebhook(v.Ctx, newEventsFrame(v).Login, wire.AddWebhook{URL: v.Form("url"), Types: v.PostedFields().Values["type"]})
	if mail.KindOf(err) == mail.Conflict && v.Lang != web.English {
		return v.RedirectWithNote(newEventsFrame(v).Here, web.Note{Kind: "wrong", Text: v.Text("events.too-many")})
	}
	if err != nil {
		return showEvents(v, &eventsPage{}, err)
	}
	return showWebhook(v, &webhookPage{Hook: made}, nil)
}

func rotateWebhook(v *web.Request) error {
	made, err := v.API.RotateWebhook(v.Ctx, newEventsFrame(v).Login, webhookNumber(v), v.Form("overlap"))
	return showWebhook(v, &webhookPage{Hook: made}, err)
}

func callWebhook(v *web.Request) error {
	c, err := v.API.TryWebhook(v.Ctx, newEventsFrame(v).Login, webhookNumber(v), v.Form("event"))
	switch {
	case mail.KindOf(err) == mail.NotFound && v.Form("event") != "":
		return v.RedirectWithNote(webhookPath(v), web.Note{Kind: "look", Text: v.Text("events.not-kept")})
	case mail.KindOf(err) == mail.Limit:
		return v.RedirectWithNote(webhookPath(v), web.Note{Kind: "look", Text: v.Text("events.too-often")})
	case err != nil:
		return showWebhook(v, &webhookPage{}, err)
	case c.Taken:
		return v.RedirectWithNote(webhookPath(v), web.Note{Kind: "ok", Text: v.Text("events.was-taken")})
	}
	return v.RedirectWithNote(webhookPath(v), web.Note{Kind: "wrong", Text: v.Text("events.was-not-taken")})
}

func resumeWebhook(v *web.Request) error {
	if _, err := v.API.ResumeWebhook(v.Ctx, newEventsFrame(v).Login, webhookNumber(v), wire.ResumeWebhook{URL: v.Form("url"), After: v.Form("after")}); err != nil {
		return showWebhook(v, &webhookPage{}, err)
	}
	return v.RedirectWithNote(webhookPath(v), web.Note{Kind: "ok", Text: v.Text("events.resumed")})
}

func removeWebhook(v *web.Request) error {
	f := newEventsFrame(v)
	if v.Form("sure") == "" {
		return v.RedirectWithNote(webhookPath(v), web.Note{Kind: "look", Text: v.Text("events.tick")})
	}
	if err := v.API.RemoveWebhook(v.Ctx, f.Login, webhookNumber(v)); err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	return v.RedirectWithNote(f.Here, web.Note{Kind: "ok", Text: v.Text("events.removed")})
}

type webhooksPage struct {
	web.Frame
	Feeds wire.Feed
	Hooks []wire.Webhook
	More  bool
}

func allWebhooks(v *web.Request) (err error) {
	p := &webhooksPage{Frame: web.Frame{Title: "Webhooks", Current: "customers"}}
	if p.Feeds, err = v.API.Feed(v.Ctx, ""); err != nil {
		return err
	}
	if p.Hooks, p.More, err = web.Collect(v.API.Webhooks(v.Ctx, ""), shownWebhooks); err != nil {
		return err
	}
	return v.Render("webhooks", p)
}

func switchFeeds(v *web.Request) error {
	if _, err := v.API.SetFeed(v.Ctx, "", v.Form("on") != ""); err != nil {
		return err
	}
	return v.Redirect("/webhooks")
}

func resumeFeeds(v *web.Request) error {
	if _, err := v.API.PauseFeeds(v.Ctx, false); err != nil {
		return err
	}
	return v.Redirect("/webhooks")
}
