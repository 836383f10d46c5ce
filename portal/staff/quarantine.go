package staff

import (
	"cmp"
	"errors"
	"net/url"
	"slices"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// registerQuarantine registers the staff view of all customers' quarantined mail.
func registerQuarantine(s *web.Site) {
	s.HandleStaff("GET /quarantine", showQuarantine)
	s.HandleStaff("GET /quarantine/act", showQuarantineAction) // the API decides what each role may do
	s.HandleStaff("POST /quarantine/act", actOnQuarantine)
}

const quarantinePageSize = 25 // small, because each message is opened to read its subject

// quarantinePage is the template data of the list of quarantined mail.
type quarantinePage struct {
	web.Frame
	Fields    web.Fields
	Rows      []wire.Quarantined
	NextURL   string
	First     string
	Error     string
	HasFilter bool
	Query     url.Values // the filter, for actions on all matching messages
}

// quarantineFilter reads the filter from the query or the posted form.
func quarantineFilter(req *web.Request) (f wire.Filter, err error) {
	value := func(name string) string { return strings.TrimSpace(req.HTTP.FormValue(name)) }
	f = wire.Filter{Account: mail.Login(value("account")), Domain: value("domain"), From: value("sender"), Recipient: web.AddressPattern(value("recipient")),
		Subject: value("subject")}
	f.Since, f.Until, err = req.Period()
	return f, err
}

var quarantineFilterFields = []string{"account", "domain", "sender", "recipient", "subject", "since", "until"}

// quarantineQuery returns the filter fields that are set in the query or the posted form.
func quarantineQuery(req *web.Request) url.Values {
	q := url.Values{}
	for _, name := range quarantineFilterFields {
		if value := strings.TrimSpace(req.HTTP.FormValue(name)); value != "" {
			q.Set(name, value)
		}
	}
	return q
}

// quarantineURL returns the URL of the list from which an action was started.
func quarantineURL(req *web.Request) string {
	return strings.TrimSuffix("/quarantine?"+quarantineQuery(req).Encode(), "?")
}

func showQuarantine(req *web.Request) error {
	p := &quarantinePage{Title: "Quarantine", Current: "quarantine", Fields: web.Fields{Values: req.HTTP.URL.Query()}, Query: quarantineQuery(req)}
	p.HasFilter = len(p.Query) > 0
	var rows []wire.Quarantined
	var more bool
	f, err := quarantineFilter(req)
	if err == nil {
		rows, more, err = web.Collect(req.API.QuarantinePreviewsNewestFirst(req.Ctx, f, client.Page{After: req.Query("after"), Limit: quarantinePageSize + 1}), quarantinePageSize)
	}
	if kind := mail.KindOf(err); err != nil && (kind == mail.Invalid || kind == mail.NotFound) {
		p.Error = err.Error()
		return req.RenderStatus("quarantine", wire.StatusOf(mail.Invalid), p)
	}
	if err != nil {
		return err
	}
	if p.Rows = rows; more {
		p.NextURL = urlWith(req, "after", rows[len(rows)-1].Ref())
	}
	if req.Query("after") != "" {
		p.First = urlWith(req)
	}
	return req.Render("quarantine", p)
}

func showQuarantineAction(req *web.Request) error { return confirmQuarantineAction(req, nil) }

// parseQuarantineAction reads the action and its selection from the query or the posted form.
func parseQuarantineAction(req *web.Request) (wire.Action, error) {
	req.HTTP.ParseForm()
	a := wire.Action{Action: req.HTTP.FormValue("do"), IDs: req.HTTP.Form["id"], Learn: req.HTTP.FormValue("learn") != ""}
	if a.Action == "allow" {
		a.Action = "release"
		a.AllowSender = req.Me.Can("act-on-quarantine") // it reveals the From address, so other roles type the sender
	}
	if req.HTTP.FormValue("all") != "" {
		f, err := quarantineFilter(req)
		if err != nil {
			return a, err
		}
		a.IDs, a.Filter, a.All = nil, &f, f == (wire.Filter{})
		a.At, _ = time.Parse(time.RFC3339Nano, req.HTTP.FormValue(fieldAt)) // exclude later mail, which the user has not seen
	}
	return a, nil
}

// confirmQuarantineAction counts the affected messages in a dry run and asks for confirmation.
func confirmQuarantineAction(req *web.Request, formErr error) error {
	a, err := parseQuarantineAction(req)
	if err != nil {
		return err
	}
	if len(a.IDs) == 0 && a.Filter == nil {
		return req.Caution(quarantineURL(req), "Select messages first, or choose all matching messages.")
	}
	if a.Action != "release" && a.Action != "remove" {
		return web.NotFound()
	}
	allows := req.HTTP.FormValue("do") == "allow"
	if a.Filter != nil && allows {
		return req.Caution(quarantineURL(req), "To allow senders, select individual messages instead of all matches.")
	}
	var customer mail.Login
	if allows && !a.AllowSender {
		if customer, err = soleCustomer(req, a.IDs); err != nil {
			return req.Caution(quarantineURL(req), "Nothing was released: "+err.Error()+".")
		}
	}
	if a.Filter != nil && a.At.IsZero() {
		a.At = time.Now()
	}
	a.DryRun = true
	result, err := req.API.ActOnQuarantine(req.Ctx, a, nil)
	if err != nil {
		return err
	}
	count := plural(result.Done, "message")
	p := &confirmationPage{Current: "quarantine", Heading: "Release " + count + "?", Action: "/quarantine/act", Back: quarantineURL(req), Label: "Release " + count, Reason: "Reason",
		Effects: []string{"The messages will be delivered to their original recipients.", "The spam classifier will not be trained."}, Undo: "Not possible. Delivered messages cannot be recalled."}
	p.Customer = customer
	if a.Action == "remove" {
		p.Heading, p.Label, p.Danger = "Remove "+count+"?", "Remove "+count, true
		p.Effects[0], p.Undo = "The messages will not be delivered, and the senders will not be notified.", "You can restore a message from History while it is still in the trash."
	}
	if a.Learn {
		p.Effects[1] = map[string]string{"release": "These customers’ classifiers will be trained to treat similar mail as legitimate.", "remove": "These customers’ classifiers will be trained to treat similar mail as spam."}[a.Action]
	}
	if a.Filter != nil {
		p.Effects = append(p.Effects, "This applies to every page of the list, for "+cmp.Or(req.HTTP.FormValue("account"), "all customers")+".")
	}
	if result.Unsafe > 0 {
		p.Label, p.Danger = p.Label+" anyway", true
		p.Effects = append(p.Effects, "This releases "+count+", of which "+result.DescribeUnsafe()+". Such mail never trains the classifier.")
	}
	for _, sender := range result.Senders {
		p.Effects = append(p.Effects, "Sender: "+sender.Describe(true)+".")
	}
	if result.Barred > 0 {
		barred := "Your role can release only spam. Ask an operator about " + plural(result.Barred, "selected message") + "."
		if p.Effects = append(p.Effects, barred); result.Done == 0 {
			return req.Caution(quarantineURL(req), barred)
		}
	}
	if result.Done == 0 {
		return req.Caution(quarantineURL(req), "The selected messages are no longer in quarantine.")
	}
	req.HTTP.ParseForm()
	for _, name := range append([]string{"do", "learn", "all", "id"}, quarantineFilterFields...) {
		for _, value := range req.HTTP.Form[name] {
			p.Hidden = append(p.Hidden, [2]string{name, value})
		}
	}
	if !a.At.IsZero() {
		p.Hidden = append(p.Hidden, [2]string{fieldAt, a.At.UTC().Format(time.RFC3339Nano)})
	}
	return renderConfirmation(req, p, formErr)
}

// soleCustomer returns the customer in whose quarantine, or in whose users' quarantines, all selected copies are.
func soleCustomer(req *web.Request, refs []string) (customer mail.Login, err error) {
	for _, ref := range refs {
		queue, _, _ := strings.Cut(ref, ":")
		a, err := req.API.Account(req.Ctx, mail.Login(strings.TrimPrefix(queue, "quarantine/")))
		if err != nil {
			return "", err
		}
		login := cmp.Or(a.Owner, a.Login)
		if customer != "" && customer != login {
			return "", errors.New("to allow a sender, select the mail of one customer")
		}
		customer = login
	}
	return customer, nil
}

const maxNoteErrors = 3 // quoted in the note after an action

func actOnQuarantine(req *web.Request) error {
	a, err := parseQuarantineAction(req)
	if err != nil {
		return err
	}
	a.Reason = req.Form("reason")
	var allowed wire.ListResult
	if customer := req.Form("customer"); customer != "" { // first, so that the form can be corrected
		allowed, err = req.PutEntry(wire.ListPut{Account: mail.Login(customer)})
		wasAllowed := allowed.Was != nil && allowed.Was.List == wire.ListAllow
		if err != nil && !wasAllowed {
			return confirmQuarantineAction(req, err)
		}
	}
	result, err := req.API.ActOnQuarantine(req.Ctx, a, nil)
	if err != nil {
		return confirmQuarantineAction(req, err)
	}
	verb := map[string]string{"release": " released.", "remove": " removed."}[a.Action]
	note := web.Note{Kind: "ok", Text: plural(result.Done, "message") + verb}
	if allowed.Entry.Whom != "" {
		note.Text += " " + allowed.Entry.Whom + " is on the allowlist."
		note = withListWarnings(note, &allowed)
	}
	if a.Learn && result.Unsafe > 0 {
		note.Text += " The classifier was not trained on " + plural(result.Unsafe, "unsafe message") + "."
	}
	if a.AllowSender {
		refused := slices.DeleteFunc(slices.Clone(result.Senders), func(r wire.SenderResult) bool { return r.Result == wire.SenderAllowed })
		note.Text += " " + plural(len(result.Senders)-len(refused), "sender") + " allowed."
		if len(refused) > 0 {
			note.Kind, note.Text = "look", note.Text+" "+plural(len(refused), "sender")+" not allowed ("+refused[0].Describe(false)+")."
		}
	}
	if skipped := result.Seen - result.Done; skipped > 0 {
		note.Kind, note.Text = "look", note.Text+" "+plural(skipped, "message")+" skipped. "
		for i, e := range result.Errors {
			if i == maxNoteErrors {
				note.Text += "Select the remaining messages again to see their errors."
				break
			}
			note.Text += e + ". "
		}
	}
	return req.RedirectWithNote(quarantineURL(req), note)
}
