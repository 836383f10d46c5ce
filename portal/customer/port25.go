package customer

import (
	"errors"
	"fmt"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func registerPort25(s *web.Site) {
	s.HandleOwner("GET /port25", func(req *web.Request) error { return renderPort25(req, nil) })
	s.HandleOwner("POST /port25/request", requestException)
	s.HandleOwner("POST /port25/answer", answerQuestion)
	s.HandleOwner("POST /port25/test", startRelayTest)
	s.HandleOwner("GET /port25/cases/{case}", func(req *web.Request) error { return renderCase(req, nil) })
	s.HandleOwner("POST /port25/cases/{case}", replyToCase)
}

// localizeError translates the API error for a form into the customer's language. mail.Limit gets the catalog text
// limitKey. Other errors get generic texts; they are rare, because the page offers only valid actions.
func localizeError(req *web.Request, err error, limitKey string) error {
	switch kind := mail.KindOf(err); kind {
	case mail.Limit:
		return &mail.Error{Kind: kind, Err: errors.New(req.Text(limitKey))}
	case mail.Invalid, mail.Exists, mail.Conflict:
		return &mail.Error{Kind: kind, Err: errors.New(req.Text("port25.not-done", "why", req.ErrorText(err)))}
	case mail.NotFound, mail.OverQuota:
		return &mail.Error{Kind: kind, Err: errors.New(req.ErrorText(err))}
	}
	return err
}

func renderPort25(req *web.Request, formErr error) (err error) {
	p := &web.Port25Page{Title: req.Text("port25.title"), Current: "sending", PageURL: req.Base + "/port25", Fields: req.PostedFields()}
	if p.Port25Status, err = req.API.Port25Status(req.Ctx, req.Login()); err != nil {
		return err
	}
	if formErr != nil {
		return req.RenderFormError("customer-port25", p, &p.Fields, formErr)
	}
	return req.Render("customer-port25", p)
}

// requireNonBlank returns an error if a form field is empty or contains only spaces, which browsers accept for a
// required field.
func requireNonBlank(req *web.Request, field string) error {
	if strings.TrimSpace(req.Form(field)) != "" {
		return nil
	}
	return &mail.Error{Kind: mail.Invalid, Err: errors.New(req.Text("port25.explanation-required"))}
}

func requestException(req *web.Request) error {
	if err := requireNonBlank(req, "why"); err != nil {
		return renderPort25(req, err)
	}
	if err := req.API.RequestPort25(req.Ctx, req.Login(), web.Port25RequestForm(req)); err != nil {
		return renderPort25(req, localizeError(req, err, "port25.too-many"))
	}
	return req.Confirm(req.Base+"/port25", req.Text("port25.requested"))
}

func answerQuestion(req *web.Request) error {
	if err := requireNonBlank(req, "answer"); err != nil {
		return renderPort25(req, err)
	}
	if err := req.API.AnswerPort25(req.Ctx, req.Login(), web.Port25AnswerForm(req)); err != nil {
		return renderPort25(req, localizeError(req, err, "port25.too-many"))
	}
	return req.Confirm(req.Base+"/port25", req.Text("port25.answered"))
}

func startRelayTest(req *web.Request) error {
	if err := req.API.TestRelay(req.Ctx, req.Login(), web.RelayTestForm(req)); err != nil {
		return renderPort25(req, localizeError(req, err, "port25.too-often"))
	}
	return req.Confirm(req.Base+"/port25", req.Text("port25.test-begins"))
}

func renderCase(req *web.Request, formErr error) (err error) {
	p := &web.CasePage{Title: req.Text("case.title", "n", web.CaseNumber(req)), Current: "sending", Login: req.Login(), Back: req.Base + "/port25", Fields: req.PostedFields()}
	if p.Port25Case, err = req.API.Case(req.Ctx, req.Login(), web.CaseNumber(req)); err != nil {
		return err
	}
	if formErr != nil {
		return req.RenderFormError("customer-case", p, &p.Fields, formErr)
	}
	return req.Render("customer-case", p)
}

func replyToCase(req *web.Request) error {
	if err := requireNonBlank(req, "text"); err != nil {
		return renderCase(req, err)
	}
	if err := req.API.CommentOnCase(req.Ctx, req.Login(), web.CaseNumber(req), wire.PutPort25Note{Text: req.Form("text")}); err != nil {
		return renderCase(req, localizeError(req, err, "case.full"))
	}
	return req.Confirm(fmt.Sprint(req.Base, "/port25/cases/", web.CaseNumber(req)), req.Text("case.answered"))
}
