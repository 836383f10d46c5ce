package customer

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

const pickedDomains = 200 // that a list to choose from has

type customerFilterPage struct {
	web.Frame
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

func customerFilter(v *web.Request) error {
	return showFilter(v, http.StatusOK, v.Query("domain"), nil, "")
}

func filterOf(v *web.Request, domain string) (wire.FilterInForce, error) {
	if domain != "" {
		return v.API.DomainFilter(v.Ctx, mail.Domain(domain))
	}
	return v.API.AccountFilter(v.Ctx, v.Login())
}

// showFilter shows the settings, or what a form has said that was not possible.
func showFilter(v *web.Request, status int, domain string, said url.Values, wrong string) error {
	is, err := filterOf(v, domain)
	if err != nil {
		return err
	}
	p := &customerFilterPage{Frame: web.Frame{Title: v.Text("menu.filter"), Current: "filter"}, Filtered: is.Filtered, Unlisted: is.Unlisted, Domain: domain, Wrong: wrong}
	if p.Domains, _, err = web.Collect(v.API.Domains(v.Ctx, v.Login(), web.ClientPage("", pickedDomains)), pickedDomains); err != nil {
		return err
	}
	if !is.Filtered {
		offers, _ := v.API.Offers(v.Ctx, v.Login()) // on error, only the link is missing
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
	return v.RenderStatus("customer-filter", status, p)
}

// scopeOf is how settings tell who has chosen them.
func scopeOf(domain string) string {
	if domain != "" {
		return "domain"
	}
	return "account"
}

func customerSetFilter(v *web.Request) error {
	domain := v.Form("domain")
	is, err := filterOf(v, domain)
	if err != nil {
		return err
	}
	changed := wire.Filters{}
	reset := v.Form("reset") != ""
	for _, s := range is.Settings {
		switch to := v.Form(s.Key); {
		case s.Key == "release" || !v.HTTP.PostForm.Has(s.Key):
		case reset && s.From == scopeOf(domain):
			changed[s.Key] = ""
		case !reset && to != s.Value:
			changed[s.Key] = to
		}
	}
	at := v.Base + "/filter"
	if domain != "" {
		at += "?domain=" + url.QueryEscape(domain)
	}
	if len(changed) == 0 {
		return v.RedirectWithNote(at, web.Note{Text: v.Text("filter.same")})
	}
	if domain != "" {
		is, err = v.API.SetDomainFilter(v.Ctx, mail.Domain(domain), changed)
	} else {
		is, err = v.API.SetAccountFilter(v.Ctx, v.Login(), changed)
	}
	if mail.KindOf(err) == mail.Invalid {
		key, _, _ := strings.Cut(err.Error(), ":")
		if _, ok := changed[key]; !ok {
			return err
		}
		return showFilter(v, http.StatusUnprocessableEntity, domain, v.HTTP.PostForm, key)
	}
	if err != nil {
		return err
	}
	if is.NoEffect != "" {
		return v.RedirectWithNote(at, web.Note{Kind: "look", Text: v.Text("filter.no-effect")})
	}
	return v.RedirectWithNote(at, web.Note{Kind: "ok", Text: v.Text("filter.saved")})
}

const entriesShown = 200 // of a list of senders

type customerSendersPage struct {
	web.Frame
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

func customerSenders(v *web.Request) error {
	return showSenders(v, http.StatusOK, &customerSendersPage{List: "block"})
}

func showSenders(v *web.Request, status int, p *customerSendersPage) error {
	p.Title, p.Current = v.Text("menu.senders"), "senders"
	var err error
	if p.Entries, p.More, err = web.Collect(v.API.Entries(v.Ctx, listOf(v)), entriesShown); err != nil {
		return err
	}
	slices.SortStableFunc(p.Entries, func(a, b wire.ListEntry) int { return strings.Compare(a.List, b.List) })
	if p.Domains, _, err = web.Collect(v.API.Domains(v.Ctx, v.Login(), web.ClientPage("", pickedDomains)), pickedDomains); err != nil {
		return err
	}
	return v.RenderStatus("customer-senders", status, p)
}

// customerPutSender blocks or allows somebody, or takes such an entry away.
func customerPutSender(v *web.Request) error {
	if whom := v.Form("remove"); whom != "" {
		f := listOf(v)
		f.Whom, f.Domain, _ = strings.Cut(whom, " ")
		if f.Domain != "" {
			f.Account = ""
		}
		if _, err := v.API.RemoveEntry(v.Ctx, f, ""); err != nil {
			return err
		}
		return v.RedirectWithNote(v.Base+"/senders", web.Note{Kind: "ok", Text: v.Text("senders.removed", "whom", f.Whom)})
	}
	p := &customerSendersPage{Whom: v.Form("whom"), List: v.Form("list"), Domain: v.Form("domain"), Reason: v.Form("reason")}
	e := wire.ListEntry{Whom: p.Whom, List: p.List, Account: v.Login(), Domain: mail.Domain(p.Domain), Reason: p.Reason}
	done, err := v.API.PutEntry(v.Ctx, wire.ListPut{ListEntry: e, Sure: v.Form("sure") != ""})
	switch kind := mail.KindOf(err); {
	case err == nil:
		return v.RedirectWithNote(v.Base+"/senders", web.Note{Kind: "ok", Text: v.Text("senders.added-"+done.Entry.List, "whom", done.Entry.Whom)})
	case kind == mail.Invalid, kind == mail.Conflict:
		p.Wrong, p.Sure = v.Text("senders.not"), kind == mail.Conflict
		if p.Sure {
			p.Wrong = v.Text("senders.many")
		}
		return showSenders(v, http.StatusUnprocessableEntity, p)
	}
	return err
}
