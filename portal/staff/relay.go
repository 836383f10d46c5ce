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

// What customers send to the world: their servers, how far these are trusted, and from where it leaves.
func relayPages(s *web.Site) {
	s.HandleStaff("GET /customers/{login}/relay", relayPage)
	s.HandleOperatorForm("/customers/{login}/relay/add", nil, addServer)
	s.HandleOperatorForm("/customers/{login}/relay/secret", nil, serverSecret)
	s.HandleOperatorForm("/customers/{login}/relay/remove", removeServerPage, removeServer)
	s.HandleOperatorForm("/customers/{login}/relay/trust", trustPage, trustServer)
	s.HandleStaff("GET /senders", sendersPage)
	s.HandleStaff("GET /cluster/pool", poolPage)
}

type relayPageData struct {
	fixFrame
	Login   mail.Login
	Servers []wire.RelayServer
	Look    wire.RelayExplain
	Limits  wire.RelayLimits
	Fields  web.Fields
	Made    *wire.NewPassword
}

func newRelay(v *web.Request) (*relayPageData, error) {
	a, err := loadAccount(v)
	if err != nil {
		return nil, err
	}
	p := &relayPageData{fixFrame: fixFrame{web.Frame{Title: "Outbound mail for " + string(a.Login), Current: "customers"}}, Login: a.Login, Fields: web.NewFields()}
	if p.Servers, _, err = web.Collect(v.API.RelayServers(v.Ctx, a.Login, client.Page{}), 1000); err != nil {
		return nil, err
	}
	if p.Look, err = web.Optional(v.API.ExplainRelay(v.Ctx, string(a.Login))); err != nil {
		return nil, err
	}
	worstFirst := []wire.Verdict{wire.Bad, wire.Warn, wire.OK, wire.Skipped}
	slices.SortStableFunc(p.Look.Checks, func(a, b wire.Check) int {
		return slices.Index(worstFirst, a.Verdict) - slices.Index(worstFirst, b.Verdict)
	})
	p.Limits, err = web.Optional(v.API.RelayLimits(v.Ctx, a.Login))
	return p, err
}

func relayPage(v *web.Request) error {
	p, err := newRelay(v)
	if err != nil {
		return err
	}
	return v.Render("account-relay", p)
}

func relayAgain(v *web.Request, wrong error) error {
	p, err := newRelay(v)
	if err != nil {
		return err
	}
	p.Fields = v.PostedFields()
	return v.RenderFormError("account-relay", p, &p.Fields, wrong)
}

func addServer(v *web.Request) error {
	login, server := mail.Login(v.HTTP.PathValue("login")), v.Form("server")
	if err := v.API.PutRelayServer(v.Ctx, login, server, v.Form("note")); err != nil {
		return relayAgain(v, err)
	}
	return v.RedirectWithNote(customerPath(login)+"/relay", web.Note{Kind: "ok", Text: server + " can now relay outbound mail through this server."})
}

// serverSecret shows the new secret on the page that answers, and nowhere else.
func serverSecret(v *web.Request) error {
	made, err := v.API.SetPassword(v.Ctx, mail.Login(v.HTTP.PathValue("login")), v.Form("server"), wire.SetPassword{})
	if err != nil {
		return relayAgain(v, err)
	}
	p, err := newRelay(v)
	if err != nil {
		return err
	}
	p.Made = &made
	return v.Render("account-relay", p)
}

func askServer(v *web.Request, wrong error) error {
	login, server := mail.Login(v.HTTP.PathValue("login")), v.HTTP.FormValue("server")
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "customers"}, Head: "Remove " + server + "?", To: customerPath(login) + "/relay/remove", Back: customerPath(login) + "/relay", Hidden: [][2]string{{"server", server}},
		What: []string{"This server can no longer relay outbound mail. Mail it has already submitted is still delivered."}, Undo: "Add it again. A sending account will need a new secret.", Word: "Remove server", Danger: true}, wrong)
}

func removeServerPage(v *web.Request) error { return askServer(v, nil) }

func removeServer(v *web.Request) error {
	login := mail.Login(v.HTTP.PathValue("login"))
	if err := v.API.RemoveRelayServer(v.Ctx, login, v.Form("server")); err != nil {
		return askServer(v, err)
	}
	return v.RedirectWithNote(customerPath(login)+"/relay", web.Note{Kind: "ok", Text: v.Form("server") + " removed."})
}

// trusts are the words about a server that an operator can say, with what follows from each.
var trusts = map[string][2]string{
	"safe":    {"Trust %s again?", "The server can send normally again, and its held mail is released."},
	"suspect": {"Restrict %s?", "The server can still send to its recipients of the last two weeks. Mail to new recipients is tightly limited."},
	"unsafe":  {"Block %s?", "The server can no longer submit mail. Its queued mail is held until you trust it again."},
}

func askTrust(v *web.Request, wrong error) error {
	login, server, to := mail.Login(v.HTTP.PathValue("login")), v.HTTP.FormValue("server"), v.HTTP.FormValue("status")
	words, ok := trusts[to]
	if !ok {
		return web.NotFound()
	}
	what := []string{words[1]}
	if to != "safe" {
		what = append(what, "Manual changes do not send a notification, so contact the customer yourself.")
	}
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "customers"}, Head: strings.Replace(words[0], "%s", server, 1), To: customerPath(login) + "/relay/trust", Back: customerPath(login) + "/relay", Hidden: [][2]string{{"server", server}, {"status", to}},
		What: what, Undo: "Change the server’s status again.", Reason: "Reason (visible to the customer)", Need: true, Word: map[string]string{"safe": "Trust server", "suspect": "Restrict server", "unsafe": "Block server"}[to], Danger: to == "unsafe"}, wrong)
}

func trustPage(v *web.Request) error { return askTrust(v, nil) }

func trustServer(v *web.Request) error {
	login := mail.Login(v.HTTP.PathValue("login"))
	why, err := reasonField(v, true)
	if err == nil {
		err = v.API.SetRelayStatus(v.Ctx, login, v.Form("server"), wire.SetRelayStatus{Status: v.Form("status"), Reason: why})
	}
	if err != nil {
		return askTrust(v, err)
	}
	return v.RedirectWithNote(customerPath(login)+"/relay", web.Note{Kind: "ok", Text: "Status updated for " + v.Form("server") + "."})
}

type poolPageData struct {
	web.Frame
	Pool wire.RelayPool
}

func poolPage(v *web.Request) error {
	pool, err := v.API.RelayPool(v.Ctx)
	if err != nil {
		return err
	}
	return v.Render("pool", &poolPageData{web.Frame{Title: "Outbound IP pool", Current: "cluster"}, pool})
}

// Part is how much of the mail an address carries, in percent.
func (p *poolPageData) Part(of float64) string { return strconv.FormatFloat(100*of, 'f', 0, 64) + " %" }
