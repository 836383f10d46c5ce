package portal

import (
	"net/url"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// The domains of a customer, with what stands in DNS, known recipients and keys.
func (s *Server) domainPages() {
	s.change("/customers/{login}/domains/new", newDomainPage, addDomain)
	s.office("GET /customers/{login}/domains/{domain}", domainPage)
	s.change("/customers/{login}/domains/{domain}/kind", domainKindPage, setDomainKind)
	s.change("/customers/{login}/domains/{domain}/ages", domainAgesPage, setDomainAges)
	s.change("/customers/{login}/domains/{domain}/remove", removeDomainPage, removeDomain)
	s.change("/customers/{login}/domains/{domain}/recipients", nil, changeRecipients)
	s.change("/customers/{login}/domains/{domain}/dkim", nil, addKey)
	s.change("/customers/{login}/domains/{domain}/dkim/sign", signPage, signKey)
	s.change("/customers/{login}/domains/{domain}/dkim/remove", removeKeyPage, removeKey)
}

type newDomainForm struct {
	Frame
	Login  mail.Login
	Fields Fields
}

func newDomainPage(v *visit) error {
	a, err := v.account()
	if err != nil {
		return err
	}
	return v.show("domain-new", &newDomainForm{Frame: Frame{Title: "Add domain", Current: "customers"}, Login: a.Login, Fields: filled()})
}

func addDomain(v *visit) error {
	login := mail.Login(v.r.PathValue("login"))
	p := &newDomainForm{Frame: Frame{Title: "Add domain", Current: "customers"}, Login: login, Fields: v.given()}
	d := mail.Domain(v.form("domain"))
	put, err := v.api.AddDomain(v.ctx, wire.Domain{Name: d, Login: login, Route: v.form("route"), Kind: v.form("kind"), Addresses: v.boxAddresses()})
	if err != nil {
		return v.again("domain-new", p, &p.Fields, err, "route", "route", "addresses", "address", "domain", "domain")
	}
	text := "Domain added. Check its DNS status below."
	if put.Warning != "" {
		text += " (" + put.Warning + ")"
	}
	return v.did(customerPath(login)+"/domains/"+url.PathEscape(string(d)), Note{Kind: "ok", Text: text})
}

type domainPageData struct {
	Frame
	Mirror   *wire.Mirror
	Login    mail.Login
	Domain   wire.Domain
	Check    wire.DomainCheck
	Known    wire.Recipients
	Unknown  []wire.KnownRecipient // some of those that his server does not have
	Keys     wire.DKIM
	SPF      *wire.SPF
	Watch    wire.DNSDomain
	Fields   Fields
	Ask      string // an address that was asked for
	Answered *wire.KnownRecipient
}

func domainPath(login mail.Login, d mail.Domain) string {
	return customerPath(login) + "/domains/" + url.PathEscape(string(d))
}

// domain is the one that the address names, of the customer that it names.
func (v *visit) domain() (wire.Domain, error) {
	d, err := v.api.Domain(v.ctx, mail.Domain(v.r.PathValue("domain")))
	if err == nil && string(d.Login) != v.r.PathValue("login") {
		err = mail.Fail(mail.NotFound, "domain "+string(d.Name)+" now belongs to customer "+string(d.Login))
	}
	return d, err
}

func newDomain(v *visit) (*domainPageData, error) {
	d, err := v.domain()
	if err != nil {
		return nil, err
	}
	p := &domainPageData{Frame: Frame{Title: string(d.Name), Current: "customers"}, Login: d.Login, Domain: d, Fields: filled(), Ask: v.query("recipient")}
	if m, err := v.api.Mirror(v.ctx, d.Name); err == nil { // the page is for other things, too
		p.Mirror = &m
	}
	if p.Check, err = v.api.CheckDomain(v.ctx, d.Name); err != nil {
		return nil, err
	}
	if p.Known, err = quietly(v.api.RecipientsSummary(v.ctx, d.Name)); err != nil {
		return nil, err
	}
	if p.Keys, err = quietly(v.api.DKIM(v.ctx, string(d.Name))); err != nil {
		return nil, err
	}
	if p.Watch, err = quietly(v.api.DNSDomain(v.ctx, d.Name, false)); err != nil {
		return nil, err
	}
	if spf, serr := v.api.SPF(v.ctx, string(d.Name)); serr == nil {
		p.SPF = &spf
	}
	for one, err := range v.api.Recipients(v.ctx, d.Name, false, client.Page{Limit: 200}) {
		if err != nil {
			return nil, err
		}
		if one.Standing == "unknown" && len(p.Unknown) < 10 {
			p.Unknown = append(p.Unknown, one)
		}
	}
	if p.Ask != "" {
		one, err := v.api.Recipient(v.ctx, d.Name, p.Ask)
		if err != nil {
			p.Fields.Wrong, p.Fields.At = err.Error(), "recipient"
		} else {
			p.Answered = &one
		}
	}
	return p, nil
}

func domainPage(v *visit) error {
	p, err := newDomain(v)
	if err != nil {
		return err
	}
	return v.show("domain", p)
}

func askRemoveDomain(v *visit, wrong error) error {
	d, err := v.domain()
	if err != nil {
		return err
	}
	kept, err := v.api.DomainRemoval(v.ctx, d.Name)
	if err != nil {
		return err
	}
	undo := "Add the domain again."
	switch {
	case kept.Contents() == "":
	case kept.KeptUntil.IsZero():
		undo = "You can add the domain again, but the following is permanently deleted: " + kept.Contents() + "."
	default:
		undo = "Add the domain to the same customer again by " + v.s.forms(v.lang).clock(kept.KeptUntil) + " to restore the following: " + kept.Contents() + "."
	}
	return v.sure(&surePage{Frame: Frame{Current: "customers"}, Head: "Remove " + string(d.Name) + "?", To: domainPath(d.Login, d.Name) + "/remove", Back: domainPath(d.Login, d.Name),
		What: []string{"New mail for this domain is rejected immediately.", "Mail already queued for " + string(d.Login) + " is still delivered.", "If DNS monitoring is enabled, the customer is notified a few minutes later."}, Undo: undo, Word: "Remove domain", Danger: true}, wrong)
}

func removeDomainPage(v *visit) error { return askRemoveDomain(v, nil) }

func removeDomain(v *visit) error {
	d, err := v.domain()
	if err != nil {
		return err
	}
	if err := v.api.RemoveDomain(v.ctx, d.Name); err != nil {
		return askRemoveDomain(v, err)
	}
	return v.did(customerPath(d.Login), Note{Kind: "ok", Text: "Domain " + string(d.Name) + " removed."})
}

// changeRecipients forgets what his server has said of recipients, or changes his own list.
func changeRecipients(v *visit) error {
	d, err := v.domain()
	if err != nil {
		return err
	}
	patch, text := wire.RecipientsPatch{ResetAll: true}, "Recipient verification cache cleared."
	switch who := words(v.form("who")); v.form("do") {
	case "forget":
		patch, text = wire.RecipientsPatch{Reset: who}, "Recipient verification cache cleared for "+v.form("who")+"."
	case "add":
		patch, text = wire.RecipientsPatch{Add: who}, "Added "+v.form("who")+" to the recipient list."
	case "remove":
		patch, text = wire.RecipientsPatch{Remove: who}, "Removed "+v.form("who")+" from the recipient list."
	}
	done, err := v.api.ChangeRecipients(v.ctx, d.Name, patch)
	if err != nil {
		return domainAgain(v, err, "who")
	}
	if done.NoEffect != "" {
		return v.did(domainPath(d.Login, d.Name), Note{Kind: "look", Text: text,
			Undo: customerPath(d.Login) + "/filter?domain=" + url.QueryEscape(string(d.Name)), Word: "Review filter settings", Advice: "Warning: " + done.NoEffect + "."})
	}
	return v.did(domainPath(d.Login, d.Name), Note{Kind: "ok", Text: text})
}

func domainAgain(v *visit, wrong error, field string) error {
	p, err := newDomain(v)
	if err != nil {
		return err
	}
	p.Fields = v.given()
	return v.again("domain", p, &p.Fields, wrong, field, "")
}

func addKey(v *visit) error {
	d, err := v.domain()
	if err != nil {
		return err
	}
	if _, err := v.api.AddDKIM(v.ctx, string(d.Name), wire.AddDKIM{Ed25519: v.form("ed25519") != ""}); err != nil {
		return domainAgain(v, err, "dkim")
	}
	return v.did(domainPath(d.Login, d.Name)+"#dkim", Note{Kind: "ok", Text: "DKIM key created. It becomes active once its DNS records are published."})
}

func askKey(v *visit, wrong error, remove bool) error {
	d, err := v.domain()
	if err != nil {
		return err
	}
	selector := v.r.FormValue("selector")
	p := &surePage{Frame: Frame{Current: "customers"}, Head: "Activate DKIM key " + selector + " now?", To: domainPath(d.Login, d.Name) + "/dkim/sign", Back: domainPath(d.Login, d.Name), Word: "Activate key", Hidden: [][2]string{{"selector", selector}},
		What: []string{"The key is used even if its DNS records are not published. Without them, signatures fail verification."}, Undo: "Activate another key."}
	if remove {
		p.Head, p.To, p.Word, p.Danger, p.Undo = "Remove DKIM key "+selector+"?", domainPath(d.Login, d.Name)+"/dkim/remove", "Remove key", true, ""
		p.What = []string{"Keep its DNS records for a few days so that signed mail in transit can still be verified."}
	}
	return v.sure(p, wrong)
}

func signPage(v *visit) error      { return askKey(v, nil, false) }
func removeKeyPage(v *visit) error { return askKey(v, nil, true) }

func signKey(v *visit) error {
	d, err := v.domain()
	if err != nil {
		return err
	}
	if err := v.api.SignDKIM(v.ctx, string(d.Name), v.form("selector"), true); err != nil {
		return askKey(v, err, false)
	}
	return v.did(domainPath(d.Login, d.Name)+"#dkim", Note{Kind: "ok", Text: "DKIM key " + v.form("selector") + " activated."})
}

func removeKey(v *visit) error {
	d, err := v.domain()
	if err != nil {
		return err
	}
	if err := v.api.RemoveDKIM(v.ctx, string(d.Name), v.form("selector")); err != nil {
		return askKey(v, err, true)
	}
	return v.did(domainPath(d.Login, d.Name)+"#dkim", Note{Kind: "ok", Text: "DKIM key removed."})
}
