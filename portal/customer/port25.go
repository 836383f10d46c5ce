package customer

import (
	"errors"
	"fmt"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func customerPort25Pages(s *web.Site) {
	s.HandleOwner("GET /port25", func(v *web.Request) error { return customerPort25(v, nil) })
	s.HandleOwner("POST /port25/request", customerRequestPort)
	s.HandleOwner("POST /port25/test", customerTestServer)
	s.HandleOwner("GET /port25/cases/{case}", func(v *web.Request) error { return customerCase(v, nil) })
	s.HandleOwner("POST /port25/cases/{case}", customerAnswer)
}

// inHisWords is an error of a form in the customer's language: the sentence of that name for a limit, and otherwise
// one for all. The page offers only what can be done, so others are seldom.
func inHisWords(v *web.Request, err error, limit string) error {
	switch kind := mail.KindOf(err); kind {
	case mail.Limit:
		return &mail.Error{Kind: kind, Err: errors.New(v.Text(limit))}
	case mail.Invalid, mail.Exists, mail.Conflict:
		return &mail.Error{Kind: kind, Err: errors.New(v.Text("port25.not-done", "why", v.ErrorText(err)))}
	case mail.NotFound, mail.OverQuota:
		return &mail.Error{Kind: kind, Err: errors.New(v.ErrorText(err))}
	}
	return err
}

func customerPort25(v *web.Request, wrong error) (err error) {
	p := &web.Port25Page{Frame: web.Frame{Title: v.Text("port25.title"), Current: "sending"}, Here: v.Base + "/port25", Fields: v.PostedFields()}
	if p.Access, err = v.API.Access(v.Ctx, v.Login()); err != nil {
		return err
	}
	if wrong != nil {
		return v.RenderFormError("customer-port25", p, &p.Fields, wrong)
	}
	return v.Render("customer-port25", p)
}

// wordless is the error of a field that has only spaces, which a browser takes for filled in.
func wordless(v *web.Request, field string) error {
	if strings.TrimSpace(v.Form(field)) != "" {
		return nil
	}
	return &mail.Error{Kind: mail.Invalid, Err: errors.New(v.Text("port25.no-words"))}
}

func customerRequestPort(v *web.Request) error {
	if err := wordless(v, "why"); err != nil {
		return customerPort25(v, err)
	}
	if err := v.API.RequestAccess(v.Ctx, v.Login(), web.Port25RequestForm(v)); err != nil {
		return customerPort25(v, inHisWords(v, err, "port25.too-many"))
	}
	return v.RedirectWithNote(v.Base+"/port25", web.Note{Kind: "ok", Text: v.Text("port25.requested")})
}

func customerTestServer(v *web.Request) error {
	if err := v.API.TestRelay(v.Ctx, v.Login(), web.RelayTestForm(v)); err != nil {
		return customerPort25(v, inHisWords(v, err, "port25.too-often"))
	}
	return v.RedirectWithNote(v.Base+"/port25", web.Note{Kind: "ok", Text: v.Text("port25.test-begins")})
}

func customerCase(v *web.Request, wrong error) (err error) {
	p := &web.CasePage{Frame: web.Frame{Title: v.Text("case.title", "n", web.CaseNumber(v)), Current: "sending"}, Login: v.Login(), Back: v.Base + "/port25", Fields: v.PostedFields()}
	if p.AccessCase, err = v.API.Case(v.Ctx, v.Login(), web.CaseNumber(v)); err != nil {
		return err
	}
	if wrong != nil {
		return v.RenderFormError("customer-case", p, &p.Fields, wrong)
	}
	return v.Render("customer-case", p)
}

func customerAnswer(v *web.Request) error {
	if err := wordless(v, "text"); err != nil {
		return customerCase(v, err)
	}
	if err := v.API.WriteInCase(v.Ctx, v.Login(), web.CaseNumber(v), wire.PutAccessNote{Text: v.Form("text")}); err != nil {
		return customerCase(v, inHisWords(v, err, "case.full"))
	}
	return v.RedirectWithNote(fmt.Sprint(v.Base, "/port25/cases/", web.CaseNumber(v)), web.Note{Kind: "ok", Text: v.Text("case.answered")})
}
