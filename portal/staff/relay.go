package staff

import (
	"slices"
	"strconv"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// registerRelay registers the staff pages for outbound mail: customers' servers, their reputation and the source IP
// pool.
func registerRelay(s *web.Site) {
	s.HandleStaff("GET /customers/{login}/relay", showRelay)
	s.HandleStaffForm("add-relay-server", "/customers/{login}/relay/add", nil, addServer)
	s.HandleStaffForm("set-server-password", "/customers/{login}/relay/secret", nil, generateServerSecret)
	s.HandleStaffForm("remove-relay-server", "/customers/{login}/relay/remove", showRemoveServer, removeServer)
	s.HandleStaffForm("set-relay-status", "/customers/{login}/relay/trust", showReputationForm, setReputation)
	s.HandleStaffForm("decide-relay-request", "/customers/{login}/relay/decide", showRelayDecision, decideRelayRequest)
	s.HandleStaff("GET /senders", showTopSenders)
	s.HandleStaff("GET "+requestsPath, showRelayRequests)
	s.HandleStaff("GET /cluster/pool", showPool)
}

// relayPage is the template data of a customer's outbound mail page.
type relayPage struct {
	fixFrame
	Login     mail.Login
	Servers   []wire.RelayServer
	Requests  []wire.RelayRequest
	Diagnosis wire.RelayExplain
	Limits    wire.RelayLimits
	Fields    web.Fields
	Generated *wire.NewPassword
}

func loadRelayPage(req *web.Request) (*relayPage, error) {
	a, err := loadAccount(req)
	if err != nil {
		return nil, err
	}
	p := &relayPage{fixFrame: fixFrame{web.Frame{Title: "Outbound mail for " + string(a.Login), Current: "customers"}}, Login: a.Login, Fields: web.NewFields()}
	if p.Servers, err = web.All(req.API.RelayServers(req.Ctx, a.Login, client.Page{})); err != nil {
		return nil, err
	}
	if p.Requests, err = web.All(req.API.RelayRequests(req.Ctx, a.Login)); err != nil {
		return nil, err
	}
	if p.Diagnosis, err = web.Optional(req.API.ExplainRelay(req.Ctx, string(a.Login))); err != nil {
		return nil, err
	}
	worstFirst := []wire.Verdict{wire.Bad, wire.Warn, wire.OK, wire.Skipped}
	slices.SortStableFunc(p.Diagnosis.Checks, func(a, b wire.Check) int {
		return slices.Index(worstFirst, a.Verdict) - slices.Index(worstFirst, b.Verdict)
	})
	p.Limits, err = web.Optional(req.API.RelayLimits(req.Ctx, a.Login))
	return p, err
}

func showRelay(req *web.Request) error {
	p, err := loadRelayPage(req)
	if err != nil {
		return err
	}
	return req.Render("account-relay", p)
}

func renderRelayError(req *web.Request, formErr error) error {
	p, err := loadRelayPage(req)
	if err != nil {
		return err
	}
	p.Fields = req.PostedFields()
	return req.RenderFormError("account-relay", p, &p.Fields, formErr)
}

func addServer(req *web.Request) error {
	login, server := mail.Login(req.HTTP.PathValue("login")), req.Form("server")
	var warnings []string
	if err := req.API.CollectWarnings(&warnings).PutRelayServer(req.Ctx, login, server, req.Form("note")); err != nil {
		return renderRelayError(req, err)
	}
	if len(warnings) > 0 {
		return confirm(req, customerPath(login)+"/relay", server+" is registered.", warnings...)
	}
	return req.RedirectWithNote(customerPath(login)+"/relay", web.Note{Kind: "ok", Text: server + " can now relay outbound mail through this server."})
}

// generateServerSecret generates a new secret for a customer's server. The secret appears only in the response to
// the form.
func generateServerSecret(req *web.Request) error {
	created, err := req.API.SetPassword(req.Ctx, mail.Login(req.HTTP.PathValue("login")), req.Form("server"), wire.SetPassword{})
	if err != nil {
		return renderRelayError(req, err)
	}
	p, err := loadRelayPage(req)
	if err != nil {
		return err
	}
	p.Generated = &created
	return req.Render("account-relay", p)
}

func confirmRemoveServer(req *web.Request, formErr error) error {
	login, server := mail.Login(req.HTTP.PathValue("login")), req.HTTP.FormValue("server")
	return renderConfirmation(req, &confirmationPage{Current: "customers", Heading: "Remove " + server + "?", Action: customerPath(login) + "/relay/remove", Back: customerPath(login) + "/relay", Hidden: [][2]string{{"server", server}},
		Effects: []string{"This server can no longer relay outbound mail. Mail it has already submitted is still delivered."}, Undo: "Add it again. A sending account will need a new secret.", Label: "Remove server", Danger: true}, formErr)
}

func showRemoveServer(req *web.Request) error { return confirmRemoveServer(req, nil) }

func removeServer(req *web.Request) error {
	login := mail.Login(req.HTTP.PathValue("login"))
	if err := req.API.RemoveRelayServer(req.Ctx, login, req.Form("server")); err != nil {
		return confirmRemoveServer(req, err)
	}
	return req.Confirm(customerPath(login)+"/relay", req.Form("server")+" removed.")
}

// reputationTexts holds the heading and effect of the confirmation page for each status that an operator can give a
// server.
var reputationTexts = map[string][2]string{
	"safe":    {"Trust %s again?", "The server can send normally again. Its held mail stays on hold until you release it."},
	"suspect": {"Restrict %s?", "The server can still send to its recipients of the last two weeks. Mail to new recipients is tightly limited."},
	"unsafe":  {"Block %s?", "The server can no longer submit mail. Its queued mail is held until you release it."},
}

func confirmReputation(req *web.Request, formErr error) error {
	login, server, status := mail.Login(req.HTTP.PathValue("login")), req.HTTP.FormValue("server"), req.HTTP.FormValue("status")
	texts, ok := reputationTexts[status]
	if !ok {
		return web.NotFound()
	}
	effects := []string{texts[1]}
	if status != "safe" {
		effects = append(effects, "Manual changes do not send a notification, so contact the customer yourself.")
	}
	return renderConfirmation(req, &confirmationPage{Current: "customers", Heading: strings.Replace(texts[0], "%s", server, 1), Action: customerPath(login) + "/relay/trust", Back: customerPath(login) + "/relay", Hidden: [][2]string{{"server", server}, {"status", status}},
		Effects: effects, Undo: "Change the server’s status again.", Reason: "Reason (visible to the customer)", ReasonRequired: true, Label: map[string]string{"safe": "Trust server", "suspect": "Restrict server", "unsafe": "Block server"}[status], Danger: status == "unsafe"}, formErr)
}

func showReputationForm(req *web.Request) error { return confirmReputation(req, nil) }

func setReputation(req *web.Request) error {
	login := mail.Login(req.HTTP.PathValue("login"))
	reason, err := reasonField(req, true)
	var warnings []string
	if err == nil {
		err = req.API.CollectWarnings(&warnings).SetRelayStatus(req.Ctx, login, req.Form("server"), wire.SetRelayStatus{Status: req.Form("status"), Reason: reason})
	}
	if err != nil {
		return confirmReputation(req, err)
	}
	n := web.Note{Kind: "ok", Text: "Status updated for " + req.Form("server") + "."}
	if len(warnings) > 0 {
		held := queueFilter{By: "message", HeldFor: string(login) + "/" + req.Form("server")}
		n.Undo, n.UndoLabel = "/queues?"+held.values().Encode(), "Review held mail"
	}
	return req.RedirectWithNote(customerPath(login)+"/relay", withWarnings(n, warnings))
}

// poolPage is the template data of the outbound IP pool page.
type poolPage struct {
	web.Frame
	Pool wire.RelayPool
}

func showPool(req *web.Request) error {
	pool, err := req.API.RelayPool(req.Ctx)
	if err != nil {
		return err
	}
	return req.Render("ip-pool", &poolPage{web.Frame{Title: "Outbound IP pool", Current: "cluster"}, pool})
}

// Percent formats a source IP's share of the mail as a percentage.
func (p *poolPage) Percent(share float64) string {
	return strconv.FormatFloat(100*share, 'f', 0, 64) + " %"
}
