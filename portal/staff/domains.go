package staff

import (
	"net/url"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// The domains of a customer, with what stands in DNS, known recipients and keys.
func domainPages(s *web.Site) {
	s.HandleOperatorForm("/customers/{login}/domains/new", newDomainPage, addDomain)
	s.HandleStaff("GET /customers/{login}/domains/{domain}", domainPage)
	s.HandleOperatorForm("/customers/{login}/domains/{domain}/kind", domainKindPage, setDomainKind)
	s.HandleOperatorForm("/customers/{login}/domains/{domain}/ages", domainAgesPage, setDomainAges)
	s.HandleOperatorForm("/customers/{login}/domains/{domain}/remove", removeDomainPage, removeDomain)
	s.HandleOperatorForm("/customers/{login}/domains/{domain}/recipients", nil, changeRecipients)
	s.HandleOperatorForm("/customers/{login}/domains/{domain}/dkim", nil, addKey)
	s.HandleOperatorForm("/customers/{login}/domains/{domain}/dkim/sign", signPage, signKey)
	s.HandleOperatorForm("/customers/{login}/domains/{domain}/dkim/remove", removeKeyPage, removeKey)
}

type newDomainForm struct {
	web.Frame
	Login  mail.Login
	Fields web.Fields
}

func newDomainPage(v *web.Request) error {
	a, err := loadAccount(v)
	if err != nil {
		return err
	}
	return v.Render("domain-new", &newDomainForm{Frame: web.Frame{Title: "Add domain", Current: "customers"}, Login: a.Login, Fields: web.NewFields()})
}

func addDomain(v *web.Request) error {
	login := mail.Login(v.HTTP.PathValue("login"))
	p := &newDomainForm{Frame: web.Frame{Title: "Add domain", Current: "customers"}, Login: login, Fields: v.PostedFields()}
	d := mail.Domain(v.Form("domain"))
	put, err := v.API.AddDomain(v.Ctx, wire.Domain{Name: d, Login: login, Route: v.Form("route"), Kind: v.Form("kind"), Addresses: boxAddresses(v)})
	if err != nil {
		return v.RenderFormError("domain-new", p, &p.Fields, err, "route", "route", "addresses", "address", "domain", "domain")
	}
	text := "Domain added. Check its DNS status below."
	if put.Warning != "" {
		text += " (" + put.Warning + ")"
	}
	return v.RedirectWithNote(customerPath(login)+"/domains/"+url.PathEscape(string(d)), web.Note{Kind: "ok", Text: text})
}

type domainPageData struct {
	fixFrame
	Mirror   *wire.Mirror
	Login    mail.Login
	Domain   wire.Domain
	Check    wire.DomainCheck
	Known    wire.Recipients
	Unknown  []wire.KnownRecipient // some of those that his server does not have
	Keys     wire.DKIM
	SPF      *wire.SPF
	Watch    wire.DNSDomain
	Fields   web.Fields
	Ask      string // an address that was asked for
	Answered *wire.KnownRecipient
}

func domainPath(login mail.Login, d mail.Domain) string {
	return customerPath(login) + "/domains/" + url.PathEscape(string(d))
}

// loadDomain is the one that the address names, of the customer that it names.
func loadDomain(v *web.Request) (wire.Domain, error) {
	d, err := v.API.Domain(v.Ctx, mail.Domain(v.HTTP.PathValue("domain")))
	if err == nil && string(d.Login) != v.HTTP.PathValue("login") {
		err = mail.Fail(mail.NotFound, "domain "+string(d.Name)+" now belongs to customer "+string(d.Login))
	}
	return d, err
}

func newDomain(v *web.Request) (*domainPageData, error) {
	d, err := loadDomain(v)
	if err != nil {
		return nil, err
	}
	p := &domainPageData{fixFrame: fixFrame{web.Frame{Title: string(d.Name), Current: "customers"}}, Login: d.Login, Domain: d, Fields: web.NewFields(), Ask: v.Query("recipient")}
	if m, err := v.API.Mirror(v.Ctx, d.Name); err == nil { // the page is for other things, too
		p.Mirror = &m
	}
	if p.Check, err = v.API.CheckDomain(v.Ctx, d.Name); err != nil {
		return nil, err
	}
	if p.Known, err = web.Optional(v.API.RecipientsSummary(v.Ctx, d.Name)); err != nil {
		return nil, err
	}
	if p.Keys, err = web.Optional(v.API.DKIM(v.Ctx, string(d.Name))); err != nil {
		return nil, err
	}
	if p.Watch, err = web.Optional(v.API.DNSDomain(v.Ctx, d.Name, false)); err != nil {
		return nil, err
	}
	if spf, serr := v.API.SPF(v.Ctx, string(d.Name)); serr == nil {
		p.SPF = &spf
	}
	for one, err := range v.API.Recipients(v.Ctx, d.Name, false, client.Page{Limit: 200}) {
		if err != nil {
			return nil, err
		}
		if one.Standing == "unknown" && len(p.Unknown) < 10 {
			p.Unknown = append(p.Unknown, one)
		}
	}
	if p.Ask != "" {
		one, err := v.API.Recipient(v.Ctx, d.Name, p.Ask)
		if err != nil {
			p.Fields.Wrong, p.Fields.At = err.Error(), "recipient"
		} else {
			p.Answered = &one
		}
	}
	return p, nil
}

func domainPage(v *web.Request) error {
	p, err := newDomain(v)
	if err != nil {
		return err
	}
	return v.Render("domain", p)
}

func askRemoveDomain(v *web.Request, wrong error) error {
	d, err := loadDomain(v)
	if err != nil {
		return err
	}
	kept, err := v.API.DomainRemoval(v.Ctx, d.Name)
	if err != nil {
		return err
	}
	undo := "Add the domain again."
	switch {
	case kept.Contents() == "":
	case kept.KeptUntil.IsZero():
		undo = "You can add the domain again, but the following is permanently deleted: " + kept.Contents() + "."
	default:
		undo = "Add the domain to the same customer again by " + v.Site.Formatter(v.Lang).Clock(kept.KeptUntil) + " to restore the following: " + kept.Contents() + "."
	}
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "customers"}, Head: "Remove " + string(d.Name) + "?", To: domainPath(d.Login, d.Name) + "/remove", Back: domainPath(d.Login, d.Name),
		What: []string{"New mail for this domain is rejected immediately.", "Mail already queued for " + string(d.Login) + " is still delivered.", "If DNS monitoring is enabled, the customer is notified a few minutes later."}, Undo: undo, Word: "Remove domain", Danger: true}, wrong)
}

func removeDomainPage(v *web.Request) error { return askRemoveDomain(v, nil) }

func removeDomain(v *web.Request) error {
	d, err := loadDomain(v)
	if err != nil {
		return err
	}
	if err := v.API.RemoveDomain(v.Ctx, d.Name); err != nil {
		return askRemoveDomain(v, err)
	}
	return v.RedirectWithNote(customerPath(d.Login), web.Note{Kind: "ok", Text: "Domain " + string(d.Name) + " removed."})
}

// changeRecipients forgets what his server has said of recipients, or changes his own list.
func changeRecipients(v *web.Request) error {
	d, err := loadDomain(v)
	if err != nil {
		return err
	}
	patch, text := wire.RecipientsPatch{ResetAll: true}, "Recipient verification cache cleared."
	switch who := words(v.Form("who")); v.Form("do") {
	case "forget":
		patch, text = wire.RecipientsPatch{Reset: who}, "Recipient verification cache cleared for "+v.Form("who")+"."
	case "add":
		patch, text = wire.RecipientsPatch{Add: who}, "Added "+v.Form("who")+" to the recipient list."
	case "remove":
		patch, text = wire.RecipientsPatch{Remove: who}, "Removed "+v.Form("who")+" from the recipient list."
	}
	done, err := v.API.ChangeRecipients(v.Ctx, d.Name, patch)
	if err != nil {
		return domainAgain(v, err, "who")
	}
	if done.NoEffect != "" {
		return v.RedirectWithNote(domainPath(d.Login, d.Name), web.Note{Kind: "look", Text: text,
			Undo: customerPath(d.Login) + "/filter?domain=" + url.QueryEscape(string(d.Name)), Word: "Review filter settings", Advice: "Warning: " + done.NoEffect + "."})
	}
	return v.RedirectWithNote(domainPath(d.Login, d.Name), web.Note{Kind: "ok", Text: text})
}

func domainAgain(v *web.Request, wrong error, field string) error {
	p, err := newDomain(v)
	if err != nil {
		return err
	}
	p.Fields = v.PostedFields()
	return v.RenderFormError("domain", p, &p.Fields, wrong, field, "")
}

func addKey(v *web.Request) error {
	d, err := loadDomain(v)
	if err != nil {
		return err
	}
	if _, err := v.API.AddDKIM(v.Ctx, string(d.Name), wire.AddDKIM{Ed25519: v.Form("ed25519") != ""}); err != nil {
		return domainAgain(v, err, "dkim")
	}
	return v.RedirectWithNote(domainPath(d.Login, d.Name)+"#dkim", web.Note{Kind: "ok", Text: "DKIM key created. It becomes active once its DNS records are published."})
}

func askKey(v *web.Request, wrong error, remove bool) error {
	d, err := loadDomain(v)
	if err != nil {
		return err
	}
	selector := v.HTTP.FormValue("selector")
	p := &surePage{Frame: web.Frame{Current: "customers"}, Head: "Activate DKIM key " + selector + " now?", To: domainPath(d.Login, d.Name) + "/dkim/sign", Back: domainPath(d.Login, d.Name), Word: "Activate key", Hidden: [][2]string{{"selector", selector}},
		What: []string{"The key is used even if its DNS records are not published. Without them, signatures fail verification."}, Undo: "Activate another key."}
	if remove {
		p.Head, p.To, p.Word, p.Danger, p.Undo = "Remove DKIM key "+selector+"?", domainPath(d.Login, d.Name)+"/dkim/remove", "Remove key", true, ""
		p.What = []string{"Keep its DNS records for a few days so that signed mail in transit can still be verified."}
	}
	return askConfirmation(v, p, wrong)
}

func signPage(v *web.Request) error      { return askKey(v, nil, false) }
func removeKeyPage(v *web.Request) error { return askKey(v, nil, true) }

func signKey(v *web.Request) error {
	d, err := loadDomain(v)
	if err != nil {
		return err
	}
	if err := v.API.SignDKIM(v.Ctx, string(d.Name), v.Form("selector"), true); err != nil {
		return askKey(v, err, false)
	}
	return v.RedirectWithNote(domainPath(d.Login, d.Name)+"#dkim", web.Note{Kind: "ok", Text: "DKIM key " + v.Form("selector") + " activated."})
}

func removeKey(v *web.Request) error {
	d, err := loadDomain(v)
	if err != nil {
		return err
	}
	if err := v.API.RemoveDKIM(v.Ctx, string(d.Name), v.Form("selector")); err != nil {
		return askKey(v, err, true)
	}
	return v.RedirectWithNote(domainPath(d.Login, d.Name)+"#dkim", web.Note{Kind: "ok", Text: "DKIM key removed."})
}
