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
	const staffPrefix, hookPath = "/customers/{login}", "/events/webhooks/{webhook}"
	for path, show := range map[string]web.Handler{
		"/events": func(req *web.Request) error { return renderEvents(req, &eventsPage{}, nil) },
		hookPath:  func(req *web.Request) error { return renderWebhook(req, &webhookPage{}, nil) },
	} {
		s.HandleOwner("GET "+path, show)
		s.HandleStaff("GET "+staffPrefix+path, show)
	}
	for path, submit := range map[string]web.Handler{"/events": setFeed, "/events/webhooks": addWebhook,
		hookPath + "/call": deliverWebhook, hookPath + "/resume": resumeWebhook, hookPath + "/rotate": rotateWebhook, hookPath + "/remove": removeWebhook} {
		s.HandleOwner("POST "+path, submit)
		s.HandleStaffForm("add-webhook", staffPrefix+path, nil, submit)
	}
	s.HandleStaff("GET /webhooks", showAllWebhooks)
	s.HandleStaffForm("set-feeds", "/webhooks", nil, setAllFeeds)
	s.HandleStaffForm("pause-feeds", "/webhooks/resume", nil, resumeFeeds)
}

// Maximum numbers of items on a page.
const (
	maxEvents   = 25
	maxWebhooks = 500
)

// eventsFrame is the template data common to an account's event and webhook pages.
type eventsFrame struct {
	web.Frame
	Login   mail.Login
	PageURL string // URL of the account's events page
	Fields  web.Fields
}

func newEventsFrame(req *web.Request) eventsFrame {
	f := eventsFrame{Title: req.Text("events.title"), Current: "settings", Login: req.Login(), PageURL: req.Base + "/events"}
	if req.Base == "" {
		f.Login = mail.Login(req.HTTP.PathValue("login"))
		f.Current, f.PageURL = "customers", "/customers/"+string(f.Login)+"/events"
	}
	return f
}

func webhookNumber(req *web.Request) int64 { return web.ToInt64(req.HTTP.PathValue("webhook")) }

func webhookPath(req *web.Request) string {
	return fmt.Sprintf("%s/webhooks/%d", newEventsFrame(req).PageURL, webhookNumber(req))
}

// renderForm renders a page. If formErr is not nil, the page shows it together with the posted values.
func renderForm(req *web.Request, name string, p web.View, f *web.Fields, formErr error) error {
	if formErr == nil {
		return req.Render(name, p)
	}
	*f = req.PostedFields()
	if web.IsFieldError(formErr, "url") && !req.IsStaff() {
		f.Error = req.Text("events.no-url")
		return req.RenderStatus(name, http.StatusUnprocessableEntity, p)
	}
	if kind := mail.KindOf(formErr); req.Lang != web.English && kind != mail.Denied && kind != mail.Other && kind != mail.Broken {
		formErr = mail.Fail(kind, req.ErrorText(formErr))
	}
	return req.RenderFormError(name, p, f, formErr)
}

// eventsPage is the template data of an account's event feed and list of webhooks.
type eventsPage struct {
	eventsFrame
	Feed   wire.Feed
	Hooks  []wire.Webhook
	Events []wire.Event // newest first
}

func renderEvents(req *web.Request, p *eventsPage, formErr error) (err error) {
	p.eventsFrame = newEventsFrame(req)
	if p.Feed, err = req.API.Feed(req.Ctx, p.Login); err != nil {
		return err
	}
	if p.Hooks, err = web.All(req.API.Webhooks(req.Ctx, p.Login)); err != nil {
		return err
	}
	if p.Feed.Kept > 0 {
		latest, err := req.API.Events(req.Ctx, p.Login, client.EventQuery{Last: maxEvents, Limit: maxEvents})
		if err != nil {
			return err
		}
		p.Events = latest.Events
		slices.Reverse(p.Events)
	}
	return renderForm(req, "events", p, &p.Fields, formErr)
}

func setFeed(req *web.Request) error {
	f := newEventsFrame(req)
	if _, err := req.API.SetFeed(req.Ctx, f.Login, req.Form("on") != ""); err != nil {
		return renderEvents(req, &eventsPage{}, err)
	}
	return req.Redirect(f.PageURL)
}

// webhookPage is the template data of one webhook. Hook includes the secret if it was just generated. The secret
// appears only in the response to the form, never in a cookie or URL.
type webhookPage struct {
	eventsFrame
	Hook wire.Webhook
}

func renderWebhook(req *web.Request, p *webhookPage, formErr error) (err error) {
	p.eventsFrame = newEventsFrame(req)
	if p.Hook.Secret == "" {
		if p.Hook, err = req.API.Webhook(req.Ctx, p.Login, webhookNumber(req)); err != nil {
			return err
		}
	}
	for i, c := range p.Hook.Calls {
		if c.Status == 0 {
			p.Hook.Calls[i].Words = req.TranslateDiagnostic(c.Words, wire.Failure(c.Cause))
		}
	}
	p.Title = req.Text("events.hook", "number", p.Hook.Number)
	return renderForm(req, "webhook", p, &p.Fields, formErr)
}

func addWebhook(req *web.Request) error {
	hook, err := req.API.AddWebhook(req.Ctx, newEventsFrame(req).Login, wire.AddWebhook{URL: req.Form("url"), Types: req.PostedFields().Values["type"]})
	if mail.KindOf(err) == mail.Conflict && req.Lang != web.English {
		return req.RedirectWithNote(newEventsFrame(req).PageURL, web.Note{Kind: "wrong", Text: req.Text("events.too-many")})
	}
	if err != nil {
		return renderEvents(req, &eventsPage{}, err)
	}
	return renderWebhook(req, &webhookPage{Hook: hook}, nil)
}

func rotateWebhook(req *web.Request) error {
	hook, err := req.API.RotateWebhook(req.Ctx, newEventsFrame(req).Login, webhookNumber(req), req.Form("overlap"))
	return renderWebhook(req, &webhookPage{Hook: hook}, err)
}

func deliverWebhook(req *web.Request) error {
	c, err := req.API.TestWebhook(req.Ctx, newEventsFrame(req).Login, webhookNumber(req), req.Form("event"))
	switch {
	case mail.KindOf(err) == mail.NotFound && req.Form("event") != "":
		return req.Caution(webhookPath(req), req.Text("events.expired"))
	case mail.KindOf(err) == mail.Limit:
		return req.Caution(webhookPath(req), req.Text("events.too-often"))
	case err != nil:
		return renderWebhook(req, &webhookPage{}, err)
	case c.Taken:
		return req.Confirm(webhookPath(req), req.Text("events.delivered"))
	}
	return req.RedirectWithNote(webhookPath(req), web.Note{Kind: "wrong", Text: req.Text("events.delivery-failed")})
}

func resumeWebhook(req *web.Request) error {
	if _, err := req.API.ResumeWebhook(req.Ctx, newEventsFrame(req).Login, webhookNumber(req), wire.ResumeWebhook{URL: req.Form("url"), After: req.Form("after")}); err != nil {
		return renderWebhook(req, &webhookPage{}, err)
	}
	return req.Confirm(webhookPath(req), req.Text("events.resumed"))
}

func removeWebhook(req *web.Request) error {
	f := newEventsFrame(req)
	if req.Form("sure") == "" {
		return req.Caution(webhookPath(req), req.Text("events.confirm-required"))
	}
	return req.ConfirmRemoval(f.PageURL, req.Text("events.removed"), req.API.RemoveWebhook(req.Ctx, f.Login, webhookNumber(req)))
}

// webhooksPage is the template data of the staff list of all webhooks.
type webhooksPage struct {
	web.Frame
	Feeds wire.Feed
	Hooks []wire.Webhook
	Pager web.Pager
}

func showAllWebhooks(req *web.Request) (err error) {
	p := &webhooksPage{Title: "Webhooks", Current: "customers"}
	if p.Feeds, err = req.API.Feed(req.Ctx, ""); err != nil {
		return err
	}
	if p.Hooks, p.Pager, err = web.Paginate(req, req.HTTP.URL.Path, req.API.Webhooks(req.Ctx, ""), maxWebhooks); err != nil {
		return err
	}
	return req.Render("webhooks", p)
}

func setAllFeeds(req *web.Request) error {
	if _, err := req.API.SetFeed(req.Ctx, "", req.Form("on") != ""); err != nil {
		return err
	}
	return req.Redirect("/webhooks")
}

func resumeFeeds(req *web.Request) error {
	if _, err := req.API.PauseFeeds(req.Ctx, false); err != nil {
		return err
	}
	return req.Redirect("/webhooks")
}
