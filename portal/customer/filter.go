package customer

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// filterPage is the template data for the spam filter settings.
type filterPage struct {
	web.Frame
	Filtered     bool
	Offered      bool          // the customer can order the filter
	Unlisted     []mail.Domain // domains with recipients=listed but no list, which accept every address
	Domain       string        // empty for the account's settings
	Domains      []wire.Domain
	Spam         []filterChoice // the action for spam
	Spoofing     []filterChoice
	Files        []filterChoice
	Macros       []filterChoice
	Advanced     []filterChoice
	HasOverrides bool   // some settings are set at this level and can be reset to the inherited values
	InvalidKey   string // key of the submitted setting that was invalid
	Fields       web.Fields
}

// filterChoice is a filter setting with its state in the form.
type filterChoice struct {
	wire.FilterSetting
	Selected string
	Invalid  bool
}

// Prefixes of the setting groups that have their own section on the page. Settings without a section are shown as
// advanced.
var (
	filesGroup  = "Files"
	macrosGroup = "Macros"
)

func showFilter(req *web.Request) error {
	return renderFilter(req, http.StatusOK, req.Query("domain"), "")
}

func loadFilter(req *web.Request, domain string) (wire.EffectiveFilter, error) {
	if domain != "" {
		return req.API.DomainFilter(req.Ctx, mail.Domain(domain))
	}
	return req.API.AccountFilter(req.Ctx, req.Login())
}

// lockedValue is the value by which the provider turns a setting off. Customers can neither choose nor change it.
const lockedValue = "forbidden"

// renderFilter renders the filter settings of the account or a domain. After a failed submission, invalidKey is the
// setting to mark.
func renderFilter(req *web.Request, status int, domain string, invalidKey string) error {
	current, err := loadFilter(req, domain)
	if err != nil {
		return err
	}
	p := &filterPage{Title: req.Text("menu.filter"), Current: "filter", Filtered: current.Filtered, Unlisted: current.Unlisted, Domain: domain, InvalidKey: invalidKey}
	p.Fields = web.NewFields()
	if invalidKey != "" {
		p.Fields = req.PostedFields()
	}
	if p.Domains, err = web.All(req.API.Domains(req.Ctx, req.Login(), client.Page{})); err != nil {
		return err
	}
	if !current.Filtered {
		offers, _ := req.API.Offers(req.Ctx, req.Login()) // on error, only the link is missing
		p.Offered = slices.ContainsFunc(offers, func(o wire.Offer) bool { return o.Filter && !o.Has })
	}
	for _, s := range current.Settings {
		if s.Value == lockedValue {
			continue
		}
		s.Values = slices.DeleteFunc(s.Values, func(v string) bool { return v == lockedValue })
		c := filterChoice{FilterSetting: s, Invalid: s.Key == invalidKey}
		p.HasOverrides = p.HasOverrides || s.From == web.FilterScope(domain) && s.Key != "release"
		if !p.Fields.Values.Has(s.Key) {
			p.Fields.Values.Set(s.Key, s.Value)
		}
		c.Selected = p.Fields.Value(s.Key)
		isAccountSetting := s.Key == "digest" || s.Key == "shared-votes"
		switch {
		case s.Key == "release":
		case domain != "" && isAccountSetting:
		case s.Key == "spam":
			p.Spam = append(p.Spam, c)
		case s.Key == "spoofing":
			p.Spoofing = append(p.Spoofing, c)
		case strings.HasPrefix(s.Group, filesGroup):
			p.Files = append(p.Files, c)
		case strings.HasPrefix(s.Group, macrosGroup):
			p.Macros = append(p.Macros, c)
		default:
			p.Advanced = append(p.Advanced, c)
		}
	}
	return req.RenderStatus("customer-filter", status, p)
}

func updateFilter(req *web.Request) error {
	domain := req.Form("domain")
	current, err := loadFilter(req, domain)
	if err != nil {
		return err
	}
	changed := wire.Filters{}
	reset := req.Form("reset") != ""
	for _, s := range current.Settings {
		switch value := req.Form(s.Key); {
		case s.Key == "release" || !req.HTTP.PostForm.Has(s.Key):
		case reset && s.From == web.FilterScope(domain):
			changed[s.Key] = ""
		case !reset && value != s.Value && req.Changed(s.Key):
			changed[s.Key] = value
		}
	}
	target := req.Base + "/filter"
	if domain != "" {
		target += "?domain=" + url.QueryEscape(domain)
	}
	if len(changed) == 0 {
		return req.RedirectWithNote(target, web.Note{Text: req.Text("filter.same")})
	}
	if domain != "" {
		current, err = req.API.SetDomainFilter(req.Ctx, mail.Domain(domain), changed)
	} else {
		current, err = req.API.SetAccountFilter(req.Ctx, req.Login(), changed)
	}
	if mail.KindOf(err) == mail.Invalid {
		key := mail.FieldOf(err)
		if _, ok := changed[key]; !ok {
			return err
		}
		return renderFilter(req, http.StatusUnprocessableEntity, domain, key)
	}
	if err != nil {
		return err
	}
	switch {
	case current.Filtered && len(current.Overridden) > 0:
		return req.Caution(target, req.Text("filter.overridden", "count", len(current.Overridden), "domains", strings.Join(current.Overridden, ", ")))
	case current.NoEffect != "":
		return req.Caution(target, req.Text("filter.no-effect"))
	}
	return req.Confirm(target, req.Text("filter.saved"))
}

const maxListEntries = 200 // allowlist and blocklist entries per page

// sendersPage is the template data for the account's allowlist and blocklist.
type sendersPage struct {
	web.Frame
	Entries           []wire.ListEntry
	Pager             web.Pager
	Domains           []wire.Domain
	Fields            web.Fields
	NeedsConfirmation bool // the entry can be added if the user confirms it
}

func showSenders(req *web.Request) error {
	return renderSenders(req, http.StatusOK, &sendersPage{Fields: web.Fields{Values: req.HTTP.URL.Query()}})
}

func renderSenders(req *web.Request, status int, p *sendersPage) error {
	p.Title, p.Current = req.Text("menu.senders"), "senders"
	var err error
	if p.Entries, p.Pager, err = web.Paginate(req, req.Base+"/senders", req.API.Entries(req.Ctx, accountListFilter(req)), maxListEntries); err != nil {
		return err
	}
	slices.SortStableFunc(p.Entries, func(a, b wire.ListEntry) int { return strings.Compare(a.List, b.List) })
	if p.Domains, err = web.All(req.API.Domains(req.Ctx, req.Login(), client.Page{})); err != nil {
		return err
	}
	return req.RenderStatus("customer-senders", status, p)
}

// senderNote returns the confirmation with the given key, followed by a sentence for each kind of warning in result.
func senderNote(req *web.Request, key string, result *wire.ListResult) web.Note {
	note := web.Note{Kind: "ok"}
	sentences := []string{req.Text(key, "sender", result.Entry.Whom)}
	for _, w := range result.Warnings {
		sentences = append(sentences, req.Text("senders.warning-"+string(w.Code)))
		if w.Code != wire.ListNeedsAuthentication { // most senders pass
			note.Kind = "look"
		}
	}
	note.Text = strings.Join(slices.Compact(sentences), " ")
	return note
}

// updateSenders adds or removes an allowlist or blocklist entry.
func updateSenders(req *web.Request) error {
	if pattern := req.Form("remove"); pattern != "" {
		f := accountListFilter(req)
		f.Whom, f.Domain, _ = strings.Cut(pattern, " ")
		if f.Domain != "" {
			f.Account = ""
		}
		result, err := req.API.RemoveEntry(req.Ctx, f, "")
		if err != nil {
			return err
		}
		return req.RedirectWithNote(req.Base+"/senders", senderNote(req, "senders.removed", &result))
	}
	result, err := req.PutEntry(wire.ListPut{Account: req.Login(), Domain: mail.Domain(req.Form("domain"))})
	if err != nil {
		return renderSenderError(req, err, result.Was)
	}
	key := "senders.added-" + result.Entry.List
	if result.HasWarning(wire.ListOverridden) || result.HasWarning(wire.ListOwnDomain) {
		key = "senders.listed"
	}
	note := senderNote(req, key, &result)
	if result.Was != nil {
		note.Undo, note.UndoLabel = req.Base+"/senders"+web.RestoreQuery(result.Was), req.Text("senders.undo")
	}
	return req.RedirectWithNote(req.Base+"/senders", note)
}

// renderSenderError shows the form again if the user can correct or confirm the entry. old is the entry that it would replace.
func renderSenderError(req *web.Request, err error, old *wire.ListEntry) error {
	p := &sendersPage{Fields: req.PostedFields()}
	switch mail.KindOf(err) {
	case mail.Invalid:
		p.Fields.Error = req.Text("senders.invalid")
	case mail.Conflict:
		p.Fields.Error, p.NeedsConfirmation = req.Text("senders.too-broad"), true
	case mail.Exists:
		p.Fields.Error = req.Text("senders.exists", "sender", old.Whom, "list", req.Text("senders.is-"+old.List))
		p.Fields.Values.Set("replace", req.Form("whom"))
	default:
		return err
	}
	return renderSenders(req, http.StatusUnprocessableEntity, p)
}
