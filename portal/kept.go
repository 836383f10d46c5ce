package portal

import (
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Quarantine of all customers together.
func (s *Server) keptPages() {
	s.office("GET /quarantine", keptPage)
	s.change("/quarantine/act", askKeptPage, actOnKept)
}

const keptRows = 25 // on a page: each is opened for its subject

type keptPageData struct {
	Frame
	Fields Fields
	Rows   []wire.Quarantined
	More   string
	First  string
	Wrong  string
	Any    bool
	Query  url.Values // the filter, for "all that match"
}

// keptFilter is what the address or a form asks for.
func (v *visit) keptFilter() wire.Filter {
	value := func(name string) string { return strings.TrimSpace(v.r.FormValue(name)) }
	return wire.Filter{Account: mail.Login(value("account")), Domain: value("domain"), Sender: partly(value("sender")), Recipient: partly(value("recipient"))}
}

var keptFields = []string{"account", "domain", "sender", "recipient"}

func keptPage(v *visit) error {
	p := &keptPageData{Frame: Frame{Title: "Quarantine", Current: "quarantine"}, Fields: Fields{Values: v.r.URL.Query()}, Query: url.Values{}}
	for _, name := range keptFields {
		if value := v.query(name); value != "" {
			p.Query.Set(name, value)
			p.Any = true
		}
	}
	rows, more, err := all(v.api.QuarantineRead(v.ctx, v.keptFilter(), client.Page{After: v.query("after"), Limit: keptRows + 1}), keptRows)
	if kind := mail.KindOf(err); err != nil && (kind == mail.Invalid || kind == mail.NotFound) {
		p.Wrong = err.Error()
		return v.showAs("quarantine", wire.StatusOf(mail.Invalid), p)
	}
	if err != nil {
		return err
	}
	if p.Rows = rows; more {
		last := rows[len(rows)-1]
		p.More = v.with() + mark(v.with()) + url.Values{"after": {"quarantine/" + string(last.Account) + ":" + last.QueueID}}.Encode()
	}
	if v.query("after") != "" {
		p.First = v.with()
	}
	return v.show("quarantine", p)
}

func askKeptPage(v *visit) error { return askKept(v, nil) }

// keptAction is what a form or an address asks for.
func (v *visit) keptAction() wire.Action {
	v.r.ParseForm()
	a := wire.Action{Action: v.r.FormValue("do"), IDs: v.r.Form["id"], Learn: v.r.FormValue("learn") != ""}
	if v.r.FormValue("all") != "" {
		f := v.keptFilter()
		a.IDs, a.Filter, a.All = nil, &f, f == (wire.Filter{})
		a.At, _ = time.Parse(time.RFC3339Nano, v.r.FormValue(fieldAt)) // nobody has seen what came later
	}
	return a
}

// askKept counts what would be done, and says so.
func askKept(v *visit, wrong error) error {
	a := v.keptAction()
	if len(a.IDs) == 0 && a.Filter == nil {
		return v.did("/quarantine", Note{Kind: "look", Text: "Select messages first, or choose all matching messages."})
	}
	if a.Action != "release" && a.Action != "remove" {
		return noPage()
	}
	if a.Filter != nil && a.At.IsZero() {
		a.At = time.Now()
	}
	a.DryRun = true
	n, err := v.api.ActOnQuarantine(v.ctx, a, nil)
	if err != nil {
		return err
	}
	count := v.plural(int(n.Seen), "message")
	p := &surePage{Frame: Frame{Current: "quarantine"}, Head: "Release " + count + "?", To: "/quarantine/act", Back: "/quarantine", Word: "Release " + count, Reason: "Reason",
		What: []string{"The messages will be delivered to their original recipients.", "The spam classifier will not be trained."}, Undo: "Not possible. Delivered messages cannot be recalled."}
	if a.Action == "remove" {
		p.Head, p.Word, p.Danger = "Remove "+count+"?", "Remove "+count, true
		p.What[0], p.Undo = "The messages will not be delivered, and the senders will not be notified.", "You can restore a message from History while it is still in the trash."
	}
	if a.Learn {
		p.What[1] = map[string]string{"release": "These customers’ classifiers will be trained to treat similar mail as legitimate.", "remove": "These customers’ classifiers will be trained to treat similar mail as spam."}[a.Action]
	}
	if n.Seen == 0 {
		return v.did("/quarantine", Note{Kind: "look", Text: "The selected messages are no longer in quarantine."})
	}
	v.r.ParseForm()
	for _, name := range append([]string{"do", "learn", "all", "id"}, keptFields...) {
		for _, value := range v.r.Form[name] {
			p.Hidden = append(p.Hidden, [2]string{name, value})
		}
	}
	if !a.At.IsZero() {
		p.Hidden = append(p.Hidden, [2]string{fieldAt, a.At.UTC().Format(time.RFC3339Nano)})
	}
	return v.sure(p, wrong)
}

func actOnKept(v *visit) error {
	a := v.keptAction()
	a.Reason = v.form("reason")
	n, err := v.api.ActOnQuarantine(v.ctx, a, nil)
	if err != nil {
		return askKept(v, err)
	}
	done := map[string]string{"release": " released.", "remove": " removed."}[a.Action]
	note := Note{Kind: "ok", Text: v.plural(int(n.Done), "message") + done}
	if left := n.Seen - n.Done; left > 0 {
		note.Kind, note.Text = "look", note.Text+" "+v.plural(int(left), "message")+" skipped: "
		for i, e := range n.Errors {
			if i == 3 {
				break
			}
			note.Text += e + ". "
		}
	}
	return v.did("/quarantine", note)
}
