package staff

import (
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// registerListsAndSuspensions registers the Rules page and its forms for delivery suspensions and for the
// provider's and customers' blocklists and allowlists.
func registerListsAndSuspensions(s *web.Site) {
	s.HandleStaff("GET /rules", showRules)
	s.HandleStaffForm("put-entry:part", "/rules/add", nil, addListEntry)
	s.HandleStaffForm("remove-entry:part", "/rules/remove", showRemoveListEntry, removeListEntry)
	s.HandleStaffForm("suspend", "/rules/suspend", nil, suspendDelivery)
	s.HandleStaffForm("resume", "/rules/resume", showResume, resumeDelivery)
}

const maxListEntries = 500 // per page

// rulesPage is the template data of the page that lists sender list entries, suspensions and rules.
type rulesPage struct {
	web.Frame
	Account           mail.Login
	Pattern           string
	List              string
	Entries           []wire.ListEntry
	Pager             web.Pager
	Suspensions       []wire.Suspension
	SuspendedByImport int64 // suspensions that are only counted, because there may be thousands
	Rules             []wire.Rule
	Fields            web.Fields
	Form              string // the form to which Fields belongs: "add" or "suspend"
	Question          string // describes the entry that the form would replace
	NeedsConfirmation bool   // the API requires the user to override a safety check
}

func loadRulesPage(req *web.Request, account string) (*rulesPage, error) {
	q := req.HTTP.URL.Query()
	p := &rulesPage{Title: "Rules", Current: "rules", Account: mail.Login(account),
		Pattern: req.Query("whom"), List: req.Query("list"), Fields: web.NewFields("account", account)}
	if q.Has("replace") { // the list shows the entry that the form would replace
		p.Fields.Values, p.Form, p.List = q, "add", ""
	}
	var err error
	p.Entries, p.Pager, err = web.Paginate(req, "/rules", req.API.Entries(req.Ctx, client.ListFilter{Account: string(p.Account), Whom: p.Pattern, List: p.List, All: q.Get("all") != ""}), maxListEntries)
	if err != nil {
		return nil, err
	}
	if p.Rules, err = req.API.Rules(req.Ctx, ""); err != nil {
		return nil, err
	}
	suspensions, err := req.API.Suspensions(req.Ctx)
	for _, s := range suspensions {
		if s.FromImport {
			p.SuspendedByImport++
		} else {
			p.Suspensions = append(p.Suspensions, s)
		}
	}
	return p, err
}

// All reports whether the entries of all customers are shown.
func (p *rulesPage) All() bool {
	u, err := url.Parse(p.Path)
	return err == nil && u.Query().Get("all") != ""
}

// CanRemove reports whether the user may remove an entry. Of the global entries, support can remove only their own.
func (p *rulesPage) CanRemove(e wire.ListEntry) bool {
	if !p.IsSupport() {
		return p.Can("remove-entry")
	}
	return e.Account != "" || e.By == p.Me.Name
}

func showRules(req *web.Request) error {
	p, err := loadRulesPage(req, req.Query("account"))
	if err != nil {
		return err
	}
	return req.Render("rules", p)
}

func renderRulesError(req *web.Request, form string, formErr error) error {
	p, err := loadRulesPage(req, req.Form("account"))
	if err != nil {
		return err
	}
	p.Fields, p.Form = req.PostedFields(), form
	if form == "add" && mail.KindOf(formErr) == mail.Exists {
		p.Fields.Values.Set("replace", req.Form("whom"))
		p.Question = formErr.Error()
		return req.RenderStatus("rules", http.StatusConflict, p)
	}
	if p.NeedsConfirmation = mail.CodeOf(formErr) == mail.CodeConfirmationRequired; p.NeedsConfirmation {
		text := strings.ReplaceAll(formErr.Error(), " (--force)", "") //textmatch: layout; a checkbox replaces the flag
		formErr = mail.Fail(mail.Conflict, text)
	}
	return req.RenderFormError("rules", p, &p.Fields, formErr)
}

// formExpiry returns the expiry time selected in the "hours" field, or the zero time for no expiry.
func formExpiry(req *web.Request) time.Time {
	if d, ok := periodsByHours[req.Form("hours")]; ok {
		return time.Now().Add(d).UTC().Truncate(time.Second)
	}
	return time.Time{}
}

func addListEntry(req *web.Request) error {
	e := wire.ListPut{Account: mail.Login(req.Form("account")), Final: req.Form("final") != "", Until: formExpiry(req)}
	var result wire.ListResult
	_, err := reasonField(req, true)
	if err == nil {
		result, err = req.PutEntry(e)
	}
	if err != nil {
		return renderRulesError(req, "add", err)
	}
	e.ListEntry = result.Entry
	path := "/rules"
	if e.Account != "" {
		path += "?" + url.Values{"account": {string(e.Account)}}.Encode()
	}
	suffix := " is now blocked"
	if e.List == wire.ListAllow {
		suffix = " is now allowed"
	}
	if result.HasWarning(wire.ListOverridden) || result.HasWarning(wire.ListOwnDomain) {
		suffix = " is on the " + result.Entry.List + "list"
	}
	n := web.Note{Kind: "ok", Text: e.Whom + suffix + ".", Undo: "/rules/remove?" + url.Values{"whom": {e.Whom}, "account": {string(e.Account)}}.Encode(), UndoLabel: "Undo…"}
	if e.List != wire.ListAllow {
		warnAboutQueuedMail(req, &e.ListEntry, &n)
	}
	if result.Was != nil {
		n.Undo, n.UndoLabel = "/rules"+web.RestoreQuery(result.Was)+"#add", "Undo…"
	}
	return req.RedirectWithNote(path, withListWarnings(n, &result))
}

// warnAboutQueuedMail adds a warning to n if mail from a newly blocked sender is already queued, because that mail
// is still delivered. The warning links to the messages.
func warnAboutQueuedMail(req *web.Request, e *wire.ListEntry, n *web.Note) {
	f := wire.Filter{Whom: e.Whom, Account: e.Account}
	if !req.Me.Can("act-on-messages") { // which the preview needs
		f.State = wire.StateQueued
		for _, err := range req.API.Messages(req.Ctx, f, client.Page{Limit: 1}) {
			if err == nil {
				n.Kind = "look"
				n.Text += " Mail from this sender is already queued and will still be delivered. Ask an operator to hold or remove it."
			}
		}
		return
	}
	preview, err := req.API.Act(req.Ctx, wire.Action{Action: "hold", Filter: &f, DryRun: true}, nil)
	if err != nil || preview.Done == 0 {
		return // the block succeeded, and the warning is optional
	}
	q := url.Values{"by": {"message"}, "state": {wire.StateQueued}}
	switch {
	case strings.Contains(e.Whom, "@"):
		q.Set("sender", e.Whom)
	case isNetwork(e.Whom):
		q.Set("client", e.Whom)
	default:
		q.Set("sender", "@"+e.Whom)
	}
	if e.Account != "" {
		q.Set("queue", "account/"+string(e.Account))
	}
	verb := " are"
	if preview.Done == 1 {
		verb = " is"
	}
	n.Kind, n.Text = "look", n.Text+" "+countMessages(preview.Done)+" from this sender"+verb+" already queued and will still be delivered."
	n.Undo, n.UndoLabel = "/queues?"+q.Encode(), "Hold or remove…"
}

func isNetwork(s string) bool {
	_, aerr := netip.ParseAddr(s)
	_, perr := netip.ParsePrefix(s)
	return aerr == nil || perr == nil
}

func confirmRemoveListEntry(req *web.Request, formErr error) error {
	pattern, account, domain := req.HTTP.FormValue("whom"), req.HTTP.FormValue("account"), req.HTTP.FormValue("domain")
	scope := "to all customers"
	if account != "" {
		scope = "to " + account
	}
	return renderConfirmation(req, &confirmationPage{Current: "rules", Heading: "Remove the entry for " + pattern + "?", Action: "/rules/remove", Back: "/rules", Hidden: [][2]string{{"whom", pattern}, {"account", account}, {"domain", domain}},
		Effects: []string{"This entry applies " + scope + ". Without it, other entries or the spam filter decide."},
		Undo:    "Add the entry again.", Reason: "Reason", Label: "Remove entry"}, formErr)
}

func showRemoveListEntry(req *web.Request) error { return confirmRemoveListEntry(req, nil) }

func removeListEntry(req *web.Request) error {
	entry := client.ListFilter{Whom: req.Form("whom"), Account: req.Form("account"), Domain: req.Form("domain")}
	result, err := req.API.RemoveEntry(req.Ctx, entry, req.Form("reason"))
	if err != nil {
		return confirmRemoveListEntry(req, err)
	}
	return req.RedirectWithNote("/rules", withListWarnings(web.Note{Kind: "ok", Text: "Entry for " + entry.Whom + " removed."}, &result))
}

func suspendDelivery(req *web.Request) error {
	scope, kind := req.Form("scope"), req.Form("kind")
	switch {
	case kind == "all":
		scope = kind
	case kind != "" && !strings.Contains(scope, "/"):
		scope = kind + "/" + scope
	}
	reason, err := reasonField(req, true)
	if err == nil && scope == "all" && req.Form("sure") == "" {
		return renderConfirmation(req, &confirmationPage{Current: "rules", Heading: "Suspend all delivery?", Action: "/rules/suspend", Back: "/rules", Hidden: [][2]string{{"scope", scope}, {"hours", req.Form("hours")}, {"sure", "yes"}},
			Effects: []string{
				"Delivery to customers’ servers and remote domains stops on all nodes.",
				"Mail is still accepted and queued, and still arrives in mailboxes.",
			},
			Pauses: true, Undo: "Resume delivery on the Rules page.",
			Reason: "Reason", ReasonRequired: true, Label: "Suspend delivery", Danger: true}, nil)
	}
	var warnings []string
	if err == nil {
		err = req.API.CollectWarnings(&warnings).Suspend(req.Ctx, wire.Suspension{Scope: scope, Reason: reason, Until: formExpiry(req)})
	}
	if err != nil {
		return renderRulesError(req, "suspend", err)
	}
	note := web.Note{Kind: "ok", Text: "Delivery to " + scope + " suspended. Mail is still accepted.",
		Undo: "/rules/resume?" + url.Values{"scope": {scope}}.Encode(), UndoLabel: "Resume…"}
	return req.RedirectWithNote("/rules", withWarnings(note, warnings))
}

func confirmResume(req *web.Request, formErr error) error {
	scope := req.HTTP.FormValue("scope")
	return renderConfirmation(req, &confirmationPage{Current: "rules", Heading: "Resume delivery to " + scope + "?", Action: "/rules/resume", Back: "/rules", Hidden: [][2]string{{"scope", scope}},
		Effects: []string{"Queued mail is delivered, unless a hold, a rule or another suspension stops it."},
		Undo:    "Suspend delivery again.", Label: "Resume delivery"}, formErr)
}

func showResume(req *web.Request) error { return confirmResume(req, nil) }

func resumeDelivery(req *web.Request) error {
	var warnings []string
	if err := req.API.CollectWarnings(&warnings).Resume(req.Ctx, req.Form("scope")); err != nil {
		return confirmResume(req, err)
	}
	return confirm(req, "/rules", "Delivery to "+req.Form("scope")+" resumed.", warnings...)
}
