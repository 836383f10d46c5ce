package portal

import (
	"net/http"
	"net/url"
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

const hisShown = 25 // messages in quarantine on a page: each is read for its subject

type customerQuarantinePage struct {
	Frame
	To, From string
	Mails    []wire.Quarantined
	Next     string
	Begun    bool
	Query    string // of this page, for whoever comes back to it
}

func customerQuarantine(v *visit) error {
	p := &customerQuarantinePage{Frame: Frame{Title: v.say("menu.quarantine"), Current: "quarantine"},
		To: v.query("to"), From: v.query("from"), Begun: v.query("after") != "", Query: v.r.URL.RawQuery}
	f := wire.Filter{Account: v.login(), Recipient: partly(p.To), Sender: partly(p.From)}
	var more bool
	var err error
	if p.Mails, more, err = all(v.api.QuarantineWords(v.ctx, f, clientPage(v.query("after"), hisShown+1)), hisShown); err != nil {
		return err
	}
	if more {
		last := p.Mails[len(p.Mails)-1]
		p.Next = v.further("quarantine/" + string(last.Account) + ":" + last.QueueID)
	}
	return v.show("customer-quarantine", p)
}

type customerKeptPage struct {
	Frame
	Mail wire.Quarantined
	Gone bool // it is not there any more
	ID   string
}

// customerKept is where the links of letters lead. It does nothing until a button is pressed: programs
// that look at links would let all mail out otherwise.
func customerKept(v *visit) error {
	p := &customerKeptPage{Frame: Frame{Title: v.say("menu.quarantine"), Current: "quarantine"}, ID: v.r.PathValue("id")}
	all, err := v.api.Quarantined(v.ctx, p.ID)
	switch kind := mail.KindOf(err); {
	case err == nil:
		p.Mail = all[0]
	case kind == mail.NotFound, kind == mail.Invalid:
		p.Gone = true
		return v.showAs("customer-kept", http.StatusNotFound, p)
	default:
		return err
	}
	return v.show("customer-kept", p)
}

// customerJudge releases or removes messages. A button names one; those at the end are for all that are
// ticked.
func customerJudge(v *visit) error {
	if err := v.r.ParseForm(); err != nil {
		return mail.Fail(mail.Invalid, err.Error())
	}
	f := v.r.PostForm
	back := v.base + "/quarantine"
	if q := f.Get("back"); q != "" {
		back += "?" + q
	}
	a := wire.Action{Action: "release", Learn: v.me.Role != "reader"} // the filter learns for the whole account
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
		return v.did(back, Note{Kind: "look", Text: v.say("quarantine.none-picked")})
	}
	done, err := v.api.ActOnQuarantine(v.ctx, a, nil)
	if err != nil && mail.KindOf(err) != mail.Denied && mail.KindOf(err) != mail.NotFound {
		return err
	}
	n := Note{Kind: "ok", Text: v.say("quarantine.released", "count", done.Done)}
	if a.Action == "remove" {
		n.Text = v.say("quarantine.removed", "count", done.Done)
		if v.me.Role != "reader" && len(a.IDs) <= maxUndone {
			n.Undo, n.Word = v.base+"/quarantine/back?"+url.Values{"id": a.IDs}.Encode(), v.say("quarantine.undo")
		}
	}
	switch {
	case done.Done == 0 && err != nil:
		n = Note{Kind: "wrong", Text: v.say("quarantine.not-done") + " " + v.say("quarantine.not-done-why")}
	case done.Done < int64(len(a.IDs)):
		n.Kind, n.Text = "look", n.Text+" "+v.say("quarantine.rest")
	}
	return v.did(back, n)
}

const maxUndone = 25 // IDs that a note can carry

type undonePage struct {
	Frame
	IDs []string
}

func customerBackPage(v *visit) error {
	return v.show("customer-back", &undonePage{Frame: Frame{Title: v.say("quarantine.undo"), Current: "quarantine"}, IDs: v.r.URL.Query()["id"]})
}

// customerBack puts removed messages back into the quarantine.
func customerBack(v *visit) error {
	v.r.ParseForm()
	done, err := v.api.Act(v.ctx, wire.Action{Action: "requeue", IDs: v.r.PostForm["id"]}, nil)
	if err != nil {
		return err
	}
	return v.did(v.base+"/quarantine", Note{Kind: "ok", Text: v.say("quarantine.back", "count", done.Done)})
}
