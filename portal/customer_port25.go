package portal

import (
	"errors"
	"fmt"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (s *Server) customerPort25Pages() {
	s.owner("GET /port25", func(v *visit) error { return customerPort25(v, nil) })
	s.owner("POST /port25/request", customerRequestPort)
	s.owner("POST /port25/test", customerTestServer)
	s.owner("GET /port25/cases/{case}", func(v *visit) error { return customerCase(v, nil) })
	s.owner("POST /port25/cases/{case}", customerAnswer)
}

// inHisWords is an error of a form in the customer's language: the sentence of that name for a limit, and otherwise
// one for all. The page offers only what can be done, so others are seldom.
func (v *visit) inHisWords(err error, limit string) error {
	switch kind := mail.KindOf(err); kind {
	case mail.Limit:
		return &mail.Error{Kind: kind, Err: errors.New(v.say(limit))}
	case mail.Invalid, mail.Exists, mail.Conflict:
		return &mail.Error{Kind: kind, Err: errors.New(v.say("port25.not-done", "why", v.errorText(err)))}
	case mail.NotFound, mail.OverQuota:
		return &mail.Error{Kind: kind, Err: errors.New(v.errorText(err))}
	}
	return err
}

func customerPort25(v *visit, wrong error) (err error) {
	p := &port25Data{Frame: Frame{Title: v.say("port25.title"), Current: "sending"}, Here: v.base + "/port25", Fields: v.given()}
	if p.Access, err = v.api.Access(v.ctx, v.login()); err != nil {
		return err
	}
	if wrong != nil {
		return v.again("customer-port25", p, &p.Fields, wrong)
	}
	return v.show("customer-port25", p)
}

// wordless is the error of a field that has only spaces, which a browser takes for filled in.
func (v *visit) wordless(field string) error {
	if strings.TrimSpace(v.form(field)) != "" {
		return nil
	}
	return &mail.Error{Kind: mail.Invalid, Err: errors.New(v.say("port25.no-words"))}
}

func customerRequestPort(v *visit) error {
	if err := v.wordless("why"); err != nil {
		return customerPort25(v, err)
	}
	if err := v.api.RequestAccess(v.ctx, v.login(), v.portRequest()); err != nil {
		return customerPort25(v, v.inHisWords(err, "port25.too-many"))
	}
	return v.did(v.base+"/port25", Note{Kind: "ok", Text: v.say("port25.requested")})
}

func customerTestServer(v *visit) error {
	if err := v.api.TestRelay(v.ctx, v.login(), v.relayTest()); err != nil {
		return customerPort25(v, v.inHisWords(err, "port25.too-often"))
	}
	return v.did(v.base+"/port25", Note{Kind: "ok", Text: v.say("port25.test-begins")})
}

func customerCase(v *visit, wrong error) (err error) {
	p := &caseData{Frame: Frame{Title: v.say("case.title", "n", v.caseNumber()), Current: "sending"}, Login: v.login(), Back: v.base + "/port25", Fields: v.given()}
	if p.AccessCase, err = v.api.Case(v.ctx, v.login(), v.caseNumber()); err != nil {
		return err
	}
	if wrong != nil {
		return v.again("customer-case", p, &p.Fields, wrong)
	}
	return v.show("customer-case", p)
}

func customerAnswer(v *visit) error {
	if err := v.wordless("text"); err != nil {
		return customerCase(v, err)
	}
	if err := v.api.WriteInCase(v.ctx, v.login(), v.caseNumber(), wire.PutAccessNote{Text: v.form("text")}); err != nil {
		return customerCase(v, v.inHisWords(err, "case.full"))
	}
	return v.did(fmt.Sprint(v.base, "/port25/cases/", v.caseNumber()), Note{Kind: "ok", Text: v.say("case.answered")})
}
