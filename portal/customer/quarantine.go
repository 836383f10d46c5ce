package customer

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

const quarantinePageSize = 25 // small, because each message is opened to read its subject

// quarantinePage is the template data for the list of quarantined messages.
type quarantinePage struct {
	web.Frame
	To, From              string
	Subject, Since, Until string
	HasFilter             bool
	Filter                url.Values // for actions on all matching messages
	Messages              []wire.Quarantined
	Next                  string
	HasPrevious           bool
	Query                 string // this page's query string, for returning to it after an action
}

// quarantineFilter reads the filter from the query or the posted form. It also returns the fields that are set.
func quarantineFilter(req *web.Request) (f wire.Filter, fields url.Values, err error) {
	fields = url.Values{}
	for _, name := range []string{"to", "from", "subject", "since", "until"} {
		if value := strings.TrimSpace(req.HTTP.FormValue(name)); value != "" {
			fields.Set(name, value)
		}
	}
	f = wire.Filter{Account: req.Login(), Recipient: web.AddressPattern(fields.Get("to")), From: fields.Get("from"), Subject: fields.Get("subject")}
	f.Since, f.Until, err = req.Period()
	return f, fields, err
}

func showQuarantine(req *web.Request) error {
	p := &quarantinePage{Title: req.Text("menu.quarantine"), Current: "quarantine",
		To: req.Query("to"), From: req.Query("from"), HasPrevious: req.Query("after") != "", Query: req.HTTP.URL.RawQuery,
		Subject: req.Query("subject"), Since: req.Query("since"), Until: req.Query("until")}
	f, fields, err := quarantineFilter(req)
	if err != nil {
		return err
	}
	p.Filter, p.HasFilter = fields, len(fields) > 0
	var more bool
	if p.Messages, more, err = web.Collect(req.API.QuarantinePreviewsNewestFirst(req.Ctx, f, web.ClientPage(req.Query("after"), quarantinePageSize+1)), quarantinePageSize); err != nil {
		return err
	}
	if more {
		p.Next = nextPageURL(req, p.Messages[len(p.Messages)-1].Ref())
	}
	return req.Render("customer-quarantine", p)
}

// quarantinedMessagePage is the template data for one quarantined message.
type quarantinedMessagePage struct {
	web.Frame
	Mail wire.Quarantined
	Gone bool // the message is no longer in quarantine
	ID   string
}

// showQuarantinedMessage shows one quarantined message, and is the target of links in notifications. It changes
// nothing, because mail scanners that open links would otherwise release every message.
func showQuarantinedMessage(req *web.Request) error {
	p := &quarantinedMessagePage{Title: req.Text("menu.quarantine"), Current: "quarantine", ID: req.HTTP.PathValue("id")}
	copies, err := req.API.Quarantined(req.Ctx, p.ID)
	switch kind := mail.KindOf(err); {
	case err == nil:
		p.Mail = copies[0]
	case kind == mail.NotFound, kind == mail.Invalid:
		p.Gone = true
		return req.RenderStatus("customer-quarantine-message", http.StatusNotFound, p)
	default:
		return err
	}
	return req.Render("customer-quarantine-message", p)
}

// parseQuarantineAction reads the posted action. It applies to the message whose button was pressed, to all matching
// messages, or to the checked ones. selection holds the form fields that select the same messages again.
func parseQuarantineAction(req *web.Request) (a wire.Action, selection url.Values, err error) {
	if err := req.HTTP.ParseForm(); err != nil {
		return a, nil, mail.Fail(mail.Invalid, err.Error())
	}
	f := req.HTTP.PostForm
	a = wire.Action{Action: "release", Learn: req.Me.Role != "reader", AllowSender: f.Get("allow") != ""} // a mailbox user trains only their own mailbox
	if f.Get("drop") != "" || f.Get("all") == "drop" {
		a = wire.Action{Action: "remove"}
	}
	switch id := cmp.Or(f.Get("drop"), f.Get("free"), f.Get("let"), f.Get("allow")); {
	case id != "":
		a.IDs = []string{id}
	case f.Get("every_page") != "":
		a.Filter, a.Learn = &wire.Filter{}, false           // the user may not have seen these messages
		a.At, _ = time.Parse(time.RFC3339Nano, f.Get("at")) // zero until confirmed
		*a.Filter, selection, err = quarantineFilter(req)
		selection.Set("every_page", "yes")
		selection.Set("at", time.Now().UTC().Format(time.RFC3339Nano)) // excludes mail that arrives after the count
		return a, selection, err
	default:
		a.IDs = slices.Compact(slices.Sorted(slices.Values(f["id"])))
	}
	return a, url.Values{"id": a.IDs}, nil
}

// actOnQuarantine releases or removes quarantined messages. It asks for confirmation before it releases mail that may
// be harmful, or acts on all matching messages.
func actOnQuarantine(req *web.Request) error {
	a, selection, err := parseQuarantineAction(req)
	if err != nil {
		return err
	}
	returnURL := strings.TrimSuffix(req.Base+"/quarantine?"+req.Form("back"), "?")
	if len(a.IDs) == 0 && a.Filter == nil {
		return req.Caution(returnURL, req.Text("quarantine.none-selected"))
	}
	if a.Filter != nil && a.At.IsZero() || a.Action == "release" && req.Form("all") != "let" {
		preview, err := req.API.ActOnQuarantine(req.Ctx, wire.Action{Action: a.Action, IDs: a.IDs, Filter: a.Filter, DryRun: true}, nil)
		if err != nil && mail.KindOf(err) != mail.Denied && mail.KindOf(err) != mail.NotFound {
			return err
		}
		if a.Filter != nil && preview.Done == 0 {
			return req.Caution(returnURL, req.Text("quarantine.not-done-why"))
		}
		if preview.Unsafe > 0 || a.Filter != nil {
			selection.Set("back", req.Form("back"))
			return confirmQuarantineAction(req, a, &quarantineConfirmPage{Hidden: selection, Total: preview.Done, Unsafe: preview.Unsafe, Back: returnURL})
		}
	}
	result, err := req.API.ActOnQuarantine(req.Ctx, a, nil)
	if err != nil && mail.KindOf(err) != mail.Denied && mail.KindOf(err) != mail.NotFound {
		return err
	}
	if result.Done == 0 && err != nil {
		return req.RedirectWithNote(returnURL, web.Note{Kind: "wrong", Text: req.Text("quarantine.not-done") + " " + req.Text("quarantine.not-done-why")})
	}
	return req.RedirectWithNote(returnURL, quarantineNote(req, a, result))
}

// quarantineNote describes the result of an action.
func quarantineNote(req *web.Request, a wire.Action, result wire.Progress) web.Note {
	n := web.Note{Kind: "ok", Text: req.Text("quarantine.released", "count", result.Done)}
	if a.Learn && result.Unsafe > 0 {
		n.Text += " " + req.Text("quarantine.not-trained", "count", result.Unsafe)
	}
	if a.Action == "remove" {
		n.Text = req.Text("quarantine.removed", "count", result.Done)
		if ownsAccount := req.Me.Role != "reader" && req.Me.Address == ""; ownsAccount && result.Done > 0 && a.Filter == nil && len(a.IDs) <= maxUndoIDs {
			n.Undo, n.UndoLabel = req.Base+"/quarantine/back?"+url.Values{"id": a.IDs}.Encode(), req.Text("quarantine.undo")
		}
	}
	if result.Done < max(result.Seen, int64(len(a.IDs))) {
		n.Kind, n.Text = "look", n.Text+" "+req.Text("quarantine.rest")
	}
	for _, sender := range result.Senders {
		n.Text += " " + req.Text("quarantine.sender-"+sender.Result, "sender", sender.Address)
		n.Undo, n.UndoLabel = req.Base+"/senders", req.Text("senders.title")
		if sender.Result != wire.SenderAllowed {
			n.Kind = "look"
		}
	}
	return n
}

// quarantineConfirmPage is the template data for confirming an action on quarantined mail.
type quarantineConfirmPage struct {
	web.Frame
	Remove, AllPages bool
	Hidden           url.Values         // the whole selection
	Total, Unsafe    int64              // these count only the messages that the user may act on
	Messages         []wire.Quarantined // the unsafe ones, unless AllPages is set
	Back             string
}

func confirmQuarantineAction(req *web.Request, a wire.Action, p *quarantineConfirmPage) error {
	p.Frame = web.Frame{Title: req.Text("menu.quarantine"), Current: "quarantine"}
	p.Remove, p.AllPages = a.Action == "remove", a.Filter != nil
	for _, id := range a.IDs[:min(len(a.IDs), quarantinePageSize)] {
		copies, _ := req.API.Quarantined(req.Ctx, id) // a message that cannot be listed is still counted in p.Unsafe
		if len(copies) > 0 && copies[0].Apart != "" && copies[0].Barred == "" {
			p.Messages = append(p.Messages, copies[0])
		}
	}
	return req.Render("customer-quarantine-confirm", p)
}

const maxUndoIDs = 25 // message IDs in the undo link of a web.Note

// restorePage is the template data for confirming that removed messages return to the quarantine.
type restorePage struct {
	web.Frame
	IDs []string
}

func showRestore(req *web.Request) error {
	return req.Render("customer-quarantine-restore", &restorePage{Title: req.Text("quarantine.undo"), Current: "quarantine", IDs: req.HTTP.URL.Query()["id"]})
}

// restoreQuarantined moves removed messages back into the quarantine.
func restoreQuarantined(req *web.Request) error {
	req.HTTP.ParseForm()
	result, err := req.API.Act(req.Ctx, wire.Action{Action: "requeue", IDs: req.HTTP.PostForm["id"]}, nil)
	if err != nil {
		return err
	}
	text := req.Text("quarantine.restored", "count", result.Done)
	if rest := result.Seen - result.Done; rest > 0 {
		return req.Caution(req.Base+"/quarantine", text+" "+req.Text("quarantine.not-restored", "count", rest))
	}
	return req.Confirm(req.Base+"/quarantine", text)
}
