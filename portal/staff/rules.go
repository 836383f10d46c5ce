package staff

import (
	"net/netip"
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// Whom the provider and customers block and allow, and where delivery is suspended.
func rulesPages(s *web.Site) {
	s.HandleStaff("GET /rules", rulesPage)
	s.HandleOperatorForm("/rules/add", nil, addRule)
	s.HandleOperatorForm("/rules/remove", removeRulePage, removeRule)
	s.HandleOperatorForm("/rules/suspend", nil, suspend)
	s.HandleOperatorForm("/rules/resume", resumePage, resume)
}

const rulesShown = 500 // entries on a page; a filter finds the others

type rulesPageData struct {
	web.Frame
	Whose   mail.Login
	Whom    string
	List    string
	Entries []wire.ListEntry
	More    bool
	Paused  []wire.Suspension
	Rules   []wire.Rule
	Fields  web.Fields
	Form    string // the one that is wrong: add or suspend
	Sure    bool   // the API asks whether it is meant
}

func newRules(v *web.Request) (*rulesPageData, error) {
	q := v.HTTP.URL.Query()
	p := &rulesPageData{Frame: web.Frame{Title: "Rules", Current: "rules"}, Whose: mail.Login(q.Get("account")), Whom: v.Query("whom"), List: v.Query("list"), Fields: web.NewFields("account", q.Get("account"))}
	var err error
	p.Entries, p.More, err = web.Collect(v.API.Entries(v.Ctx, client.ListFilter{Account: string(p.Whose), Whom: p.Whom, List: p.List, All: q.Get("all") != ""}), rulesShown)
	if err != nil {
		return nil, err
	}
	if p.Rules, err = v.API.Rules(v.Ctx, ""); err != nil {
		return nil, err
	}
	p.Paused, err = v.API.Suspensions(v.Ctx)
	return p, err
}

// All reports that entries of all customers are shown.
func (p *rulesPageData) All() bool {
	u, err := url.Parse(p.Path)
	return err == nil && u.Query().Get("all") != ""
}

func rulesPage(v *web.Request) error {
	p, err := newRules(v)
	if err != nil {
		return err
	}
	return v.Render("rules", p)
}

func rulesAgain(v *web.Request, form string, wrong error) error {
	p, err := newRules(v)
	if err != nil {
		return err
	}
	p.Fields, p.Form = v.PostedFields(), form
	if p.Sure = mail.KindOf(wrong) == mail.Conflict; p.Sure {
		wrong = mail.Fail(mail.Conflict, strings.NewReplacer(" (--force)", "", " (--sure)", "").Replace(wrong.Error())) // here it is a box to tick
	}
	return v.RenderFormError("rules", p, &p.Fields, wrong)
}

// until is the end that a form gives: days from now, or none.
func until(v *web.Request) time.Time {
	if d, ok := times[v.Form("hours")]; ok {
		return time.Now().Add(d).UTC().Truncate(time.Second)
	}
	return time.Time{}
}

func addRule(v *web.Request) error {
	e := wire.ListPut{Sure: v.Form("sure") != "", ListEntry: wire.ListEntry{Whom: v.Form("whom"), List: v.Form("list"), Account: mail.Login(v.Form("account")), Final: v.Form("final") != "", Until: until(v)}}
	var err error
	if e.Reason, err = reasonField(v, true); err == nil {
		_, err = v.API.PutEntry(v.Ctx, e)
	}
	if err != nil {
		return rulesAgain(v, "add", err)
	}
	path := "/rules"
	if e.Account != "" {
		path += "?" + url.Values{"account": {string(e.Account)}}.Encode()
	}
	word := " is now blocked"
	if e.List == wire.ListAllow {
		word = " is now allowed"
	}
	n := web.Note{Kind: "ok", Text: e.Whom + word + ".", Undo: "/rules/remove?" + url.Values{"whom": {e.Whom}, "account": {string(e.Account)}}.Encode(), Word: "Undo…"}
	if e.List != wire.ListAllow {
		stillWaits(v, &e.ListEntry, &n)
	}
	return v.RedirectWithNote(path, n)
}

// stillWaits tells who has blocked somebody that his mail in the queues goes out all the same, and leads there.
func stillWaits(v *web.Request, e *wire.ListEntry, n *web.Note) {
	f := wire.Filter{Whom: e.Whom, Account: e.Account}
	now, err := v.API.Act(v.Ctx, wire.Action{Action: "hold", Filter: &f, DryRun: true}, nil)
	if err != nil || now.Done == 0 {
		return // it is blocked, and that is what was asked for
	}
	q := url.Values{"by": {"message"}}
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
	are := " are"
	if now.Done == 1 {
		are = " is"
	}
	n.Kind, n.Text = "look", n.Text+" "+messages(now.Done)+" from this sender"+are+" already queued and will still be delivered."
	n.Undo, n.Word = "/queues?"+q.Encode(), "Hold or remove…"
}

func isNetwork(s string) bool {
	_, aerr := netip.ParseAddr(s)
	_, perr := netip.ParsePrefix(s)
	return aerr == nil || perr == nil
}

func askRule(v *web.Request, wrong error) error {
	whom, account, domain := v.HTTP.FormValue("whom"), v.HTTP.FormValue("account"), v.HTTP.FormValue("domain")
	whose := "to all customers"
	if account != "" {
		whose = "to " + account
	}
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "rules"}, Head: "Remove the entry for " + whom + "?", To: "/rules/remove", Back: "/rules", Hidden: [][2]string{{"whom", whom}, {"account", account}, {"domain", domain}},
		What: []string{"This entry applies " + whose + ". Without it, mail from this sender is filtered normally."}, Undo: "Add the entry again.", Reason: "Reason", Word: "Remove entry"}, wrong)
}

func removeRulePage(v *web.Request) error { return askRule(v, nil) }

func removeRule(v *web.Request) error {
	if _, err := v.API.RemoveEntry(v.Ctx, client.ListFilter{Whom: v.Form("whom"), Account: v.Form("account"), Domain: v.Form("domain")}, v.Form("reason")); err != nil {
		return askRule(v, err)
	}
	return v.RedirectWithNote("/rules", web.Note{Kind: "ok", Text: "Entry for " + v.Form("whom") + " removed."})
}

func suspend(v *web.Request) error {
	scope, kind := v.Form("scope"), v.Form("kind")
	switch {
	case kind == "all":
		scope = kind
	case kind != "" && !strings.Contains(scope, "/"):
		scope = kind + "/" + scope
	}
	why, err := reasonField(v, true)
	if err == nil && scope == "all" && v.Form("sure") == "" {
		return askConfirmation(v, &surePage{Frame: web.Frame{Current: "rules"}, Head: "Suspend all delivery?", To: "/rules/suspend", Back: "/rules", Hidden: [][2]string{{"scope", scope}, {"hours", v.Form("hours")}, {"sure", "yes"}},
			What: []string{"Inbound and outbound delivery stops on all nodes.", "Mail is still accepted and queued."}, Undo: "Resume delivery on the Rules page.", Reason: "Reason", Need: true, Word: "Suspend delivery", Danger: true}, nil)
	}
	if err == nil {
		err = v.API.Suspend(v.Ctx, wire.Suspension{Scope: scope, Reason: why, Until: until(v)})
	}
	if err != nil {
		return rulesAgain(v, "suspend", err)
	}
	return v.RedirectWithNote("/rules", web.Note{Kind: "ok", Text: "Delivery to " + scope + " suspended. Mail is still accepted.", Undo: "/rules/resume?" + url.Values{"scope": {scope}}.Encode(), Word: "Resume…"})
}

func askResume(v *web.Request, wrong error) error {
	scope := v.HTTP.FormValue("scope")
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "rules"}, Head: "Resume delivery to " + scope + "?", To: "/rules/resume", Back: "/rules", Hidden: [][2]string{{"scope", scope}},
		What: []string{"Queued mail is delivered, oldest first."}, Undo: "Suspend delivery again.", Word: "Resume delivery"}, wrong)
}

func resumePage(v *web.Request) error { return askResume(v, nil) }

func resume(v *web.Request) error {
	if err := v.API.Resume(v.Ctx, v.Form("scope")); err != nil {
		return askResume(v, err)
	}
	return v.RedirectWithNote("/rules", web.Note{Kind: "ok", Text: "Delivery to " + v.Form("scope") + " resumed."})
}
