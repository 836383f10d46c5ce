package customer

import (
	"net/http"
	"net/url"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

const recipientsPageSize = 100

// recipientsPage is the template data for a domain's known recipients.
type recipientsPage struct {
	web.Frame
	Domain  mail.Domain
	Summary wire.Recipients
	Known   []wire.KnownRecipient
	Next    string
	Input   string // the submitted text, if it was invalid
	Invalid bool
}

func showRecipients(req *web.Request) error {
	return renderRecipients(req, http.StatusOK, &recipientsPage{})
}

func renderRecipients(req *web.Request, status int, p *recipientsPage) error {
	p.Domain = mail.Domain(req.HTTP.PathValue("domain"))
	p.Title, p.Current = string(p.Domain), "senders"
	d, err := req.API.Domain(req.Ctx, p.Domain)
	if err != nil {
		return err
	}
	if d.Kind != "" { // callouts and the recipient list apply only to pushed domains
		return showDomain(req)
	}
	if p.Summary, err = req.API.RecipientsSummary(req.Ctx, p.Domain); err != nil {
		return err
	}
	var more bool
	if p.Known, more, err = web.Collect(req.API.Recipients(req.Ctx, p.Domain, false, web.ClientPage(req.Query("after"), recipientsPageSize+1)), recipientsPageSize); err != nil {
		return err
	}
	if more {
		p.Next = nextPageURL(req, string(p.Known[recipientsPageSize-1].Address))
	}
	return req.RenderStatus("customer-addresses", status, p)
}

// updateRecipients edits a domain's recipient list, or clears cached callout results so that the customer's server
// is queried again.
func updateRecipients(req *web.Request) error {
	var patch wire.RecipientsPatch
	req.HTTP.ParseForm()
	switch f := req.HTTP.PostForm; {
	case f.Get("remove") != "":
		patch.Remove = []string{f.Get("remove")}
	case f.Get("reset") != "":
		patch.Reset = []string{f.Get("reset")}
	case f.Get("all") != "":
		patch.ResetAll = true
	default:
		patch.Add = parsePastedAddresses(f.Get("add"))
		if len(patch.Add) == 0 {
			return renderRecipients(req, http.StatusUnprocessableEntity, &recipientsPage{Input: req.Form("add"), Invalid: true})
		}
	}
	domain := mail.Domain(req.HTTP.PathValue("domain"))
	result, err := req.API.ChangeRecipients(req.Ctx, domain, patch)
	if mail.KindOf(err) == mail.Invalid {
		return renderRecipients(req, http.StatusUnprocessableEntity, &recipientsPage{Input: req.Form("add"), Invalid: true})
	}
	if err != nil {
		return err
	}
	n := req.RecipientsNote(patch, result)
	if result.NoEffect != "" {
		n.Kind, n.Text = "look", n.Text+" "+req.Text("addresses.no-effect")
		n.Undo, n.UndoLabel = req.Base+"/filter?domain="+url.QueryEscape(string(domain))+"#recipients", req.Text("filter.title")
	}
	return req.RedirectWithNote(req.Base+"/domains/"+string(domain)+"/addresses", n)
}

// parsePastedAddresses splits the text of the form into addresses and local parts. It removes display names,
// and returns nil if a word could be either a name or a local part.
func parsePastedAddresses(text string) (out []string) {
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
