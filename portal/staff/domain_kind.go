package staff

import (
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// What becomes of a domain's mail: pushed, or kept in the mailbox.

type domainForm struct {
	web.Frame
	Domain wire.Domain
	Fields web.Fields
}

// mailboxAddresses are those of a form: a list, also if it is empty. The field is there for all kinds, and counts for a box.
func mailboxAddresses(req *web.Request) []string {
	if req.Form("kind") != "box" {
		return []string{}
	}
	return strings.Fields(strings.ReplaceAll(req.Form("addresses"), ",", " "))
}

func newDomainKindForm(d wire.Domain, f web.Fields) *domainForm {
	return &domainForm{Frame: web.Frame{Title: "Domain type for " + string(d.Name), Current: "customers"}, Domain: d, Fields: f}
}

func showDomainKindForm(req *web.Request) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	return req.Render("domain-kind", newDomainKindForm(d, web.NewFields("kind", d.Kind, "addresses", strings.Join(d.Addresses, " "))))
}

func setDomainKind(req *web.Request) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	kind, addresses := req.Form("kind"), mailboxAddresses(req)
	if _, err := req.API.SetDomain(req.Ctx, d.Name, wire.DomainPatch{Kind: &kind, Addresses: &addresses}); err != nil {
		p := newDomainKindForm(d, req.PostedFields())
		return req.RenderFormError("domain-kind", p, &p.Fields, err, "addresses", "address")
	}
	return req.RedirectWithNote(domainPath(d.Login, d.Name), web.Note{Kind: "ok", Text: "Saved. The change applies to new mail only."})
}
