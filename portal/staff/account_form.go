package staff

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// accountForm is the template data of the forms that add and edit an account.
type accountForm struct {
	web.Frame
	Login  mail.Login
	Fields web.Fields

	OverQuota    *wire.OverQuota // set if the posted form needs confirmation
	LostPassword bool            // the posted form had a password, which is not shown again
}

// Inputs returns the fields with the given JSON names, or all that have an input if there are no arguments.
func (*accountForm) Inputs(names ...string) []wire.AccountField {
	return slices.DeleteFunc(slices.Clone(wire.AccountFields), func(f wire.AccountField) bool {
		isWanted := len(names) == 0 || slices.Contains(names, f.Name)
		return f.Input == "" || !isWanted
	})
}

// Columns returns the Inputs in two columns.
func (p *accountForm) Columns() [][]wire.AccountField {
	inputs := p.Inputs()
	return slices.Collect(slices.Chunk(inputs, (len(inputs)+1)/2))
}

// TextArea returns text without the characters that could disguise it. Unlike "sanitize", it keeps line breaks and
// no-break spaces, because the form saves the text again.
func (*accountForm) TextArea(text string) string {
	return strings.Map(func(r rune) rune {
		isControl := unicode.IsControl(r) && r != '\n' && r != '\t'
		if isControl || unicode.Is(unicode.Bidi_Control, r) {
			return -1
		}
		return r
	}, text)
}

// read copies the Inputs that the user has changed to a request.
func (p *accountForm) read(req *web.Request, request wire.AccountRecord) error {
	for _, f := range p.Inputs() {
		text := req.Form(f.Input)
		if f.Syntax != wire.SyntaxBool && !req.HTTP.PostForm.Has(f.Input) { // a browser omits only a cleared checkbox
			continue
		}
		if !req.Changed(f.Input) {
			continue
		}
		var value any = text
		switch f.Syntax {
		case wire.SyntaxBool:
			value = text != ""
		case wire.SyntaxList, wire.SyntaxCommaList:
			value = splitList(text)
		case wire.SyntaxLineList:
			value = splitLines(text)
		case wire.SyntaxSize:
			size, err := parseSize(f.Name, text)
			if err != nil {
				return err
			}
			value = size
		}
		wire.SetField(request, f.Name, value)
	}
	return nil
}

// renderError shows the form again with an error. others is as in RenderFormError, for the inputs that Inputs lacks.
func (p *accountForm) renderError(req *web.Request, page string, err error, others ...string) error {
	for _, f := range p.Inputs() {
		if f.Choices == nil { // a selection has no place for an error
			others = append(others, f.Input+"="+f.Name)
		}
	}
	return req.RenderFormError(page, p, &p.Fields, err, others...)
}

func showAccountForm(req *web.Request) error {
	a, err := loadAccount(req)
	if err != nil {
		return err
	}
	p := &accountForm{Title: "Edit " + string(a.Login), Current: "customers", Login: a.Login}
	p.Fields = web.NewFields("mailboxes", "", "space", "")
	for _, f := range p.Inputs() {
		value := cmp.Or(strings.Join(f.Lines(&a.Account), "\n"), f.Default)
		if f.Syntax == wire.SyntaxBool && value != "yes" { // as a browser posts a cleared checkbox
			value = ""
		}
		p.Fields.Values.Set(f.Input, p.TextArea(value))
	}
	if a.Allowance != nil {
		p.Fields.Values.Set("mailboxes", strconv.Itoa(a.Allowance.Mailboxes))
		p.Fields.Values.Set("space", mail.Size(a.Allowance.Space).Exact())
	}
	return req.Render("account-change", p)
}

func splitList(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

// splitLines returns the lines of text that are not blank. The result is not nil, so that it clears a list.
func splitLines(text string) []string {
	lines := strings.Split(strings.ReplaceAll(text, "\r", ""), "\n")
	return slices.DeleteFunc(lines, func(line string) bool { return strings.TrimSpace(line) == "" })
}

func updateAccount(req *web.Request) error {
	login := mail.Login(req.HTTP.PathValue("login"))
	p := &accountForm{Title: "Edit " + string(login), Current: "customers", Login: login, Fields: req.PostedFields()}
	patch := wire.AccountPatch{FallbackRoutePassword: req.HTTP.PostFormValue("fallback-password"), UnlessOverQuota: req.Form("do") != "anyway"}
	var put wire.Put
	err := cmp.Or(p.read(req, &patch), patchAllowance(req, &patch))
	if err == nil {
		put, err = req.API.SetAccount(req.Ctx, login, patch)
	}
	if err != nil {
		return p.renderError(req, "account-change", err, "space=mailbox_space", "mailboxes=max_mailboxes")
	}
	if put.OverQuota.PreventedSave() {
		p.OverQuota = put.OverQuota
		p.LostPassword = patch.FallbackRoutePassword != ""
		return req.RenderStatus("account-change", http.StatusUnprocessableEntity, p)
	}
	return confirmPut(req, customerPath(login), "Customer updated.", put)
}

// patchAllowance adds the posted allowance to patch.
func patchAllowance(req *web.Request, patch *wire.AccountPatch) error {
	if !req.Changed("mailboxes") && !req.Changed("space") {
		return nil
	}
	patch.DefaultAllowance = true
	if text := req.Form("mailboxes"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil {
			return mail.InField("max_mailboxes", mail.Fail(mail.Invalid, "mailboxes: enter a number"))
		}
		patch.MaxMailboxes = &n
	}
	if text := req.Form("space"); text != "" {
		size, err := mail.ParseQuota(text)
		if err != nil {
			return mail.InField("mailbox_space", mail.Fail(mail.Invalid, "space: "+err.Error()))
		}
		patch.MailboxSpace = new(int64(size))
	}
	return nil
}
