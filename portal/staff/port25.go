package staff

import (
	"fmt"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// Who may be reached on port 25, and cases about servers that relay for strangers.
func port25Pages(s *web.Site) {
	const at = "/customers/{login}/port25"
	s.HandleStaff("GET /port25", port25List)
	s.HandleOperatorForm("/port25/accept", acceptExportPage, acceptExport)
	s.HandleStaff("GET "+at, port25Page)
	s.HandleOperatorForm(at+"/request", nil, port25Form(requestPort))
	s.HandleOperatorForm(at+"/line", nil, port25Form(setLine))
	s.HandleOperatorForm(at+"/decide", decidePage, decide)
	s.HandleOperatorForm(at+"/complaint", nil, fileComplaint)
	s.HandleStaff("POST "+at+"/test", port25Form(testServer))
	s.HandleStaff("GET "+at+"/disconnect", disconnectPage)
	s.HandleStaff("POST "+at+"/disconnect", disconnect)
	s.HandleStaff("GET "+at+"/cases/{case}", casePage)
	s.HandleStaff("POST "+at+"/cases/{case}", writeInCase)
	s.HandleOperatorForm(at+"/cases/{case}/close", nil, closeCase)
}

const port25Shown = 100 // accounts on a page

type port25ListData struct {
	web.Frame
	Export   wire.AccessSummary
	Accounts []wire.Access
	All      bool
	Next     string
}

func port25List(v *web.Request) (err error) {
	p := &port25ListData{Frame: web.Frame{Title: "Port 25", Current: "port25"}, All: v.Query("all") != ""}
	if p.Export, err = v.API.AccessSummary(v.Ctx); err != nil {
		return err
	}
	more := false
	p.Accounts, more, err = web.Collect(v.API.Accesses(v.Ctx, !p.All, web.ClientPage(v.Query("after"), port25Shown+1)), port25Shown)
	if mail.KindOf(err) == mail.Broken { // the others are there
		p.Note, err = &web.Note{Kind: "wrong", Text: err.Error()}, nil
	}
	if err != nil {
		return err
	}
	if more {
		p.Next = urlWith(v, "after", string(p.Accounts[port25Shown-1].Account))
	}
	return v.Render("port25", p)
}

func acceptExportPage(v *web.Request) error {
	s, err := v.API.AccessSummary(v.Ctx)
	if err != nil {
		return err
	}
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "port25"}, Head: "Publish this list to the firewalls?", To: "/port25/accept", Back: "/port25?all=1",
		What: []string{fmt.Sprintf("Open addresses: %d.", s.Open), "Firewalls that fetch the list block port 25 for all other addresses."},
		Undo: "Grant the exceptions again. They are recorded in the audit log.", Word: "Publish list", Danger: true}, nil)
}

func acceptExport(v *web.Request) error {
	if err := v.API.AcceptExport(v.Ctx); err != nil {
		return err
	}
	return v.RedirectWithNote("/port25", web.Note{Kind: "ok", Text: "The list is available to firewalls again."})
}

func named25(v *web.Request) (login mail.Login, path string) {
	login = mail.Login(v.HTTP.PathValue("login"))
	return login, customerPath(login) + "/port25"
}

func newPort25(v *web.Request) (p *web.Port25Page, err error) {
	login, at := named25(v)
	p = &web.Port25Page{Frame: web.Frame{Title: "Port 25 for " + string(login), Current: "port25"}, Here: at, Fields: web.NewFields()}
	p.Access, err = v.API.Access(v.Ctx, login)
	return p, err
}

func port25Page(v *web.Request) error {
	p, err := newPort25(v)
	if err != nil {
		return err
	}
	return v.Render("account-port25", p)
}

func port25Again(v *web.Request, wrong error) error {
	p, err := newPort25(v)
	if err != nil {
		return err
	}
	p.Fields = v.PostedFields()
	return v.RenderFormError("account-port25", p, &p.Fields, wrong)
}

// port25Form is one that stands on that page, and leads back there with what it says.
func port25Form(do func(*web.Request, mail.Login) (string, error)) web.Handler {
	return func(v *web.Request) error {
		login, at := named25(v)
		says, err := do(v, login)
		if err != nil {
			return port25Again(v, err)
		}
		return v.RedirectWithNote(at, web.Note{Kind: "ok", Text: says})
	}
}

func requestPort(v *web.Request, login mail.Login) (string, error) {
	return "Exception requested. The port stays closed until the request is granted.", v.API.RequestAccess(v.Ctx, login, web.Port25RequestForm(v))
}

func setLine(v *web.Request, login mail.Login) (string, error) {
	return "Line type saved.", v.API.SetAccessLine(v.Ctx, login, v.Form("home") != "")
}

func testServer(v *web.Request, login mail.Login) (string, error) {
	return "Open relay test started. Refresh this page in a minute.", v.API.TestRelay(v.Ctx, login, web.RelayTestForm(v))
}

// portDecisions are the question, what follows, and the button of each.
var portDecisions = map[string][3]string{
	"grant":    {"Open port 25 for %s?", "Once the firewalls fetch the list, internet hosts can connect directly, bypassing your filter.", "Grant exception"},
	"refuse":   {"Deny the port 25 exception for %s?", "The customer’s mail continues to pass through your servers.", "Deny request"},
	"withdraw": {"Revoke the port 25 exception for %s?", "Mail sent directly to this address will no longer arrive. Make sure the customer’s MX records point to your servers.", "Revoke exception"},
}

func askDecision(v *web.Request, wrong error) error {
	address, decision := v.HTTP.FormValue("address"), v.HTTP.FormValue("decision")
	words, ok := portDecisions[decision]
	if !ok {
		return web.NotFound()
	}
	_, at := named25(v)
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "port25"}, Head: fmt.Sprintf(words[0], address), To: at + "/decide", Back: at, Hidden: [][2]string{{"address", address}, {"decision", decision}},
		What: []string{words[1], "The customer is notified by email."}, Undo: "A granted exception can be revoked. A denied or revoked exception can be requested again.",
		Reason: "Reason (visible to the customer)", Need: true, Word: words[2], Danger: decision == "withdraw"}, wrong)
}

func decidePage(v *web.Request) error { return askDecision(v, nil) }

func decide(v *web.Request) error {
	login, at := named25(v)
	if err := v.API.DecideAccess(v.Ctx, login, wire.PutAccessDecision{Address: v.Form("address"), Decision: v.Form("decision"), Reason: v.Form("reason")}); err != nil {
		return askDecision(v, err)
	}
	return v.RedirectWithNote(at, web.Note{Kind: "ok", Text: "Decision saved. The customer will be notified."})
}

func fileComplaint(v *web.Request) error {
	login, at := named25(v)
	c, err := v.API.Complain(v.Ctx, login, wire.PutAccessComplaint{Address: v.Form("address"), Text: v.Form("complaint")})
	if err != nil {
		return port25Again(v, err)
	}
	says := "The blocks are in effect until you close this case."
	if c.Cut() {
		says += " The complaint was too long and has been truncated."
	}
	return v.RedirectWithNote(fmt.Sprint(at, "/cases/", c.Number), web.Note{Kind: "ok", Text: says})
}

func askDisconnect(v *web.Request, wrong error) error {
	nas, session := v.HTTP.FormValue("nas"), v.HTTP.FormValue("session")
	_, at := named25(v)
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "port25"}, Head: "Disconnect session " + session + "?", To: at + "/disconnect", Back: at, Hidden: [][2]string{{"nas", nas}, {"session", session}},
		What: []string{"NAS " + nas + " disconnects the customer, interrupting all traffic on the line."}, Undo: "The customer can reconnect.", Reason: "Reason", Need: true, Word: "Disconnect", Danger: true}, wrong)
}

func disconnectPage(v *web.Request) error { return askDisconnect(v, nil) }

func disconnect(v *web.Request) error {
	login, at := named25(v)
	if _, err := v.API.Disconnect(v.Ctx, login, wire.Disconnect{NAS: v.Form("nas"), Session: v.Form("session"), Reason: v.Form("reason")}); err != nil {
		return askDisconnect(v, err)
	}
	return v.RedirectWithNote(at, web.Note{Kind: "ok", Text: "Session disconnected."})
}

func showCase(v *web.Request, wrong error) (err error) {
	login, at := named25(v)
	p := &web.CasePage{Frame: web.Frame{Title: fmt.Sprintf("Abuse case %d for %s", web.CaseNumber(v), login), Current: "port25"}, Login: login, Back: at, Fields: v.PostedFields()}
	if p.AccessCase, err = v.API.Case(v.Ctx, login, web.CaseNumber(v)); err != nil {
		return err
	}
	if wrong != nil {
		return v.RenderFormError("case", p, &p.Fields, wrong)
	}
	return v.Render("case", p)
}

func casePage(v *web.Request) error { return showCase(v, nil) }

func writeInCase(v *web.Request) error {
	login, at := named25(v)
	if err := v.API.WriteInCase(v.Ctx, login, web.CaseNumber(v), wire.PutAccessNote{Text: v.Form("text"), Customer: v.Form("answer") != ""}); err != nil {
		return showCase(v, err)
	}
	return v.RedirectWithNote(fmt.Sprint(at, "/cases/", web.CaseNumber(v)), web.Note{Kind: "ok", Text: "Comment added."})
}

func closeCase(v *web.Request) error {
	login, at := named25(v)
	if err := v.API.CloseCase(v.Ctx, login, web.CaseNumber(v), wire.CloseAccessCase{Reason: v.Form("reason"), Anyway: v.Form("anyway") != ""}); err != nil {
		return showCase(v, err)
	}
	return v.RedirectWithNote(at, web.Note{Kind: "ok", Text: "Case closed and blocks lifted."})
}
