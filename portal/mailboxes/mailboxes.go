// Package mailboxes serves the portal pages that manage an account's user mailboxes, which customers, partners and
// staff share, and its groups.
package mailboxes

import (
	"net/http"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// Register adds the pages of an account under both the customer and the staff paths.
func Register(s *web.Site) {
	const staffPrefix, one = "/customers/{login}", "/mailboxes/{mailbox}"
	for path, show := range map[string]web.Handler{
		"/mailboxes":    func(req *web.Request) error { return renderList(req, nil) },
		one:             func(req *web.Request) error { return renderMailbox(req, "mailbox", nil) },
		one + "/remove": func(req *web.Request) error { return renderMailbox(req, "mailbox-remove", nil) },
	} {
		s.HandleOwner("GET "+path, show)
		s.HandleStaff("GET "+staffPrefix+path, show)
	}
	for path, submit := range map[string]web.Handler{"/mailboxes": addMailbox, one: updateMailbox,
		one + "/password": setPassword, one + "/remove": removeMailbox, one + "/recover": recoverMailbox,
		one + "/forward/remove": removeUserForward} {
		s.HandleOwner("POST "+path, submit)
		s.HandleStaffForm("set-user-mailbox", staffPrefix+path, nil, submit)
	}
	s.HandleOwner("GET /groups", showGroups)
	s.HandleOwner("POST /groups", saveGroup)
	s.HandleOwner("POST /groups/remove", removeGroup)
	registerResume(s)
}

const mailboxesPerPage = 50

// page is the template data of all pages in this package.
type page struct {
	web.Frame
	Login   mail.Login // the account
	PageURL string     // URL of the account's list of mailboxes
	Partner bool       // the user may not set passwords or contact addresses
	Fields  web.Fields

	List    wire.UserMailboxes
	Rows    []wire.UserMailbox // this page of the list
	Pager   web.Pager
	Domains []wire.Domain
	Mailbox wire.UserMailbox
	Secret  string // a generated password

	OverQuota *wire.OverQuota // set if the posted form needs confirmation
}

func newPage(req *web.Request) *page {
	p := &page{Title: req.Text("mailboxes.title"), Current: "settings", Login: req.Login(), PageURL: req.Base + "/mailboxes",
		Partner: req.Me.Role == "partner"}
	if req.Base == "" {
		p.Login = mail.Login(req.HTTP.PathValue("login"))
		p.Current, p.PageURL = "customers", "/customers/"+string(p.Login)+"/mailboxes"
	}
	return p
}

// HasRemoved reports whether the list contains a removed mailbox.
func (p *page) HasRemoved() bool {
	return slices.ContainsFunc(p.List.Mailboxes, func(m wire.UserMailbox) bool { return !m.Removed.IsZero() })
}

// CanRemove reports whether the user may remove the mailbox.
func (p *page) CanRemove() bool {
	isInUse := p.Mailbox.HasPassword || p.Mailbox.Messages > 0
	return p.Can("remove-user-mailbox") && !(p.Partner && isInUse)
}

// render renders a page. If formErr is not nil, the page shows it together with the posted values.
func (p *page) render(req *web.Request, name string, formErr error) error {
	if formErr == nil {
		return req.Render(name, p)
	}
	kind := mail.KindOf(formErr)
	key := map[mail.Kind]string{mail.Invalid: "invalid", mail.NotFound: "domain", mail.Exists: "exists", mail.Limit: "limit", mail.Denied: "denied"}[kind]
	if key == "" || mail.CodeOf(formErr) == mail.CodeLoginNotRecent {
		return formErr
	}
	if posted := req.PostedFields(); posted.Values.Has("quota") { // the password form leaves the settings as they are
		p.Fields = posted
	}
	p.Fields.Error = req.EnglishOr(formErr.Error(), "mailboxes.error-"+key)
	if mail.CodeOf(formErr) == mail.CodeMailboxRemoved { // the API's text names commands
		p.Fields.Error = req.CodeText(mail.CodeMailboxRemoved)
	}
	return req.RenderStatus(name, http.StatusUnprocessableEntity, p)
}

func renderList(req *web.Request, formErr error) error {
	p := newPage(req)
	info, err := req.API.Account(req.Ctx, p.Login)
	if err != nil {
		return err
	}
	if p.List, err = req.API.UserMailboxes(req.Ctx, p.Login); err != nil {
		return err
	}
	if p.Rows, p.Pager, err = web.Paginate(req, p.PageURL, web.Items(p.List.Mailboxes), mailboxesPerPage); err != nil {
		return err
	}
	p.Domains, p.Fields = info.Domains, web.NewFields("domain", req.Query("domain"))
	return p.render(req, "mailboxes", formErr)
}

func renderMailbox(req *web.Request, name string, formErr error) (err error) {
	p := newPage(req)
	if p.Mailbox, err = req.API.UserMailbox(req.Ctx, p.Login, req.HTTP.PathValue("mailbox")); err != nil {
		return err
	}
	m := &p.Mailbox
	var aliases []string
	for _, a := range m.Aliases {
		aliases = append(aliases, string(a))
	}
	p.Title = string(m.Address)
	p.Fields = web.NewFields("aliases", strings.Join(aliases, " "), "quota", mail.Size(m.Quota).Exact(), "send-as", strings.Join(m.SendAs, " "),
		"contact", string(m.Contact), "locale", m.Locale, "disabled", m.Disabled)
	return p.render(req, name, formErr)
}

// formList returns the items of a posted list. The result is not nil, so that it clears a list.
func formList[T ~string](req *web.Request, name string) []T {
	list := []T{}
	for item := range strings.FieldsFuncSeq(req.Form(name), func(r rune) bool { return unicode.IsSpace(r) || r == ',' || r == ';' }) {
		list = append(list, T(item))
	}
	return list
}

// formQuota returns the posted quota, or 0 for the default.
func formQuota(req *web.Request) (int64, error) {
	if req.Form("quota") == "" {
		return 0, nil
	}
	n, err := mail.ParseQuota(req.Form("quota"))
	if err != nil {
		return 0, mail.InvalidField("quota", "%v", err)
	}
	return int64(n), nil
}

func addMailbox(req *web.Request) error {
	p := newPage(req)
	add := wire.AddUserMailbox{Address: mail.Address(req.Form("name")), Aliases: formList[mail.Address](req, "aliases"), New: req.Form("new") != ""}
	if !strings.Contains(req.Form("name"), "@") {
		add.Address += mail.Address("@" + req.Form("domain"))
	}
	if !p.Partner {
		add.Password = &wire.SetPassword{Password: req.HTTP.PostFormValue("secret")}
	}
	var result wire.UserMailboxResult
	var err error
	if add.Quota, err = formQuota(req); err == nil {
		result, err = req.API.AddUserMailbox(req.Ctx, p.Login, add)
	}
	if err != nil {
		return renderList(req, err)
	}
	return p.finish(req, "mailboxes.added", result)
}

// finish reports a change. A generated password is shown only in the response, because a note is stored in a cookie.
func (p *page) finish(req *web.Request, key string, result wire.UserMailboxResult) error {
	note := req.SuccessNote(req.Text(key, "address", string(result.Address)), result.WarningCodes)
	if result.Secret == "" {
		return req.RedirectWithNote(p.PageURL, note)
	}
	p.Note, p.Mailbox, p.Secret = &note, result.UserMailbox, result.Secret
	return req.Render("mailbox-password", p)
}

func updateMailbox(req *web.Request) error {
	p := newPage(req)
	quota, err := formQuota(req)
	patch := wire.UserMailboxPatch{
		Aliases:         web.IfChanged(req, "aliases", formList[mail.Address](req, "aliases")),
		Quota:           web.IfChanged(req, "quota", quota),
		SendAs:          web.IfChanged(req, "send-as", formList[string](req, "send-as")),
		Locale:          web.IfChanged(req, "locale", req.Form("locale")),
		Disabled:        web.IfChanged(req, "disabled", req.Form("disabled")),
		UnlessOverQuota: req.Form("do") != "anyway",
	}
	if !p.Partner {
		patch.Contact = web.IfChanged(req, "contact", mail.Address(req.Form("contact")))
	}
	var result wire.UserMailboxResult
	if err == nil {
		result, err = req.API.SetUserMailbox(req.Ctx, p.Login, req.HTTP.PathValue("mailbox"), patch)
	}
	if err != nil {
		return renderMailbox(req, "mailbox", err)
	}
	if result.OverQuota.PreventedSave() {
		p.Title = string(result.Address)
		p.Mailbox = result.UserMailbox
		p.OverQuota = result.OverQuota
		p.Fields = req.PostedFields()
		return req.RenderStatus("mailbox", http.StatusUnprocessableEntity, p)
	}
	return p.finish(req, "mailboxes.saved", result)
}

func setPassword(req *web.Request) error {
	p := newPage(req)
	password, err := req.API.SetUserMailboxPassword(req.Ctx, p.Login, req.HTTP.PathValue("mailbox"), wire.SetPassword{Password: req.HTTP.PostFormValue("secret")})
	if err != nil {
		return renderMailbox(req, "mailbox", err)
	}
	result := wire.UserMailboxResult{Address: mail.Address(password.Name), Secret: password.Secret, WarningCodes: password.WarningCodes}
	return p.finish(req, "mailboxes.password-set", result)
}

func removeUserForward(req *web.Request) error {
	p := newPage(req)
	m, err := req.API.UserMailbox(req.Ctx, p.Login, req.HTTP.PathValue("mailbox"))
	if err != nil {
		return err
	}
	if !m.Removed.IsZero() { // the address may belong to a newer mailbox
		return web.NotFound()
	}
	if err := req.API.RemoveForwardOfKind(req.Ctx, string(m.Address), wire.ForwardUser); err != nil {
		return err
	}
	return p.finish(req, "mailboxes.forward-removed", wire.UserMailboxResult{UserMailbox: m})
}

func removeMailbox(req *web.Request) error {
	p := newPage(req)
	result, err := req.API.RemoveUserMailbox(req.Ctx, p.Login, req.HTTP.PathValue("mailbox"), false)
	if err != nil {
		return renderMailbox(req, "mailbox", err)
	}
	return p.finish(req, "mailboxes.removed", result)
}

func recoverMailbox(req *web.Request) error {
	p := newPage(req)
	result, err := req.API.RecoverUserMailbox(req.Ctx, p.Login, req.HTTP.PathValue("mailbox"))
	if err != nil {
		return renderMailbox(req, "mailbox", err)
	}
	return p.finish(req, "mailboxes.recovered", result)
}
