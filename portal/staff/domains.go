package staff

import (
	"net/url"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// registerDomains registers the staff pages for a customer's domains, including DNS status, recipient verification
// and DKIM keys.
func registerDomains(s *web.Site) {
	s.HandleStaffForm("add-domain", "/customers/{login}/domains/new", showAddDomain, addDomain)
	s.HandleStaff("GET /customers/{login}/domains/{domain}", showDomain)
	s.HandleStaffForm("set-domain", "/customers/{login}/domains/{domain}/kind", showDomainKindForm, setDomainKind)
	s.HandleStaffForm("set-domain", "/customers/{login}/domains/{domain}/routing", showDomainRoutingForm, setDomainRouting)
	s.HandleStaffForm("set-domain-ages", "/customers/{login}/domains/{domain}/ages", showLifetimesForm, setDomainLifetimes)
	s.HandleStaffForm("remove-domain", "/customers/{login}/domains/{domain}/remove", showRemoveDomain, removeDomain)
	s.HandleStaffForm("change-recipients", "/customers/{login}/domains/{domain}/recipients", nil, updateRecipients)
	s.HandleStaffForm("add-dkim", "/customers/{login}/domains/{domain}/dkim", nil, addDKIMKey)
	s.HandleStaffForm("sign-dkim", "/customers/{login}/domains/{domain}/dkim/sign", showActivateDKIMKey, activateDKIMKey)
	s.HandleStaffForm("remove-dkim", "/customers/{login}/domains/{domain}/dkim/remove", showRemoveDKIMKey, removeDKIMKey)
}

// addDomainForm is the template data of the form that adds a domain.
type addDomainForm struct {
	web.Frame
	Login  mail.Login
	Fields web.Fields
}

func showAddDomain(req *web.Request) error {
	a, err := loadAccount(req)
	if err != nil {
		return err
	}
	return req.Render("domain-new", &addDomainForm{Title: "Add domain", Current: "customers", Login: a.Login, Fields: web.NewFields()})
}

func addDomain(req *web.Request) error {
	login := mail.Login(req.HTTP.PathValue("login"))
	p := &addDomainForm{Title: "Add domain", Current: "customers", Login: login, Fields: req.PostedFields()}
	d := mail.Domain(req.Form("domain"))
	put, err := req.API.AddDomain(req.Ctx, wire.Domain{Name: d, Login: login, Route: req.Form("route"), RoutePassword: req.HTTP.PostFormValue("route-password"), Kind: req.Form("kind"), Addresses: mailboxAddresses(req)})
	if err != nil {
		return req.RenderFormError("domain-new", p, &p.Fields, err, "route", "addresses", "domain")
	}
	return confirmPut(req, customerPath(login)+"/domains/"+url.PathEscape(string(d)), "Domain added. Check its DNS status below.", put)
}

// domainPage is the template data of a domain's detail page.
type domainPage struct {
	fixFrame
	Mirror        *wire.Mirror
	Login         mail.Login
	Domain        wire.Domain
	Check         wire.DomainCheck
	Known         wire.Recipients
	Unknown       []wire.KnownRecipient // one page of the recipients that do not exist on the customer's server
	UnknownNext   string                // cursor of the next page; empty on the last page
	Keys          wire.DKIM
	SPF           *wire.SPF
	DNS           wire.DNSDomain
	Fields        web.Fields
	LookupAddress string // recipient that the user searched for
	LookupResult  *wire.KnownRecipient
}

// Limits for one page of unknown recipients.
const (
	unknownPageSize  = 25
	maxRecipientScan = 5000
)

// loadUnknown sets Unknown and UnknownNext.
func (p *domainPage) loadUnknown(req *web.Request) error {
	scanned, after := 0, req.Query("after")
	for rcpt, err := range req.API.Recipients(req.Ctx, p.Domain.Name, false, client.Page{After: after}) {
		if err != nil {
			return err
		}
		unknown := rcpt.Standing == "unknown"
		if scanned == maxRecipientScan || unknown && len(p.Unknown) == unknownPageSize {
			p.UnknownNext = after
			break
		}
		if scanned, after = scanned+1, string(rcpt.Address); unknown {
			p.Unknown = append(p.Unknown, rcpt)
		}
	}
	return nil
}

func domainPath(login mail.Login, d mail.Domain) string {
	return customerPath(login) + "/domains/" + url.PathEscape(string(d))
}

// loadDomain returns the domain named in the URL path. It fails if the domain does not belong to the account in the
// path.
func loadDomain(req *web.Request) (wire.Domain, error) {
	d, err := req.API.Domain(req.Ctx, mail.Domain(req.HTTP.PathValue("domain")))
	if err == nil && string(d.Login) != req.HTTP.PathValue("login") {
		err = mail.Fail(mail.NotFound, "domain "+string(d.Name)+" now belongs to customer "+string(d.Login))
	}
	return d, err
}

func loadDomainPage(req *web.Request) (*domainPage, error) {
	d, err := loadDomain(req)
	if err != nil {
		return nil, err
	}
	p := &domainPage{fixFrame: fixFrame{web.Frame{Title: string(d.Name), Current: "customers"}}, Login: d.Login, Domain: d, Fields: web.NewFields(), LookupAddress: req.Query("recipient")}
	if m, err := req.API.Mirror(req.Ctx, d.Name); err == nil { // the page is still useful without the mirror
		p.Mirror = &m
	}
	if p.Check, err = req.API.CheckDomain(req.Ctx, d.Name); err != nil {
		return nil, err
	}
	if p.Known, err = web.Optional(req.API.RecipientsSummary(req.Ctx, d.Name)); err != nil {
		return nil, err
	}
	if p.Keys, err = web.Optional(req.API.DKIM(req.Ctx, string(d.Name))); err != nil {
		return nil, err
	}
	if p.DNS, err = web.Optional(req.API.DNSDomain(req.Ctx, d.Name, true)); err != nil {
		return nil, err
	}
	if spf, serr := req.API.SPF(req.Ctx, string(d.Name)); serr == nil {
		p.SPF = &spf
	}
	if err := p.loadUnknown(req); err != nil {
		return nil, err
	}
	if p.LookupAddress != "" {
		rcpt, err := req.API.Recipient(req.Ctx, d.Name, p.LookupAddress)
		if err != nil {
			p.Fields.Error, p.Fields.ErrorField = err.Error(), "recipient"
		} else {
			p.LookupResult = &rcpt
		}
	}
	return p, nil
}

func showDomain(req *web.Request) error {
	p, err := loadDomainPage(req)
	if err != nil {
		return err
	}
	return req.Render("domain", p)
}

func confirmRemoveDomain(req *web.Request, formErr error) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	retained, err := req.API.DomainRemoval(req.Ctx, d.Name)
	if err != nil {
		return err
	}
	effects := []string{"New mail for this domain is deferred for as long as the trash keeps mail (spool.trash_retention), and then rejected.",
		"Mail already queued for " + string(d.Login) + " is still delivered."}
	if retained.Mailboxes > 0 {
		effects = append(effects, "Its mailboxes are removed with it, so their users can no longer log in.")
	}
	effects = append(effects, "Its route and queue lifetime are deleted. Adding the domain again does not restore them.",
		"If DNS monitoring is enabled, the customer is notified a few minutes later.")
	undo := "Add the domain again."
	switch {
	case retained.Contents() == "":
	case retained.KeptUntil.IsZero():
		undo = "You can add the domain again, but the following is permanently deleted: " + retained.Contents() + "."
	default:
		undo = "Add the domain to the same customer again by " + req.Site.Formatter(req.Lang).Timestamp(retained.KeptUntil) + " to restore the following: " + retained.Contents() + "."
	}
	return renderConfirmation(req, &confirmationPage{Current: "customers", Heading: "Remove " + string(d.Name) + "?", Action: domainPath(d.Login, d.Name) + "/remove", Back: domainPath(d.Login, d.Name),
		Effects: effects, Undo: undo, Label: "Remove domain", Danger: true}, formErr)
}

func showRemoveDomain(req *web.Request) error { return confirmRemoveDomain(req, nil) }

func removeDomain(req *web.Request) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	if err := req.API.RemoveDomain(req.Ctx, d.Name); err != nil {
		return confirmRemoveDomain(req, err)
	}
	return req.Confirm(customerPath(d.Login), "Domain "+string(d.Name)+" removed.")
}

// updateRecipients clears cached recipient verification results or edits the domain's recipient list.
func updateRecipients(req *web.Request) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	patch := wire.RecipientsPatch{ResetAll: true}
	switch addresses := splitList(req.Form("who")); req.Form("do") {
	case "forget":
		patch = wire.RecipientsPatch{Reset: addresses}
	case "add":
		patch = wire.RecipientsPatch{Add: addresses}
	case "remove":
		patch = wire.RecipientsPatch{Remove: addresses}
	}
	result, err := req.API.ChangeRecipients(req.Ctx, d.Name, patch)
	if err != nil {
		return renderDomainError(req, err, "who")
	}
	n := withWarnings(req.RecipientsNote(patch, result), []string{result.NoEffect})
	if patch.ResetAll || result.Reset > 0 {
		n.Text = "Recipient verification cache cleared."
	}
	if result.NoEffect != "" {
		n.Undo, n.UndoLabel = customerPath(d.Login)+"/filter?domain="+url.QueryEscape(string(d.Name)), "Review filter settings"
	}
	return req.RedirectWithNote(domainPath(d.Login, d.Name), n)
}

func renderDomainError(req *web.Request, formErr error, field string) error {
	p, err := loadDomainPage(req)
	if err != nil {
		return err
	}
	p.Fields = req.PostedFields()
	p.Fields.ErrorField = field
	return req.RenderFormError("domain", p, &p.Fields, formErr)
}

func addDKIMKey(req *web.Request) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	if _, err := req.API.AddDKIM(req.Ctx, string(d.Name), wire.AddDKIM{Ed25519: req.Form("ed25519") != ""}); err != nil {
		return renderDomainError(req, err, "dkim")
	}
	return req.Confirm(domainPath(d.Login, d.Name)+"#dkim", "DKIM key created. It becomes active once its DNS records are published.")
}

func confirmDKIMChange(req *web.Request, formErr error, remove bool) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	selector := req.HTTP.FormValue("selector")
	p := &confirmationPage{Current: "customers", Heading: "Activate DKIM key " + selector + " now?", Action: domainPath(d.Login, d.Name) + "/dkim/sign", Back: domainPath(d.Login, d.Name), Label: "Activate key", Hidden: [][2]string{{"selector", selector}},
		Effects: []string{"The key is used even if its DNS records are not published. Without them, signatures fail verification."}, Undo: "Activate another key."}
	if remove {
		p.Heading, p.Action, p.Label, p.Danger, p.Undo = "Remove DKIM key "+selector+"?", domainPath(d.Login, d.Name)+"/dkim/remove", "Remove key", true, ""
		p.Effects = []string{"Keep its DNS records for a few days so that signed mail in transit can still be verified."}
	}
	return renderConfirmation(req, p, formErr)
}

func showActivateDKIMKey(req *web.Request) error { return confirmDKIMChange(req, nil, false) }
func showRemoveDKIMKey(req *web.Request) error   { return confirmDKIMChange(req, nil, true) }

func activateDKIMKey(req *web.Request) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	if err := req.API.ActivateDKIM(req.Ctx, string(d.Name), req.Form("selector"), true); err != nil {
		return confirmDKIMChange(req, err, false)
	}
	return req.Confirm(domainPath(d.Login, d.Name)+"#dkim", "DKIM key "+req.Form("selector")+" activated.")
}

func removeDKIMKey(req *web.Request) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	if err := req.API.RemoveDKIM(req.Ctx, string(d.Name), req.Form("selector")); err != nil {
		return confirmDKIMChange(req, err, true)
	}
	return req.Confirm(domainPath(d.Login, d.Name)+"#dkim", "DKIM key removed.")
}
