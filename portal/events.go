package portal

import (
	"fmt"
	"net/http"
	"slices"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// eventPages are the same for a customer and for the provider's people, each below a path of his own.
func (s *Server) eventPages() {
	const his, hook = "/customers/{login}", "/events/webhooks/{webhook}"
	for path, show := range map[string]page{
		"/events": func(v *visit) error { return v.showEvents(&eventsPage{}, nil) },
		hook:      func(v *visit) error { return v.showWebhook(&webhookPage{}, nil) },
	} {
		s.owner("GET "+path, show)
		s.office("GET "+his+path, show)
	}
	for path, do := range map[string]page{"/events": switchFeed, "/events/webhooks": addWebhook,
		hook + "/call": callWebhook, hook + "/resume": resumeWebhook, hook + "/rotate": rotateWebhook, hook + "/remove": removeWebhook} {
		s.owner("POST "+path, do)
		s.change(his+path, nil, do)
	}
	s.office("GET /webhooks", allWebhooks)
	s.change("/webhooks", nil, switchFeeds)
	s.change("/webhooks/resume", nil, resumeFeeds)
}

// Bounds of what a page lists.
const (
	shownEvents   = 25
	shownWebhooks = 500
)

// eventsFrame is what the pages about an account's events share.
type eventsFrame struct {
	Frame
	Login   mail.Login
	Here    string // the first of them
	Changes bool   // whoever sees it may
	Fields  Fields
}

func (v *visit) eventsFrame() eventsFrame {
	f := eventsFrame{Frame: Frame{Title: v.say("events.title"), Current: "settings"}, Login: v.login(), Here: v.base + "/events", Changes: v.me.Role == "customer"}
	if v.base == "" {
		f.Login = mail.Login(v.r.PathValue("login"))
		f.Current, f.Here, f.Changes = "customers", "/customers/"+string(f.Login)+"/events", v.me.Role == "operator"
	}
	return f
}

func (v *visit) webhookNumber() int64 { return int64Of(v.r.PathValue("webhook")) }

func (v *visit) webhookPath() string {
	return fmt.Sprintf("%s/webhooks/%d", v.eventsFrame().Here, v.webhookNumber())
}

// showOrAgain shows a page; after a form that was refused, with what was typed and why.
func (v *visit) showOrAgain(name string, p framed, f *Fields, refused error) error {
	if refused == nil {
		return v.show(name, p)
	}
	*f = v.given()
	if about(refused, "url") && !v.isStaff() {
		f.Wrong = v.say("events.no-url")
		return v.showAs(name, http.StatusUnprocessableEntity, p)
	}
	if kind := mail.KindOf(refused); v.lang != english && kind != mail.Denied && kind != mail.Other && kind != mail.Broken {
		refused = mail.Fail(kind, v.errorText(refused))
	}
	return v.again(name, p, f, refused)
}

type eventsPage struct {
	eventsFrame
	Feed   wire.Feed
	Hooks  []wire.Webhook
	Events []wire.Event // the newest first
}

func (v *visit) showEvents(p *eventsPage, refused error) (err error) {
	p.eventsFrame = v.eventsFrame()
	if p.Feed, err = v.api.Feed(v.ctx, p.Login); err != nil {
		return err
	}
	if p.Hooks, _, err = all(v.api.Webhooks(v.ctx, p.Login), shownWebhooks); err != nil {
		return err
	}
	if p.Feed.Kept > 0 {
		latest, err := v.api.Events(v.ctx, p.Login, client.EventQuery{Last: shownEvents, Limit: shownEvents})
		if err != nil {
			return err
		}
		p.Events = latest.Events
		slices.Reverse(p.Events)
	}
	return v.showOrAgain("events", p, &p.Fields, refused)
}

func switchFeed(v *visit) error {
	f := v.eventsFrame()
	if _, err := v.api.SetFeed(v.ctx, f.Login, v.form("on") != ""); err != nil {
		return v.showEvents(&eventsPage{}, err)
	}
	return v.goTo(f.Here)
}

// webhookPage has the secret where one was just made. It is shown by the form's own answer: no cookie or address holds it.
type webhookPage struct {
	eventsFrame
	Hook wire.Webhook
}

func (v *visit) showWebhook(p *webhookPage, refused error) (err error) {
	p.eventsFrame = v.eventsFrame()
	if p.Hook.Secret == "" {
		if p.Hook, err = v.api.Webhook(v.ctx, p.Login, v.webhookNumber()); err != nil {
			return err
		}
	}
	for i, c := range p.Hook.Calls {
		if c.Status == 0 {
			p.Hook.Calls[i].Words = v.diagnostic(c.Words)
		}
	}
	p.Title = v.say("events.hook", "number", p.Hook.Number)
	return v.showOrAgain("webhook", p, &p.Fields, refused)
}

func addWebhook(v *visit) error {
	made, err := v.api.AddWebhook(v.ctx, v.eventsFrame().Login, wire.AddWebhook{URL: v.form("url"), Types: v.given().Values["type"]})
	if mail.KindOf(err) == mail.Conflict && v.lang != english {
		return v.did(v.eventsFrame().Here, Note{Kind: "wrong", Text: v.say("events.too-many")})
	}
	if err != nil {
		return v.showEvents(&eventsPage{}, err)
	}
	return v.showWebhook(&webhookPage{Hook: made}, nil)
}

func rotateWebhook(v *visit) error {
	made, err := v.api.RotateWebhook(v.ctx, v.eventsFrame().Login, v.webhookNumber(), v.form("overlap"))
	return v.showWebhook(&webhookPage{Hook: made}, err)
}

func callWebhook(v *visit) error {
	c, err := v.api.TryWebhook(v.ctx, v.eventsFrame().Login, v.webhookNumber(), v.form("event"))
	switch {
	case mail.KindOf(err) == mail.NotFound && v.form("event") != "":
		return v.did(v.webhookPath(), Note{Kind: "look", Text: v.say("events.not-kept")})
	case mail.KindOf(err) == mail.Limit:
		return v.did(v.webhookPath(), Note{Kind: "look", Text: v.say("events.too-often")})
	case err != nil:
		return v.showWebhook(&webhookPage{}, err)
	case c.Taken:
		return v.did(v.webhookPath(), Note{Kind: "ok", Text: v.say("events.was-taken")})
	}
	return v.did(v.webhookPath(), Note{Kind: "wrong", Text: v.say("events.was-not-taken")})
}

func resumeWebhook(v *visit) error {
	if _, err := v.api.ResumeWebhook(v.ctx, v.eventsFrame().Login, v.webhookNumber(), wire.ResumeWebhook{URL: v.form("url"), After: v.form("after")}); err != nil {
		return v.showWebhook(&webhookPage{}, err)
	}
	return v.did(v.webhookPath(), Note{Kind: "ok", Text: v.say("events.resumed")})
}

func removeWebhook(v *visit) error {
	f := v.eventsFrame()
	if v.form("sure") == "" {
		return v.did(v.webhookPath(), Note{Kind: "look", Text: v.say("events.tick")})
	}
	if err := v.api.RemoveWebhook(v.ctx, f.Login, v.webhookNumber()); err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	return v.did(f.Here, Note{Kind: "ok", Text: v.say("events.removed")})
}

type webhooksPage struct {
	Frame
	Feeds wire.Feed
	Hooks []wire.Webhook
	More  bool
}

func allWebhooks(v *visit) (err error) {
	p := &webhooksPage{Frame: Frame{Title: "Webhooks", Current: "customers"}}
	if p.Feeds, err = v.api.Feed(v.ctx, ""); err != nil {
		return err
	}
	if p.Hooks, p.More, err = all(v.api.Webhooks(v.ctx, ""), shownWebhooks); err != nil {
		return err
	}
	return v.show("webhooks", p)
}

func switchFeeds(v *visit) error {
	if _, err := v.api.SetFeed(v.ctx, "", v.form("on") != ""); err != nil {
		return err
	}
	return v.goTo("/webhooks")
}

func resumeFeeds(v *visit) error {
	if _, err := v.api.PauseFeeds(v.ctx, false); err != nil {
		return err
	}
	return v.goTo("/webhooks")
}
