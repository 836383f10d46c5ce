package customer

import (
	"net/http"
	"net/url"
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

const quarantinePageSize = 25 // messages in quarantine on a page: each is read for its subject

type quarantinePage struct {
	web.Frame
	To, From    string
	Messages    []wire.Quarantined
	Next        string
	HasPrevious bool
	Query       string // of this page, for whoever comes back to it
}

func showQuarantine(req *web.Request) error {
	p := &quarantinePage{Frame: web.Frame{Title: req.Text("menu.quarantine"), Current: "quarantine"},
		To: req.Query("to"), From: req.Query("from"), HasPrevious: req.Query("after") != "", Query: req.HTTP.URL.RawQuery}
	f := wire.Filter{Account: req.Login(), Recipient: web.AddressPattern(p.To), Sender: web.AddressPattern(p.From)}
	var more bool
	var err error
	if p.Messages, more, err = web.Collect(req.API.QuarantineWords(req.Ctx, f, web.ClientPage(req.Query("after"), quarantinePageSize+1)), quarantinePageSize); err != nil {
		return err
	}
	if more {
		last := p.Messages[len(p.Messages)-1]
		p.Next = nextPageURL(req, "quarantine/"+string(last.Account)+":"+last.QueueID)
	}
	return req.Render("customer-quarantine", p)
}

type quarantinedMessagePage struct {
	web.Frame
	Mail wire.Quarantined
	Gone bool // it is not there any more
	ID   string
}

// showQuarantinedMessage is where the links of letters lead. It does nothing until a button is pressed: programs
// that look at links would let all mail out otherwise.
func showQuarantinedMessage(req *web.Request) error {
	p := &quarantinedMessagePage{Frame: web.Frame{Title: req.Text("menu.quarantine"), Current: "quarantine"}, ID: req.HTTP.PathValue("id")}
	copies, err := req.API.Quarantined(req.Ctx, p.ID)
	switch kind := mail.KindOf(err); {
	case err == nil:
		p.Mail = copies[0]
	case kind == mail.NotFound, kind == mail.Invalid:
		p.Gone = true
		return req.RenderStatus("customer-kept", http.StatusNotFound, p)
	default:
		return err
	}
	return req.Render("customer-kept", p)
}

// actOnQuarantine releases or removes messages. A button names one; those at the end are for all that are
// ticked.
func actOnQuarantine(req *web.Request) error {
	if err := req.HTTP.ParseForm(); err != nil {
		return mail.Fail(mail.Invalid, err.Error())
	}
	f := req.HTTP.PostForm
	returnURL := req.Base + "/quarantine"
	if q := f.Get("back"); q != "" {
		returnURL += "?" + q
	}
	a := wire.Action{Action: "release", Learn: req.Me.Role != "reader"} // the filter learns for the whole account
	switch {
	case f.Get("free") != "":
		a.IDs = []string{f.Get("free")}
	case f.Get("let") != "": // its files are wanted; that says nothing of its words
		a.IDs, a.Learn = []string{f.Get("let")}, false
	case f.Get("drop") != "":
		a.Action, a.Learn, a.IDs = "remove", false, []string{f.Get("drop")}
	case f.Get("all") == "drop":
		a.Action, a.Learn, a.IDs = "remove", false, f["id"]
	default:
		a.IDs = f["id"]
	}
	slices.Sort(a.IDs)
	if a.IDs = slices.Compact(a.IDs); len(a.IDs) == 0 {
		return req.RedirectWithNote(returnURL, web.Note{Kind: "look", Text: req.Text("quarantine.none-picked")})
	}
	result, err := req.API.ActOnQuarantine(req.Ctx, a, nil)
	if err != nil && mail.KindOf(err) != mail.Denied && mail.KindOf(err) != mail.NotFound {
		return err
	}
	n := web.Note{Kind: "ok", Text: req.Text("quarantine.released", "count", result.Done)}
	if a.Action == "remove" {
		n.Text = req.Text("quarantine.removed", "count", result.Done)
		if req.Me.Role != "reader" && len(a.IDs) <= maxUndoIDs {
			n.Undo, n.UndoLabel = req.Base+"/quarantine/back?"+url.Values{"id": a.IDs}.Encode(), req.Text("quarantine.undo")
		}
	}
	switch {
	case result.Done == 0 && err != nil:
		n = web.Note{Kind: "wrong", Text: req.Text("quarantine.not-done") + " " + req.Text("quarantine.not-done-why")}
	case result.Done < int64(len(a.IDs)):
		n.Kind, n.Text = "look", n.Text+" "+req.Text("quarantine.rest")
	}
	return req.RedirectWithNote(returnURL, n)
}

const maxUndoIDs = 25 // IDs that a note can carry

type restorePage struct {
	web.Frame
	IDs []string
}

func showRestore(req *web.Request) error {
	return req.Render("customer-back", &restorePage{Frame: web.Frame{Title: req.Text("quarantine.undo"), Current: "quarantine"}, IDs: req.HTTP.URL.Query()["id"]})
}

// restoreQuarantined puts removed messages back into the quarantine.
func restoreQuarantined(req *web.Request) error {
	req.HTTP.ParseForm()
	result, err := req.API.Act(req.Ctx, wire.Action{Action: "requeue", IDs: req.HTTP.PostForm["id"]}, nil)
	if err != nil {
		return err
	}
	return req.RedirectWithNote(req.Base+"/quarantine", web.Note{Kind: "ok", Text: req.Text("quarantine.back", "count", result.Done)})
}
