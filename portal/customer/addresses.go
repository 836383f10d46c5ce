package customer

import (
	"net/http"
	"net/url"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

const addressesShown = 100

type customerAddressesPage struct {
	web.Frame
	Domain  mail.Domain
	Sum     wire.Recipients
	Known   []wire.KnownRecipient
	Next    string
	Wanted  string // what a form has said that was not possible
	Invalid bool
}

func customerAddresses(v *web.Request) error {
	return showAddresses(v, http.StatusOK, &customerAddressesPage{})
}

func showAddresses(v *web.Request, status int, p *customerAddressesPage) error {
	p.Domain = mail.Domain(v.HTTP.PathValue("domain"))
	p.Title, p.Current = string(p.Domain), "senders"
	d, err := v.API.Domain(v.Ctx, p.Domain)
	if err != nil {
		return err
	}
	if d.Kind != "" { // no server is asked, and his list does not count
		return customerDomain(v)
	}
	if p.Sum, err = v.API.RecipientsSummary(v.Ctx, p.Domain); err != nil {
		return err
	}
	var more bool
	if p.Known, more, err = web.Collect(v.API.Recipients(v.Ctx, p.Domain, false, web.ClientPage(v.Query("after"), addressesShown+1)), addressesShown); err != nil {
		return err
	}
	if more {
		p.Next = further(v, string(p.Known[addressesShown-1].Address))
	}
	return v.RenderStatus("customer-addresses", status, p)
}

// customerSetAddresses changes his list, or has his server asked again.
func customerSetAddresses(v *web.Request) error {
	patch, n := wire.RecipientsPatch{}, web.Note{Kind: "ok", Text: v.Text("known.asked")}
	v.HTTP.ParseForm()
	switch f := v.HTTP.PostForm; {
	case f.Get("remove") != "":
		patch.Remove = []string{f.Get("remove")}
	case f.Get("reset") != "":
		patch.Reset = []string{f.Get("reset")}
	case f.Get("all") != "":
		patch.ResetAll = true
	default:
		patch.Add = pastedAddresses(f.Get("add"))
		if len(patch.Add) == 0 {
			return showAddresses(v, http.StatusUnprocessableEntity, &customerAddressesPage{Wanted: v.Form("add"), Invalid: true})
		}
	}
	domain := mail.Domain(v.HTTP.PathValue("domain"))
	done, err := v.API.ChangeRecipients(v.Ctx, domain, patch)
	if mail.KindOf(err) == mail.Invalid {
		return showAddresses(v, http.StatusUnprocessableEntity, &customerAddressesPage{Wanted: v.Form("add"), Invalid: true})
	}
	if err != nil {
		return err
	}
	if len(patch.Add) > 0 {
		n.Text = v.Text("known.added", "count", done.Added)
		if done.NoEffect != "" {
			n.Kind, n.Text = "look", n.Text+" "+v.Text("known.no-effect")
			n.Undo, n.Word = v.Base+"/filter?domain="+url.QueryEscape(string(domain))+"#recipients", v.Text("filter.title")
		}
	} else if len(patch.Remove) > 0 {
		n.Text = v.Text("known.removed", "count", done.Removed)
	}
	return v.RedirectWithNote(v.Base+"/domains/"+string(domain)+"/addresses", n)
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
