package portal

import (
	"net/netip"
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Whom the provider and customers block and allow, and where delivery is suspended.
func (s *Server) rulesPages() {
	s.office("GET /rules", rulesPage)
	s.change("/rules/add", nil, addRule)
	s.change("/rules/remove", removeRulePage, removeRule)
	s.change("/rules/suspend", nil, suspend)
	s.change("/rules/resume", resumePage, resume)
}

const rulesShown = 500 // entries on a page; a filter finds the others

type rulesPageData struct {
	Frame
	Whose   mail.Login
	Whom    string
	List    string
	Entries []wire.ListEntry
	More    bool
	Paused  []wire.Suspension
	Rules   []wire.Rule
	Fields  Fields
	Form    string // the one that is wrong: add or suspend
	Sure    bool   // the API asks whether it is meant
}

func newRules(v *visit) (*rulesPageData, error) {
	q := v.r.URL.Query()
	p := &rulesPageData{Frame: Frame{Title: "Rules", Current: "rules"}, Whose: mail.Login(q.Get("account")), Whom: v.query("whom"), List: v.query("list"), Fields: filled("account", q.Get("account"))}
	var err error
	p.Entries, p.More, err = all(v.api.Entries(v.ctx, client.ListFilter{Account: string(p.Whose), Whom: p.Whom, List: p.List, All: q.Get("all") != ""}), rulesShown)
	if err != nil {
		return nil, err
	}
	if p.Rules, err = v.api.Rules(v.ctx, ""); err != nil {
		return nil, err
	}
	p.Paused, err = v.api.Suspensions(v.ctx)
	return p, err
}

// All reports that entries of all customers are shown.
func (p *rulesPageData) All() bool {
	u, err := url.Parse(p.Path)
	return err == nil && u.Query().Get("all") != ""
}

func rulesPage(v *visit) error {
	p, err := newRules(v)
	if err != nil {
		return err
	}
	return v.show("rules", p)
}

func rulesAgain(v *visit, form string, wrong error) error {
	p, err := newRules(v)
	if err != nil {
		return err
	}
	p.Fields, p.Form = v.given(), form
	if p.Sure = mail.KindOf(wrong) == mail.Conflict; p.Sure {
		wrong = mail.Fail(mail.Conflict, strings.NewReplacer(" (--force)", "", " (--sure)", "").Replace(wrong.Error())) // here it is a box to tick
	}
	return v.again("rules", p, &p.Fields, wrong)
}

// until is the end that a form gives: days from now, or none.
func (v *visit) until() time.Time {
	if d, ok := times[v.form("hours")]; ok {
		return time.Now().Add(d).UTC().Truncate(time.Second)
	}
	return time.Time{}
}

func addRule(v *visit) error {
	e := wire.ListPut{Sure: v.form("sure") != "", ListEntry: wire.ListEntry{Whom: v.form("whom"), List: v.form("list"), Account: mail.Login(v.form("account")), Final: v.form("final") != "", Until: v.until()}}
	var err error
	if e.Reason, err = v.reason(true); err == nil {
		_, err = v.api.PutEntry(v.ctx, e)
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
	n := Note{Kind: "ok", Text: e.Whom + word + ".", Undo: "/rules/remove?" + url.Values{"whom": {e.Whom}, "account": {string(e.Account)}}.Encode(), Word: "Undo…"}
	if e.List != wire.ListAllow {
		v.stillWaits(&e.ListEntry, &n)
	}
	return v.did(path, n)
}

// stillWaits tells who has blocked somebody that his mail in the queues goes out all the same, and leads there.
func (v *visit) stillWaits(e *wire.ListEntry, n *Note) {
	f := wire.Filter{Whom: e.Whom, Account: e.Account}
	now, err := v.api.Act(v.ctx, wire.Action{Action: "hold", Filter: &f, DryRun: true}, nil)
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

func askRule(v *visit, wrong error) error {
	whom, account, domain := v.r.FormValue("whom"), v.r.FormValue("account"), v.r.FormValue("domain")
	whose := "to all customers"
	if account != "" {
		whose = "to " + account
	}
	return v.sure(&surePage{Frame: Frame{Current: "rules"}, Head: "Remove the entry for " + whom + "?", To: "/rules/remove", Back: "/rules", Hidden: [][2]string{{"whom", whom}, {"account", account}, {"domain", domain}},
		What: []string{"This entry applies " + whose + ". Without it, mail from this sender is filtered normally."}, Undo: "Add the entry again.", Reason: "Reason", Word: "Remove entry"}, wrong)
}

func removeRulePage(v *visit) error { return askRule(v, nil) }

func removeRule(v *visit) error {
	if _, err := v.api.RemoveEntry(v.ctx, client.ListFilter{Whom: v.form("whom"), Account: v.form("account"), Domain: v.form("domain")}, v.form("reason")); err != nil {
		return askRule(v, err)
	}
	return v.did("/rules", Note{Kind: "ok", Text: "Entry for " + v.form("whom") + " removed."})
}

func suspend(v *visit) error {
	scope, kind := v.form("scope"), v.form("kind")
	switch {
	case kind == "all":
		scope = kind
	case kind != "" && !strings.Contains(scope, "/"):
		scope = kind + "/" + scope
	}
	why, err := v.reason(true)
	if err == nil && scope == "all" && v.form("sure") == "" {
		return v.sure(&surePage{Frame: Frame{Current: "rules"}, Head: "Suspend all delivery?", To: "/rules/suspend", Back: "/rules", Hidden: [][2]string{{"scope", scope}, {"hours", v.form("hours")}, {"sure", "yes"}},
			What: []string{"Inbound and outbound delivery stops on all nodes.", "Mail is still accepted and queued."}, Undo: "Resume delivery on the Rules page.", Reason: "Reason", Need: true, Word: "Suspend delivery", Danger: true}, nil)
	}
	if err == nil {
		err = v.api.Suspend(v.ctx, wire.Suspension{Scope: scope, Reason: why, Until: v.until()})
	}
	if err != nil {
		return rulesAgain(v, "suspend", err)
	}
	return v.did("/rules", Note{Kind: "ok", Text: "Delivery to " + scope + " suspended. Mail is still accepted.", Undo: "/rules/resume?" + url.Values{"scope": {scope}}.Encode(), Word: "Resume…"})
}

func askResume(v *visit, wrong error) error {
	scope := v.r.FormValue("scope")
	return v.sure(&surePage{Frame: Frame{Current: "rules"}, Head: "Resume delivery to " + scope + "?", To: "/rules/resume", Back: "/rules", Hidden: [][2]string{{"scope", scope}},
		What: []string{"Queued mail is delivered, oldest first."}, Undo: "Suspend delivery again.", Word: "Resume delivery"}, wrong)
}

func resumePage(v *visit) error { return askResume(v, nil) }

func resume(v *visit) error {
	if err := v.api.Resume(v.ctx, v.form("scope")); err != nil {
		return askResume(v, err)
	}
	return v.did("/rules", Note{Kind: "ok", Text: "Delivery to " + v.form("scope") + " resumed."})
}
