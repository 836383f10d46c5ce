package portal

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

const pickedDomains = 200 // that a list to choose from has

type customerFilterPage struct {
	Frame
	Filtered bool
	Offered  bool          // the customer can order the filter
	Unlisted []mail.Domain // at which every address gets mail, and only listed ones should
	Domain   string        // empty: all mail of the account
	Domains  []wire.Domain
	Spam     []filterChoice // what becomes of unwanted mail
	Spoofing []filterChoice
	Files    []filterChoice
	Macros   []filterChoice
	Finer    []filterChoice
	Own      bool   // something is chosen here, and can go back to what is above
	Wrong    string // key of the setting that is not possible
}

// filterChoice is a setting as the form has it.
type filterChoice struct {
	wire.FilterSetting
	Chosen string
	Wrong  bool
}

// Settings by where they stand on the page; all others are for who wants to know it exactly.
var (
	fileKinds  = "Files"
	macroKinds = "Macros"
)

func customerFilter(v *visit) error { return v.showFilter(http.StatusOK, v.query("domain"), nil, "") }

func (v *visit) filterOf(domain string) (wire.FilterInForce, error) {
	if domain != "" {
		return v.api.DomainFilter(v.ctx, mail.Domain(domain))
	}
	return v.api.AccountFilter(v.ctx, v.login())
}

// showFilter shows the settings, or what a form has said that was not possible.
func (v *visit) showFilter(status int, domain string, said url.Values, wrong string) error {
	is, err := v.filterOf(domain)
	if err != nil {
		return err
	}
	p := &customerFilterPage{Frame: Frame{Title: v.say("menu.filter"), Current: "filter"}, Filtered: is.Filtered, Unlisted: is.Unlisted, Domain: domain, Wrong: wrong}
	if p.Domains, _, err = all(v.api.Domains(v.ctx, v.login(), clientPage("", pickedDomains)), pickedDomains); err != nil {
		return err
	}
	if !is.Filtered {
		offers, _ := v.api.Offers(v.ctx, v.login()) // on error, only the link is missing
		p.Offered = slices.ContainsFunc(offers, func(o wire.Offer) bool { return o.Filter && !o.Has })
	}
	for _, s := range is.Settings {
		c := filterChoice{FilterSetting: s, Wrong: s.Key == wrong, Chosen: s.Value}
		p.Own = p.Own || s.From == scopeOf(domain) && s.Key != "release"
		if said.Has(s.Key) {
			c.Chosen = said.Get(s.Key)
		}
		switch {
		case s.Key == "release" || domain != "" && s.Key == "digest":
		case s.Key == "spam":
			p.Spam = append(p.Spam, c)
		case s.Key == "spoofing":
			p.Spoofing = append(p.Spoofing, c)
		case strings.HasPrefix(s.Group, fileKinds):
			p.Files = append(p.Files, c)
		case strings.HasPrefix(s.Group, macroKinds):
			p.Macros = append(p.Macros, c)
		default:
			p.Finer = append(p.Finer, c)
		}
	}
	return v.showAs("customer-filter", status, p)
}

// scopeOf is how settings tell who has chosen them.
func scopeOf(domain string) string {
	if domain != "" {
		return "domain"
	}
	return "account"
}

func customerSetFilter(v *visit) error {
	domain := v.form("domain")
	is, err := v.filterOf(domain)
	if err != nil {
		return err
	}
	changed := wire.Filters{}
	reset := v.form("reset") != ""
	for _, s := range is.Settings {
		switch to := v.form(s.Key); {
		case s.Key == "release" || !v.r.PostForm.Has(s.Key):
		case reset && s.From == scopeOf(domain):
			changed[s.Key] = ""
		case !reset && to != s.Value:
			changed[s.Key] = to
		}
	}
	at := v.base + "/filter"
	if domain != "" {
		at += "?domain=" + url.QueryEscape(domain)
	}
	if len(changed) == 0 {
		return v.did(at, Note{Text: v.say("filter.same")})
	}
	if domain != "" {
		is, err = v.api.SetDomainFilter(v.ctx, mail.Domain(domain), changed)
	} else {
		is, err = v.api.SetAccountFilter(v.ctx, v.login(), changed)
	}
	if mail.KindOf(err) == mail.Invalid {
		key, _, _ := strings.Cut(err.Error(), ":")
		if _, ok := changed[key]; !ok {
			return err
		}
		return v.showFilter(http.StatusUnprocessableEntity, domain, v.r.PostForm, key)
	}
	if err != nil {
		return err
	}
	if is.NoEffect != "" {
		return v.did(at, Note{Kind: "look", Text: v.say("filter.no-effect")})
	}
	return v.did(at, Note{Kind: "ok", Text: v.say("filter.saved")})
}

const entriesShown = 200 // of a list of senders

type customerSendersPage struct {
	Frame
	Entries []wire.ListEntry
	More    bool
	Domains []wire.Domain
	Domain  string // the entry that a form has asked for
	Whom    string
	List    string
	Reason  string
	Wrong   string // what is not right about it
	Sure    bool   // it is possible for who is sure
}

func customerSenders(v *visit) error {
	return v.showSenders(http.StatusOK, &customerSendersPage{List: "block"})
}

func (v *visit) showSenders(status int, p *customerSendersPage) error {
	p.Title, p.Current = v.say("menu.senders"), "senders"
	var err error
	if p.Entries, p.More, err = all(v.api.Entries(v.ctx, listOf(v)), entriesShown); err != nil {
		return err
	}
	slices.SortStableFunc(p.Entries, func(a, b wire.ListEntry) int { return strings.Compare(a.List, b.List) })
	if p.Domains, _, err = all(v.api.Domains(v.ctx, v.login(), clientPage("", pickedDomains)), pickedDomains); err != nil {
		return err
	}
	return v.showAs("customer-senders", status, p)
}

// customerPutSender blocks or allows somebody, or takes such an entry away.
func customerPutSender(v *visit) error {
	if whom := v.form("remove"); whom != "" {
		f := listOf(v)
		f.Whom, f.Domain, _ = strings.Cut(whom, " ")
		if f.Domain != "" {
			f.Account = ""
		}
		if _, err := v.api.RemoveEntry(v.ctx, f, ""); err != nil {
			return err
		}
		return v.did(v.base+"/senders", Note{Kind: "ok", Text: v.say("senders.removed", "whom", f.Whom)})
	}
	p := &customerSendersPage{Whom: v.form("whom"), List: v.form("list"), Domain: v.form("domain"), Reason: v.form("reason")}
	e := wire.ListEntry{Whom: p.Whom, List: p.List, Account: v.login(), Domain: mail.Domain(p.Domain), Reason: p.Reason}
	done, err := v.api.PutEntry(v.ctx, wire.ListPut{ListEntry: e, Sure: v.form("sure") != ""})
	switch kind := mail.KindOf(err); {
	case err == nil:
		return v.did(v.base+"/senders", Note{Kind: "ok", Text: v.say("senders.added-"+done.Entry.List, "whom", done.Entry.Whom)})
	case kind == mail.Invalid, kind == mail.Conflict:
		p.Wrong, p.Sure = v.say("senders.not"), kind == mail.Conflict
		if p.Sure {
			p.Wrong = v.say("senders.many")
		}
		return v.showSenders(http.StatusUnprocessableEntity, p)
	}
	return err
}
