package customer

import (
	"errors"
	"net/http"
	"strconv"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// ldapPage is the template data for the LDAP source of a domain's recipient list.
type ldapPage struct {
	web.Frame
	Domain mail.Domain
	Source *wire.LDAPSource // nil if the list is not synced
	Fields web.Fields
}

func loadLDAP(req *web.Request) (*ldapPage, error) {
	summary, err := req.API.RecipientsSummary(req.Ctx, mail.Domain(req.HTTP.PathValue("domain")))
	if err != nil {
		return nil, err
	}
	p := &ldapPage{Domain: summary.Domain, Source: summary.LDAP, Fields: web.NewFields("interval_minutes", "60")}
	p.Title, p.Current = req.Text("ldap.title", "domain", p.Domain), "senders"
	if s := p.Source; s != nil {
		checked := map[bool]string{true: "1"}
		p.Fields = web.NewFields("url", s.URL, "login_address", checked[s.LoginAddress], "bind_dn", s.BindDN, "base_dn", s.BaseDN, "ca", s.CA, "fingerprint", s.Fingerprint,
			"no_tls", checked[s.NoTLS], "filter", s.Filter, "attributes", strings.Join(s.Attributes, ", "), "interval_minutes", strconv.Itoa(s.IntervalMinutes))
	}
	return p, nil
}

func showLDAP(req *web.Request) error {
	p, err := loadLDAP(req)
	if err != nil {
		return err
	}
	return req.Render("customer-ldap", p)
}

// updateLDAP saves, syncs or removes a domain's LDAP source.
func updateLDAP(req *web.Request) error {
	p, err := loadLDAP(req)
	if err != nil {
		return err
	}
	domainURL := req.Base + "/domains/" + string(p.Domain)
	switch do := req.Form("do"); do {
	case "remove":
		if err := req.API.RemoveLDAP(req.Ctx, p.Domain); err != nil {
			return err
		}
		return req.Confirm(domainURL+"/addresses", req.Text("ldap.removed"))
	case "sync", "accept":
		_, err = req.API.SyncLDAP(req.Ctx, p.Domain, wire.SyncLDAP{AcceptShrink: do == "accept"})
	default:
		for name, current := range p.Fields.Values { // the API replaces all settings
			if !req.Changed(name) {
				req.HTTP.PostForm[name] = current
			}
		}
		err = saveLDAP(req, p.Domain)
	}
	if err == nil {
		return req.Redirect(domainURL + "/ldap")
	}
	invalid, ok := errors.AsType[*mail.FieldError](err)
	if !ok || mail.KindOf(err) != mail.Invalid || !req.HasText("ldap."+invalid.Field) {
		return err
	}
	key := "ldap.wrong-" + invalid.Field
	if !req.HasText(key) {
		key = "ldap.wrong"
	}
	p.Fields = req.PostedFields()
	p.Fields.ErrorField, p.Fields.Error = invalid.Field, req.EnglishOr(invalid.Err.Error(), key)
	return req.RenderStatus("customer-ldap", http.StatusUnprocessableEntity, p)
}

func saveLDAP(req *web.Request, domain mail.Domain) error {
	const maxMinutes = 24 * 60
	minutes, err := strconv.Atoi(req.Form("interval_minutes"))
	if req.Form("interval_minutes") != "" && (err != nil || minutes < 1 || minutes > maxMinutes) {
		return mail.InvalidField("interval_minutes", "enter a number from 1 to 1440")
	}
	_, err = req.API.PutLDAP(req.Ctx, domain, wire.PutLDAP{Password: req.HTTP.PostFormValue("password"),
		URL: req.Form("url"), LoginAddress: req.Form("login_address") != "", CA: req.Form("ca"), Fingerprint: req.Form("fingerprint"), NoTLS: req.Form("no_tls") != "",
		BindDN: req.Form("bind_dn"), BaseDN: req.Form("base_dn"), Filter: req.Form("filter"),
		Attributes: strings.Fields(strings.ReplaceAll(req.Form("attributes"), ",", " ")), IntervalMinutes: minutes})
	return err
}
