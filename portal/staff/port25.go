package staff

import (
	"fmt"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// registerPort25 registers the staff pages for port 25 exceptions and for abuse cases, such as open relays.
func registerPort25(s *web.Site) {
	const base = "/customers/{login}/port25"
	s.HandleStaff("GET /port25", showPort25List)
	s.HandleStaffForm("accept-export", "/port25/accept", showAcceptExport, acceptExport)
	s.HandleStaff("GET "+base, showPort25)
	s.HandleStaffForm("request-access", base+"/request", nil, port25Handler(requestException))
	s.HandleStaffForm("set-access-line", base+"/line", nil, port25Handler(setLineType))
	s.HandleStaffForm("decide-access", base+"/decide", showDecision, decideException)
	s.HandleStaffForm("answer-access", base+"/answer", nil, port25Handler(recordAnswer))
	s.HandleStaffForm("complain", base+"/complaint", nil, fileComplaint)
	s.HandleStaff("POST "+base+"/test", port25Handler(startRelayTest))
	s.HandleStaff("GET "+base+"/disconnect", showDisconnect)
	s.HandleStaff("POST "+base+"/disconnect", disconnect)
	s.HandleStaff("GET "+base+"/cases/{case}", showCase)
	s.HandleStaff("POST "+base+"/cases/{case}", commentOnCase)
	s.HandleStaffForm("close-case", base+"/cases/{case}/close", nil, closeCase)
	s.HandleStaffForm("close-line", base+"/cases/{case}/close-line", showCloseLine, closeLine)
	s.HandleStaffForm("reopen-line", base+"/reopen-line", showReopenLine, reopenLine)
}

const port25PageSize = 100 // accounts per page

// port25ListPage is the template data of the port 25 overview of all accounts.
type port25ListPage struct {
	web.Frame
	Export   wire.Port25Summary
	Accounts []wire.Port25Status
	All      bool
	Next     string
}

func showPort25List(req *web.Request) (err error) {
	p := &port25ListPage{Title: "Port 25", Current: "port25", All: req.Query("all") != ""}
	if p.Export, err = req.API.Port25Summary(req.Ctx); err != nil {
		return err
	}
	more := false
	p.Accounts, more, err = web.Collect(req.API.Port25Statuses(req.Ctx, !p.All, web.ClientPage(req.Query("after"), port25PageSize+1)), port25PageSize)
	if mail.KindOf(err) == mail.Broken { // still show the undamaged records
		p.Note, err = &web.Note{Kind: "wrong", Text: err.Error()}, nil
	}
	if err != nil {
		return err
	}
	if more {
		p.Next = urlWith(req, "after", string(p.Accounts[port25PageSize-1].Account))
	}
	return req.Render("port25", p)
}

func showAcceptExport(req *web.Request) error {
	s, err := req.API.Port25Summary(req.Ctx)
	if err != nil {
		return err
	}
	return renderConfirmation(req, &confirmationPage{Current: "port25", Heading: "Publish this list to the firewalls?", Action: "/port25/accept", Back: "/port25?all=1",
		Effects: []string{fmt.Sprintf("Open addresses: %d.", s.Open), "Firewalls that fetch the list block port 25 for all other addresses."},
		Undo:    "Grant the exceptions again. They are recorded in the audit log.", Label: "Publish list", Danger: true}, nil)
}

func acceptExport(req *web.Request) error {
	if err := req.API.AcceptExport(req.Ctx); err != nil {
		return err
	}
	return req.Confirm("/port25", "The list is available to firewalls again.")
}

func port25Target(req *web.Request) (login mail.Login, path string) {
	login = mail.Login(req.HTTP.PathValue("login"))
	return login, customerPath(login) + "/port25"
}

func loadPort25Page(req *web.Request) (p *web.Port25Page, err error) {
	login, base := port25Target(req)
	p = &web.Port25Page{Title: "Port 25 for " + string(login), Current: "port25", PageURL: base, Fields: web.NewFields()}
	p.Port25Status, err = req.API.Port25Status(req.Ctx, login)
	return p, err
}

func showPort25(req *web.Request) error {
	p, err := loadPort25Page(req)
	if err != nil {
		return err
	}
	return req.Render("account-port25", p)
}

func renderPort25Error(req *web.Request, formErr error) error {
	p, err := loadPort25Page(req)
	if err != nil {
		return err
	}
	p.Fields = req.PostedFields()
	return req.RenderFormError("account-port25", p, &p.Fields, formErr)
}

// port25Handler returns the handler for a form on an account's port 25 page. It calls apply and redirects back to
// the page, with the returned text as a note.
func port25Handler(apply func(*web.Request, mail.Login) (string, error)) web.Handler {
	return func(req *web.Request) error {
		login, base := port25Target(req)
		text, err := apply(req, login)
		if err != nil {
			return renderPort25Error(req, err)
		}
		return req.Confirm(base, text)
	}
}

func requestException(req *web.Request, login mail.Login) (string, error) {
	return "Exception requested. The port stays closed until the request is granted.", req.API.RequestPort25(req.Ctx, login, web.Port25RequestForm(req))
}

func recordAnswer(req *web.Request, login mail.Login) (string, error) {
	return "Answer recorded.", req.API.AnswerPort25(req.Ctx, login, web.Port25AnswerForm(req))
}

func setLineType(req *web.Request, login mail.Login) (string, error) {
	return "Line type saved.", req.API.SetLineType(req.Ctx, login, req.Form("home") != "")
}

func startRelayTest(req *web.Request, login mail.Login) (string, error) {
	return "Open relay test started. Refresh this page in a minute.", req.API.TestRelay(req.Ctx, login, web.RelayTestForm(req))
}

// decisionTexts holds the heading, effect and button label of the confirmation page for each decision.
var decisionTexts = map[string][3]string{
	"grant":    {"Open port 25 for %s?", "Once the firewalls fetch the list, internet hosts can connect directly, bypassing your filter.", "Grant exception"},
	"refuse":   {"Deny the port 25 exception for %s?", "The customer’s mail continues to pass through your servers.", "Deny request"},
	"withdraw": {"Revoke the port 25 exception for %s?", "Mail sent directly to this address will no longer arrive. Make sure the customer’s MX records point to your servers.", "Revoke exception"},
	"ask":      {"Ask for more information about %s?", "The request has no deadline until the customer answers.", "Send question"},
}

func confirmDecision(req *web.Request, formErr error) error {
	address, decision := req.HTTP.FormValue("address"), req.HTTP.FormValue("decision")
	texts, ok := decisionTexts[decision]
	if !ok {
		return web.NotFound()
	}
	label, undo := "Reason", "A granted exception can be revoked. A denied or revoked exception can be requested again."
	if decision == "ask" {
		label, undo = "Question", "You can still grant or deny the request without an answer."
	}
	_, base := port25Target(req)
	return renderConfirmation(req, &confirmationPage{Current: "port25", Heading: fmt.Sprintf(texts[0], address), Action: base + "/decide", Back: base, Hidden: [][2]string{{"address", address}, {"decision", decision}},
		Effects: []string{texts[1], "The customer is notified by email."}, Undo: undo,
		Reason: label + " (visible to the customer)", ReasonRequired: true, Label: texts[2], Danger: decision == "withdraw"}, formErr)
}

func showDecision(req *web.Request) error { return confirmDecision(req, nil) }

func decideException(req *web.Request) error {
	login, base := port25Target(req)
	var warnings []string
	decision := wire.PutPort25Decision{Address: req.Form("address"), Decision: req.Form("decision"), Reason: req.Form("reason")}
	if err := req.API.CollectWarnings(&warnings).DecidePort25(req.Ctx, login, decision); err != nil {
		return confirmDecision(req, err)
	}
	return confirm(req, base, "Decision saved. The customer will be notified.", warnings...)
}

func fileComplaint(req *web.Request) error {
	login, base := port25Target(req)
	c, err := req.API.Complain(req.Ctx, login, wire.PutPort25Complaint{Address: req.Form("address"), Text: req.Form("complaint")})
	if err != nil {
		return renderPort25Error(req, err)
	}
	text := "The blocks are in effect until you close this case."
	if c.IsTruncated() {
		text += " The complaint was too long and has been truncated."
	}
	return req.Confirm(fmt.Sprint(base, "/cases/", c.Number), text)
}

func confirmDisconnect(req *web.Request, formErr error) error {
	nas, session := req.HTTP.FormValue("nas"), req.HTTP.FormValue("session")
	_, base := port25Target(req)
	return renderConfirmation(req, &confirmationPage{Current: "port25", Heading: "Disconnect session " + session + "?", Action: base + "/disconnect", Back: base, Hidden: [][2]string{{"nas", nas}, {"session", session}},
		Effects: []string{"NAS " + nas + " disconnects the customer, interrupting all traffic on the line."}, Undo: "The customer can reconnect.", Reason: "Reason", ReasonRequired: true, Label: "Disconnect", Danger: true}, formErr)
}

func showDisconnect(req *web.Request) error { return confirmDisconnect(req, nil) }

func disconnect(req *web.Request) error {
	login, base := port25Target(req)
	result, err := req.API.Disconnect(req.Ctx, login, wire.Disconnect{NAS: req.Form("nas"), Session: req.Form("session"), Reason: req.Form("reason")})
	if err != nil {
		return confirmDisconnect(req, err)
	}
	if !result.Was {
		return req.Caution(base, "Nothing was disconnected: the NAS did not find the session, or expects different session attributes.")
	}
	return req.Confirm(base, "Session disconnected.")
}

func renderCase(req *web.Request, formErr error) (err error) {
	login, base := port25Target(req)
	p := &web.CasePage{Title: fmt.Sprintf("Abuse case %d for %s", web.CaseNumber(req), login), Current: "port25", Login: login, Back: base, Fields: req.PostedFields()}
	if p.Port25Case, err = req.API.Case(req.Ctx, login, web.CaseNumber(req)); err != nil {
		return err
	}
	if formErr != nil {
		return req.RenderFormError("case", p, &p.Fields, formErr)
	}
	return req.Render("case", p)
}

func showCase(req *web.Request) error { return renderCase(req, nil) }

func commentOnCase(req *web.Request) error {
	login, base := port25Target(req)
	if err := req.API.CommentOnCase(req.Ctx, login, web.CaseNumber(req), wire.PutPort25Note{Text: req.Form("text"), Customer: req.Form("answer") != ""}); err != nil {
		return renderCase(req, err)
	}
	return req.Confirm(fmt.Sprint(base, "/cases/", web.CaseNumber(req)), "Comment added.")
}

func closeCase(req *web.Request) error {
	login, base := port25Target(req)
	var warnings []string
	closure := wire.ClosePort25Case{Reason: req.Form("reason"), Anyway: req.Form("anyway") != ""}
	if err := req.API.CollectWarnings(&warnings).CloseCase(req.Ctx, login, web.CaseNumber(req), closure); err != nil {
		return renderCase(req, err)
	}
	if len(warnings) > 0 {
		return confirm(req, base, "Case closed.", warnings...)
	}
	return req.Confirm(base, "Case closed and blocks lifted.")
}

func confirmCloseLine(req *web.Request, formErr error) error {
	login, base := port25Target(req)
	casePath := fmt.Sprint(base, "/cases/", web.CaseNumber(req))
	return renderConfirmation(req, &confirmationPage{Current: "port25", Heading: fmt.Sprintf("Close the ADSL line of %s?", login), Action: casePath + "/close-line", Back: casePath,
		Effects: []string{"The customer is disconnected from the internet and cannot reconnect.", "Their mail is still accepted and kept.", "The customer is notified by email."},
		Undo:    "Reopen the line, or close the case.", Reason: "Reason (visible to the customer)", ReasonRequired: true, Label: "Close line", Danger: true}, formErr)
}

func showCloseLine(req *web.Request) error { return confirmCloseLine(req, nil) }

func closeLine(req *web.Request) error {
	login, base := port25Target(req)
	if err := req.API.CloseLine(req.Ctx, login, web.CaseNumber(req), wire.CloseLine{Reason: req.Form("reason")}); err != nil {
		return confirmCloseLine(req, err)
	}
	return req.Confirm(base, "Line closed.")
}

func confirmReopenLine(req *web.Request, formErr error) error {
	login, base := port25Target(req)
	return renderConfirmation(req, &confirmationPage{Current: "port25", Heading: fmt.Sprintf("Reopen the ADSL line of %s?", login), Action: base + "/reopen-line", Back: base,
		Effects: []string{"The customer can connect again, and gets five more business days to resolve the case.", "The case and its other blocks remain."},
		Undo:    "The line can be closed again after the new deadline.", Reason: "Reason", ReasonRequired: true, Label: "Reopen line"}, formErr)
}

func showReopenLine(req *web.Request) error { return confirmReopenLine(req, nil) }

func reopenLine(req *web.Request) error {
	login, base := port25Target(req)
	if err := req.API.ReopenLine(req.Ctx, login, wire.ReopenLine{Reason: req.Form("reason")}); err != nil {
		return confirmReopenLine(req, err)
	}
	return req.Confirm(base, "Line reopened.")
}
