package staff

import (
	"cmp"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// quotaForm is the template data of the form in which support raises the quota of an account or user mailbox.
// Operators change the quota in the form that has all settings.
type quotaForm struct {
	web.Frame
	Account wire.AccountInfo
	Name    string // the login, or the address of a user mailbox
	Fields  web.Fields
}

func loadQuotaForm(req *web.Request) (*quotaForm, error) {
	a, err := loadAccount(req)
	if err != nil {
		return nil, err
	}
	name := string(a.Login)
	if a.Owner != "" && len(a.MailAddresses) > 0 {
		name = string(a.MailAddresses[0])
	}
	return &quotaForm{Title: "Raise the quota of " + name, Current: "customers", Account: a, Name: name}, nil
}

func showQuotaForm(req *web.Request) error {
	p, err := loadQuotaForm(req)
	if err != nil {
		return err
	}
	p.Fields = web.NewFields()
	return req.Render("account-quota", p)
}

func raiseQuota(req *web.Request) error {
	p, err := loadQuotaForm(req)
	if err != nil {
		return err
	}
	p.Fields = req.PostedFields()
	quota, err := parseSize("quota", req.Form("quota"))
	if err == nil && quota <= p.Account.QuotaBytes {
		err = mail.InvalidField("quota", "enter more than the current quota of %s", mail.Size(p.Account.QuotaBytes).Exact())
	}
	if err == nil {
		_, err = req.API.SetAccount(req.Ctx, p.Account.Login, wire.AccountPatch{Quota: &quota})
	}
	if err != nil {
		return req.RenderFormError("account-quota", p, &p.Fields, err, "quota")
	}
	note := web.Note{Kind: "ok", Text: "The quota of " + p.Name + " is now " + mail.Size(quota).Exact() + "."}
	if p.Account.UsedBytes >= quota {
		note.Kind = "look"
		note.Text += " The stored mail still fills it, so no new mail is accepted."
	}
	return req.RedirectWithNote(customerPath(cmp.Or(p.Account.Owner, p.Account.Login)), note)
}
