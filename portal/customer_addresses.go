package portal

import (
	"net/http"
	"net/url"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

const addressesShown = 100

type customerAddressesPage struct {
	Frame
	Domain  mail.Domain
	Sum     wire.Recipients
	Known   []wire.KnownRecipient
	Next    string
	Wanted  string // what a form has said that was not possible
	Invalid bool
}

func customerAddresses(v *visit) error {
	return v.showAddresses(http.StatusOK, &customerAddressesPage{})
}

func (v *visit) showAddresses(status int, p *customerAddressesPage) error {
	p.Domain = mail.Domain(v.r.PathValue("domain"))
	p.Title, p.Current = string(p.Domain), "senders"
	d, err := v.api.Domain(v.ctx, p.Domain)
	if err != nil {
		return err
	}
	if d.Kind != "" { // no server is asked, and his list does not count
		return customerDomain(v)
	}
	if p.Sum, err = v.api.RecipientsSummary(v.ctx, p.Domain); err != nil {
		return err
	}
	var more bool
	if p.Known, more, err = all(v.api.Recipients(v.ctx, p.Domain, false, clientPage(v.query("after"), addressesShown+1)), addressesShown); err != nil {
		return err
	}
	if more {
		p.Next = v.further(string(p.Known[addressesShown-1].Address))
	}
	return v.showAs("customer-addresses", status, p)
}

// customerSetAddresses changes his list, or has his server asked again.
func customerSetAddresses(v *visit) error {
	patch, n := wire.RecipientsPatch{}, Note{Kind: "ok", Text: v.say("known.asked")}
	v.r.ParseForm()
	switch f := v.r.PostForm; {
	case f.Get("remove") != "":
		patch.Remove = []string{f.Get("remove")}
	case f.Get("reset") != "":
		patch.Reset = []string{f.Get("reset")}
	case f.Get("all") != "":
		patch.ResetAll = true
	default:
		patch.Add = pastedAddresses(f.Get("add"))
		if len(patch.Add) == 0 {
			return v.showAddresses(http.StatusUnprocessableEntity, &customerAddressesPage{Wanted: v.form("add"), Invalid: true})
		}
	}
	domain := mail.Domain(v.r.PathValue("domain"))
	done, err := v.api.ChangeRecipients(v.ctx, domain, patch)
	if mail.KindOf(err) == mail.Invalid {
		return v.showAddresses(http.StatusUnprocessableEntity, &customerAddressesPage{Wanted: v.form("add"), Invalid: true})
	}
	if err != nil {
		return err
	}
	if len(patch.Add) > 0 {
		n.Text = v.say("known.added", "count", done.Added)
		if done.NoEffect != "" {
			n.Kind, n.Text = "look", n.Text+" "+v.say("known.no-effect")
			n.Undo, n.Word = v.base+"/filter?domain="+url.QueryEscape(string(domain))+"#recipients", v.say("filter.title")
		}
	} else if len(patch.Remove) > 0 {
		n.Text = v.say("known.removed", "count", done.Removed)
	}
	return v.did(v.base+"/domains/"+string(domain)+"/addresses", n)
}

// pastedAddresses splits the text of the form into addresses and local parts. It removes display names,
// and returns nil if a word could be either a name or a local part.
func pastedAddresses(text string) (out []string) {
	hasNames := strings.Contains(text, "<")
	for item := range strings.FieldsFuncSeq(text, func(r rune) bool { return strings.ContainsRune(",;\r\n", r) }) {
		if name, address, ok := strings.Cut(item, "<"); ok && !strings.Contains(name, "@") {
			item = address
		}
		words := strings.FieldsFunc(item, func(r rune) bool { return strings.ContainsRune(" <>\t", r) })
		for _, w := range words {
			if !strings.Contains(w, "@") && (hasNames || len(words) > 1) {
				return nil
			}
		}
		out = append(out, words...)
	}
	return out
}
