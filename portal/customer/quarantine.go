package customer

import (
	"net/http"
	"net/url"
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

const hisShown = 25 // messages in quarantine on a page: each is read for its subject

type customerQuarantinePage struct {
	web.Frame
	To, From string
	Mails    []wire.Quarantined
	Next     string
	Begun    bool
	Query    string // of this page, for whoever comes back to it
}

func customerQuarantine(v *web.Request) error {
	p := &customerQuarantinePage{Frame: web.Frame{Title: v.Text("menu.quarantine"), Current: "quarantine"},
		To: v.Query("to"), From: v.Query("from"), Begun: v.Query("after") != "", Query: v.HTTP.URL.RawQuery}
	f := wire.Filter{Account: v.Login(), Recipient: web.AddressPattern(p.To), Sender: web.AddressPattern(p.From)}
	var more bool
	var err error
	if p.Mails, more, err = web.Collect(v.API.QuarantineWords(v.Ctx, f, web.ClientPage(v.Query("after"), hisShown+1)), hisShown); err != nil {
		return err
	}
	if more {
		last := p.Mails[len(p.Mails)-1]
		p.Next = further(v, "quarantine/"+string(last.Account)+":"+last.QueueID)
	}
	return v.Render("customer-quarantine", p)
}

type customerKeptPage struct {
	web.Frame
	Mail wire.Quarantined
	Gone bool // it is not there any more
	ID   string
}

// customerKept is where the links of letters lead. It does nothing until a button is pressed: programs
// that look at links would let all mail out otherwise.
func customerKept(v *web.Request) error {
	p := &customerKeptPage{Frame: web.Frame{Title: v.Text("menu.quarantine"), Current: "quarantine"}, ID: v.HTTP.PathValue("id")}
	all, err := v.API.Quarantined(v.Ctx, p.ID)
	switch kind := mail.KindOf(err); {
	case err == nil:
		p.Mail = all[0]
	case kind == mail.NotFound, kind == mail.Invalid:
		p.Gone = true
		return v.RenderStatus("customer-kept", http.StatusNotFound, p)
	default:
		return err
	}
	return v.Render("customer-kept", p)
}

// customerJudge releases or removes messages. A button names one; those at the end are for all that are
// ticked.
func customerJudge(v *web.Request) error {
	if err := v.HTTP.ParseForm(); err != nil {
		return mail.Fail(mail.Invalid, err.Error())
	}
	f := v.HTTP.PostForm
	back := v.Base + "/quarantine"
	if q := f.Get("back"); q != "" {
		back += "?" + q
	}
	a := wire.Action{Action: "release", Learn: v.Me.Role != "reader"} // the filter learns for the whole account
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
		return v.RedirectWithNote(back, web.Note{Kind: "look", Text: v.Text("quarantine.none-picked")})
	}
	done, err := v.API.ActOnQuarantine(v.Ctx, a, nil)
	if err != nil && mail.KindOf(err) != mail.Denied && mail.KindOf(err) != mail.NotFound {
		return err
	}
	n := web.Note{Kind: "ok", Text: v.Text("quarantine.released", "count", done.Done)}
	if a.Action == "remove" {
		n.Text = v.Text("quarantine.removed", "count", done.Done)
		if v.Me.Role != "reader" && len(a.IDs) <= maxUndone {
			n.Undo, n.Word = v.Base+"/quarantine/back?"+url.Values{"id": a.IDs}.Encode(), v.Text("quarantine.undo")
		}
	}
	switch {
	case done.Done == 0 && err != nil:
		n = web.Note{Kind: "wrong", Text: v.Text("quarantine.not-done") + " " + v.Text("quarantine.not-done-why")}
	case done.Done < int64(len(a.IDs)):
		n.Kind, n.Text = "look", n.Text+" "+v.Text("quarantine.rest")
	}
	return v.RedirectWithNote(back, n)
}

const maxUndone = 25 // IDs that a note can carry

type undonePage struct {
	web.Frame
	IDs []string
}

func customerBackPage(v *web.Request) error {
	return v.Render("customer-back", &undonePage{Frame: web.Frame{Title: v.Text("quarantine.undo"), Current: "quarantine"}, IDs: v.HTTP.URL.Query()["id"]})
}

// customerBack puts removed messages back into the quarantine.
func customerBack(v *web.Request) error {
	v.HTTP.ParseForm()
	done, err := v.API.Act(v.Ctx, wire.Action{Action: "requeue", IDs: v.HTTP.PostForm["id"]}, nil)
	if err != nil {
		return err
	}
	return v.RedirectWithNote(v.Base+"/quarantine", web.Note{Kind: "ok", Text: v.Text("quarantine.back", "count", done.Done)})
}
