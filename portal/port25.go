package portal

import (
	"fmt"
	"slices"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Who may be reached on port 25, and cases about servers that relay for strangers.
func (s *Server) port25Pages() {
	const at = "/customers/{login}/port25"
	s.office("GET /port25", port25List)
	s.change("/port25/accept", acceptExportPage, acceptExport)
	s.office("GET "+at, port25Page)
	s.change(at+"/request", nil, port25Form(requestPort))
	s.change(at+"/line", nil, port25Form(setLine))
	s.change(at+"/decide", decidePage, decide)
	s.change(at+"/complaint", nil, fileComplaint)
	s.office("POST "+at+"/test", port25Form(testServer))
	s.office("GET "+at+"/disconnect", disconnectPage)
	s.office("POST "+at+"/disconnect", disconnect)
	s.office("GET "+at+"/cases/{case}", casePage)
	s.office("POST "+at+"/cases/{case}", writeInCase)
	s.change(at+"/cases/{case}/close", nil, closeCase)
}

const port25Shown = 100 // accounts on a page

type port25ListData struct {
	Frame
	Export   wire.AccessSummary
	Accounts []wire.Access
	All      bool
	Next     string
}

func port25List(v *visit) (err error) {
	p := &port25ListData{Frame: Frame{Title: "Port 25", Current: "port25"}, All: v.query("all") != ""}
	if p.Export, err = v.api.AccessSummary(v.ctx); err != nil {
		return err
	}
	more := false
	p.Accounts, more, err = all(v.api.Accesses(v.ctx, !p.All, clientPage(v.query("after"), port25Shown+1)), port25Shown)
	if mail.KindOf(err) == mail.Broken { // the others are there
		p.Note, err = &Note{Kind: "wrong", Text: err.Error()}, nil
	}
	if err != nil {
		return err
	}
	if more {
		p.Next = v.with("after", string(p.Accounts[port25Shown-1].Account))
	}
	return v.show("port25", p)
}

func acceptExportPage(v *visit) error {
	s, err := v.api.AccessSummary(v.ctx)
	if err != nil {
		return err
	}
	return v.sure(&surePage{Frame: Frame{Current: "port25"}, Head: "Publish this list to the firewalls?", To: "/port25/accept", Back: "/port25?all=1",
		What: []string{fmt.Sprintf("Open addresses: %d.", s.Open), "Firewalls that fetch the list block port 25 for all other addresses."},
		Undo: "Grant the exceptions again. They are recorded in the audit log.", Word: "Publish list", Danger: true}, nil)
}

func acceptExport(v *visit) error {
	if err := v.api.AcceptExport(v.ctx); err != nil {
		return err
	}
	return v.did("/port25", Note{Kind: "ok", Text: "The list is available to firewalls again."})
}

// port25Data is one account's, for the provider's people and for the customer.
type port25Data struct {
	Frame
	wire.Access
	Here   string // where its forms go
	Fields Fields
}

// Lifts reports whether a test of an address can end a case.
func (p *port25Data) Lifts(address string) bool {
	return slices.ContainsFunc(p.Cases, func(c wire.AccessCase) bool { return c.Address == address && c.Closed.IsZero() && !c.Abused })
}

// Askable are the addresses for which an exception can be asked.
func (p *port25Data) Askable() (out []string) {
	for _, s := range p.Servers {
		stands := func(x wire.AccessException) bool {
			return x.Address == s.Address && (x.State == "asked" || x.State == "granted")
		}
		if !p.Home && !slices.ContainsFunc(p.Exceptions, stands) {
			out = append(out, s.Address)
		}
	}
	return out
}

func (v *visit) named25() (login mail.Login, path string) {
	login = mail.Login(v.r.PathValue("login"))
	return login, customerPath(login) + "/port25"
}

func newPort25(v *visit) (p *port25Data, err error) {
	login, at := v.named25()
	p = &port25Data{Frame: Frame{Title: "Port 25 for " + string(login), Current: "port25"}, Here: at, Fields: filled()}
	p.Access, err = v.api.Access(v.ctx, login)
	return p, err
}

func port25Page(v *visit) error {
	p, err := newPort25(v)
	if err != nil {
		return err
	}
	return v.show("account-port25", p)
}

func port25Again(v *visit, wrong error) error {
	p, err := newPort25(v)
	if err != nil {
		return err
	}
	p.Fields = v.given()
	return v.again("account-port25", p, &p.Fields, wrong)
}

// port25Form is one that stands on that page, and leads back there with what it says.
func port25Form(do func(*visit, mail.Login) (string, error)) page {
	return func(v *visit) error {
		login, at := v.named25()
		says, err := do(v, login)
		if err != nil {
			return port25Again(v, err)
		}
		return v.did(at, Note{Kind: "ok", Text: says})
	}
}

func (v *visit) portRequest() wire.PutAccessRequest {
	return wire.PutAccessRequest{Address: v.form("address"), Ground: v.form("ground"), Why: v.form("why")}
}

func (v *visit) relayTest() wire.PutAccessTest {
	return wire.PutAccessTest{Address: v.form("address"), QueueEmptied: v.form("emptied") != ""}
}

func requestPort(v *visit, login mail.Login) (string, error) {
	return "Exception requested. The port stays closed until the request is granted.", v.api.RequestAccess(v.ctx, login, v.portRequest())
}

func setLine(v *visit, login mail.Login) (string, error) {
	return "Line type saved.", v.api.SetAccessLine(v.ctx, login, v.form("home") != "")
}

func testServer(v *visit, login mail.Login) (string, error) {
	return "Open relay test started. Refresh this page in a minute.", v.api.TestRelay(v.ctx, login, v.relayTest())
}

// portDecisions are the question, what follows, and the button of each.
var portDecisions = map[string][3]string{
	"grant":    {"Open port 25 for %s?", "Once the firewalls fetch the list, internet hosts can connect directly, bypassing your filter.", "Grant exception"},
	"refuse":   {"Deny the port 25 exception for %s?", "The customer’s mail continues to pass through your servers.", "Deny request"},
	"withdraw": {"Revoke the port 25 exception for %s?", "Mail sent directly to this address will no longer arrive. Make sure the customer’s MX records point to your servers.", "Revoke exception"},
}

func askDecision(v *visit, wrong error) error {
	address, decision := v.r.FormValue("address"), v.r.FormValue("decision")
	words, ok := portDecisions[decision]
	if !ok {
		return noPage()
	}
	_, at := v.named25()
	return v.sure(&surePage{Frame: Frame{Current: "port25"}, Head: fmt.Sprintf(words[0], address), To: at + "/decide", Back: at, Hidden: [][2]string{{"address", address}, {"decision", decision}},
		What: []string{words[1], "The customer is notified by email."}, Undo: "A granted exception can be revoked. A denied or revoked exception can be requested again.",
		Reason: "Reason (visible to the customer)", Need: true, Word: words[2], Danger: decision == "withdraw"}, wrong)
}

func decidePage(v *visit) error { return askDecision(v, nil) }

func decide(v *visit) error {
	login, at := v.named25()
	if err := v.api.DecideAccess(v.ctx, login, wire.PutAccessDecision{Address: v.form("address"), Decision: v.form("decision"), Reason: v.form("reason")}); err != nil {
		return askDecision(v, err)
	}
	return v.did(at, Note{Kind: "ok", Text: "Decision saved. The customer will be notified."})
}

func fileComplaint(v *visit) error {
	login, at := v.named25()
	c, err := v.api.Complain(v.ctx, login, wire.PutAccessComplaint{Address: v.form("address"), Text: v.form("complaint")})
	if err != nil {
		return port25Again(v, err)
	}
	says := "The blocks are in effect until you close this case."
	if c.Cut() {
		says += " The complaint was too long and has been truncated."
	}
	return v.did(fmt.Sprint(at, "/cases/", c.Number), Note{Kind: "ok", Text: says})
}

func askDisconnect(v *visit, wrong error) error {
	nas, session := v.r.FormValue("nas"), v.r.FormValue("session")
	_, at := v.named25()
	return v.sure(&surePage{Frame: Frame{Current: "port25"}, Head: "Disconnect session " + session + "?", To: at + "/disconnect", Back: at, Hidden: [][2]string{{"nas", nas}, {"session", session}},
		What: []string{"NAS " + nas + " disconnects the customer, interrupting all traffic on the line."}, Undo: "The customer can reconnect.", Reason: "Reason", Need: true, Word: "Disconnect", Danger: true}, wrong)
}

func disconnectPage(v *visit) error { return askDisconnect(v, nil) }

func disconnect(v *visit) error {
	login, at := v.named25()
	if _, err := v.api.Disconnect(v.ctx, login, wire.Disconnect{NAS: v.form("nas"), Session: v.form("session"), Reason: v.form("reason")}); err != nil {
		return askDisconnect(v, err)
	}
	return v.did(at, Note{Kind: "ok", Text: "Session disconnected."})
}

// caseData is a case, for the provider's people and for the customer.
type caseData struct {
	Frame
	wire.AccessCase
	Login  mail.Login
	Back   string
	Fields Fields
}

// caseNumber is that of the path; one that is none finds no case.
func (v *visit) caseNumber() int {
	n, _ := strconv.Atoi(v.r.PathValue("case"))
	return n
}

func showCase(v *visit, wrong error) (err error) {
	login, at := v.named25()
	p := &caseData{Frame: Frame{Title: fmt.Sprintf("Abuse case %d for %s", v.caseNumber(), login), Current: "port25"}, Login: login, Back: at, Fields: v.given()}
	if p.AccessCase, err = v.api.Case(v.ctx, login, v.caseNumber()); err != nil {
		return err
	}
	if wrong != nil {
		return v.again("case", p, &p.Fields, wrong)
	}
	return v.show("case", p)
}

func casePage(v *visit) error { return showCase(v, nil) }

func writeInCase(v *visit) error {
	login, at := v.named25()
	if err := v.api.WriteInCase(v.ctx, login, v.caseNumber(), wire.PutAccessNote{Text: v.form("text"), Customer: v.form("answer") != ""}); err != nil {
		return showCase(v, err)
	}
	return v.did(fmt.Sprint(at, "/cases/", v.caseNumber()), Note{Kind: "ok", Text: "Comment added."})
}

func closeCase(v *visit) error {
	login, at := v.named25()
	if err := v.api.CloseCase(v.ctx, login, v.caseNumber(), wire.CloseAccessCase{Reason: v.form("reason"), Anyway: v.form("anyway") != ""}); err != nil {
		return showCase(v, err)
	}
	return v.did(at, Note{Kind: "ok", Text: "Case closed and blocks lifted."})
}
