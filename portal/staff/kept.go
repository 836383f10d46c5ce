package staff

import (
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// Quarantine of all customers together.
func keptPages(s *web.Site) {
	s.HandleStaff("GET /quarantine", keptPage)
	s.HandleOperatorForm("/quarantine/act", askKeptPage, actOnKept)
}

const keptRows = 25 // on a page: each is opened for its subject

type keptPageData struct {
	web.Frame
	Fields web.Fields
	Rows   []wire.Quarantined
	More   string
	First  string
	Wrong  string
	Any    bool
	Query  url.Values // the filter, for "all that match"
}

// keptFilter is what the address or a form asks for.
func keptFilter(v *web.Request) wire.Filter {
	value := func(name string) string { return strings.TrimSpace(v.HTTP.FormValue(name)) }
	return wire.Filter{Account: mail.Login(value("account")), Domain: value("domain"), Sender: web.AddressPattern(value("sender")), Recipient: web.AddressPattern(value("recipient"))}
}

var keptFields = []string{"account", "domain", "sender", "recipient"}

func keptPage(v *web.Request) error {
	p := &keptPageData{Frame: web.Frame{Title: "Quarantine", Current: "quarantine"}, Fields: web.Fields{Values: v.HTTP.URL.Query()}, Query: url.Values{}}
	for _, name := range keptFields {
		if value := v.Query(name); value != "" {
			p.Query.Set(name, value)
			p.Any = true
		}
	}
	rows, more, err := web.Collect(v.API.QuarantineRead(v.Ctx, keptFilter(v), client.Page{After: v.Query("after"), Limit: keptRows + 1}), keptRows)
	if kind := mail.KindOf(err); err != nil && (kind == mail.Invalid || kind == mail.NotFound) {
		p.Wrong = err.Error()
		return v.RenderStatus("quarantine", wire.StatusOf(mail.Invalid), p)
	}
	if err != nil {
		return err
	}
	if p.Rows = rows; more {
		last := rows[len(rows)-1]
		p.More = urlWith(v) + mark(urlWith(v)) + url.Values{"after": {"quarantine/" + string(last.Account) + ":" + last.QueueID}}.Encode()
	}
	if v.Query("after") != "" {
		p.First = urlWith(v)
	}
	return v.Render("quarantine", p)
}

func askKeptPage(v *web.Request) error { return askKept(v, nil) }

// keptAction is what a form or an address asks for.
func keptAction(v *web.Request) wire.Action {
	v.HTTP.ParseForm()
	a := wire.Action{Action: v.HTTP.FormValue("do"), IDs: v.HTTP.Form["id"], Learn: v.HTTP.FormValue("learn") != ""}
	if v.HTTP.FormValue("all") != "" {
		f := keptFilter(v)
		a.IDs, a.Filter, a.All = nil, &f, f == (wire.Filter{})
		a.At, _ = time.Parse(time.RFC3339Nano, v.HTTP.FormValue(fieldAt)) // nobody has seen what came later
	}
	return a
}

// askKept counts what would be done, and says so.
func askKept(v *web.Request, wrong error) error {
	a := keptAction(v)
	if len(a.IDs) == 0 && a.Filter == nil {
		return v.RedirectWithNote("/quarantine", web.Note{Kind: "look", Text: "Select messages first, or choose all matching messages."})
	}
	if a.Action != "release" && a.Action != "remove" {
		return web.NotFound()
	}
	if a.Filter != nil && a.At.IsZero() {
		a.At = time.Now()
	}
	a.DryRun = true
	n, err := v.API.ActOnQuarantine(v.Ctx, a, nil)
	if err != nil {
		return err
	}
	count := plural(v, int(n.Seen), "message")
	p := &surePage{Frame: web.Frame{Current: "quarantine"}, Head: "Release " + count + "?", To: "/quarantine/act", Back: "/quarantine", Word: "Release " + count, Reason: "Reason",
		What: []string{"The messages will be delivered to their original recipients.", "The spam classifier will not be trained."}, Undo: "Not possible. Delivered messages cannot be recalled."}
	if a.Action == "remove" {
		p.Head, p.Word, p.Danger = "Remove "+count+"?", "Remove "+count, true
		p.What[0], p.Undo = "The messages will not be delivered, and the senders will not be notified.", "You can restore a message from History while it is still in the trash."
	}
	if a.Learn {
		p.What[1] = map[string]string{"release": "These customers’ classifiers will be trained to treat similar mail as legitimate.", "remove": "These customers’ classifiers will be trained to treat similar mail as spam."}[a.Action]
	}
	if n.Seen == 0 {
		return v.RedirectWithNote("/quarantine", web.Note{Kind: "look", Text: "The selected messages are no longer in quarantine."})
	}
	v.HTTP.ParseForm()
	for _, name := range append([]string{"do", "learn", "all", "id"}, keptFields...) {
		for _, value := range v.HTTP.Form[name] {
			p.Hidden = append(p.Hidden, [2]string{name, value})
		}
	}
	if !a.At.IsZero() {
		p.Hidden = append(p.Hidden, [2]string{fieldAt, a.At.UTC().Format(time.RFC3339Nano)})
	}
	return askConfirmation(v, p, wrong)
}

func actOnKept(v *web.Request) error {
	a := keptAction(v)
	a.Reason = v.Form("reason")
	n, err := v.API.ActOnQuarantine(v.Ctx, a, nil)
	if err != nil {
		return askKept(v, err)
	}
	done := map[string]string{"release": " released.", "remove": " removed."}[a.Action]
	note := web.Note{Kind: "ok", Text: plural(v, int(n.Done), "message") + done}
	if left := n.Seen - n.Done; left > 0 {
		note.Kind, note.Text = "look", note.Text+" "+plural(v, int(left), "message")+" skipped: "
		for i, e := range n.Errors {
			if i == 3 {
				break
			}
			note.Text += e + ". "
		}
	}
	return v.RedirectWithNote("/quarantine", note)
}
