package staff

import (
	"cmp"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// This file has the form that selects whether a domain's mail is pushed or stored in the mailbox.

// domainForm is the template data of the forms that edit a domain.
type domainForm struct {
	web.Frame
	Domain wire.Domain
	Fields web.Fields
}

// mailboxAddresses returns the posted addresses of a mailbox domain. The form has the field for every kind of
// domain, but it is ignored for the others. The result is never nil.
func mailboxAddresses(req *web.Request) []string {
	if req.Form("kind") != "box" {
		return []string{}
	}
	return splitList(req.Form("addresses"))
}

func newDomainKindForm(d wire.Domain, f web.Fields) *domainForm {
	return &domainForm{Title: "Domain type for " + string(d.Name), Current: "customers", Domain: d, Fields: f}
}

func showDomainKindForm(req *web.Request) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	return req.Render("domain-kind", newDomainKindForm(d, web.NewFields("kind", cmp.Or(d.Kind, "push"), "addresses", strings.Join(d.Addresses, " "))))
}

func setDomainKind(req *web.Request) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	patch := wire.DomainPatch{Kind: web.IfChanged(req, "kind", req.Form("kind"))}
	if patch.Kind != nil || req.Changed("addresses") {
		patch.Addresses = new(mailboxAddresses(req))
	}
	put, err := req.API.SetDomain(req.Ctx, d.Name, patch)
	if err != nil {
		p := newDomainKindForm(d, req.PostedFields())
		return req.RenderFormError("domain-kind", p, &p.Fields, err, "addresses")
	}
	return confirmPut(req, domainPath(d.Login, d.Name), "Saved. The change applies to new mail only.", put)
}
