package portal

import (
	"strings"

	"bsmtpd/api/wire"
)

// What becomes of a domain's mail: pushed, or kept in the mailbox.

type domainKindForm struct {
	Frame
	Domain wire.Domain
	Fields Fields
}

// boxAddresses are those of a form: a list, also if it is empty. The field is there for all kinds, and counts for a box.
func (v *visit) boxAddresses() []string {
	if v.form("kind") != "box" {
		return []string{}
	}
	return strings.Fields(strings.ReplaceAll(v.form("addresses"), ",", " "))
}

func newDomainKind(d wire.Domain, f Fields) *domainKindForm {
	return &domainKindForm{Frame: Frame{Title: "Domain type for " + string(d.Name), Current: "customers"}, Domain: d, Fields: f}
}

func domainKindPage(v *visit) error {
	d, err := v.domain()
	if err != nil {
		return err
	}
	return v.show("domain-kind", newDomainKind(d, filled("kind", d.Kind, "addresses", strings.Join(d.Addresses, " "))))
}

func setDomainKind(v *visit) error {
	d, err := v.domain()
	if err != nil {
		return err
	}
	kind, addresses := v.form("kind"), v.boxAddresses()
	if _, err := v.api.SetDomain(v.ctx, d.Name, wire.DomainPatch{Kind: &kind, Addresses: &addresses}); err != nil {
		p := newDomainKind(d, v.given())
		return v.again("domain-kind", p, &p.Fields, err, "addresses", "address")
	}
	return v.did(domainPath(d.Login, d.Name), Note{Kind: "ok", Text: "Saved. The change applies to new mail only."})
}
