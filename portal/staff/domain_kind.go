package staff

import (
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// What becomes of a domain's mail: pushed, or kept in the mailbox.

type domainKindForm struct {
	web.Frame
	Domain wire.Domain
	Fields web.Fields
}

// boxAddresses are those of a form: a list, also if it is empty. The field is there for all kinds, and counts for a box.
func boxAddresses(v *web.Request) []string {
	if v.Form("kind") != "box" {
		return []string{}
	}
	return strings.Fields(strings.ReplaceAll(v.Form("addresses"), ",", " "))
}

func newDomainKind(d wire.Domain, f web.Fields) *domainKindForm {
	return &domainKindForm{Frame: web.Frame{Title: "Domain type for " + string(d.Name), Current: "customers"}, Domain: d, Fields: f}
}

func domainKindPage(v *web.Request) error {
	d, err := loadDomain(v)
	if err != nil {
		return err
	}
	return v.Render("domain-kind", newDomainKind(d, web.NewFields("kind", d.Kind, "addresses", strings.Join(d.Addresses, " "))))
}

func setDomainKind(v *web.Request) error {
	d, err := loadDomain(v)
	if err != nil {
		return err
	}
	kind, addresses := v.Form("kind"), boxAddresses(v)
	if _, err := v.API.SetDomain(v.Ctx, d.Name, wire.DomainPatch{Kind: &kind, Addresses: &addresses}); err != nil {
		p := newDomainKind(d, v.PostedFields())
		return v.RenderFormError("domain-kind", p, &p.Fields, err, "addresses", "address")
	}
	return v.RedirectWithNote(domainPath(d.Login, d.Name), web.Note{Kind: "ok", Text: "Saved. The change applies to new mail only."})
}
