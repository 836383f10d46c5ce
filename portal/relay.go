package portal

import (
	"slices"
	"strconv"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// What customers send to the world: their servers, how far these are trusted, and from where it leaves.
func (s *Server) relayPages() {
	s.office("GET /customers/{login}/relay", relayPage)
	s.change("/customers/{login}/relay/add", nil, addServer)
	s.change("/customers/{login}/relay/secret", nil, serverSecret)
	s.change("/customers/{login}/relay/remove", removeServerPage, removeServer)
	s.change("/customers/{login}/relay/trust", trustPage, trustServer)
	s.office("GET /senders", sendersPage)
	s.office("GET /cluster/pool", poolPage)
}

type relayPageData struct {
	Frame
	Login   mail.Login
	Servers []wire.RelayServer
	Look    wire.RelayExplain
	Limits  wire.RelayLimits
	Fields  Fields
	Made    *wire.NewPassword
}

func newRelay(v *visit) (*relayPageData, error) {
	a, err := v.account()
	if err != nil {
		return nil, err
	}
	p := &relayPageData{Frame: Frame{Title: "Outbound mail for " + string(a.Login), Current: "customers"}, Login: a.Login, Fields: filled()}
	if p.Servers, _, err = all(v.api.RelayServers(v.ctx, a.Login, client.Page{}), 1000); err != nil {
		return nil, err
	}
	if p.Look, err = quietly(v.api.ExplainRelay(v.ctx, string(a.Login))); err != nil {
		return nil, err
	}
	worstFirst := []wire.Verdict{wire.Bad, wire.Warn, wire.OK, wire.Skipped}
	slices.SortStableFunc(p.Look.Checks, func(a, b wire.Check) int {
		return slices.Index(worstFirst, a.Verdict) - slices.Index(worstFirst, b.Verdict)
	})
	p.Limits, err = quietly(v.api.RelayLimits(v.ctx, a.Login))
	return p, err
}

func relayPage(v *visit) error {
	p, err := newRelay(v)
	if err != nil {
		return err
	}
	return v.show("account-relay", p)
}

func relayAgain(v *visit, wrong error) error {
	p, err := newRelay(v)
	if err != nil {
		return err
	}
	p.Fields = v.given()
	return v.again("account-relay", p, &p.Fields, wrong)
}

func addServer(v *visit) error {
	login, server := mail.Login(v.r.PathValue("login")), v.form("server")
	if err := v.api.PutRelayServer(v.ctx, login, server, v.form("note")); err != nil {
		return relayAgain(v, err)
	}
	return v.did(customerPath(login)+"/relay", Note{Kind: "ok", Text: server + " can now relay outbound mail through this server."})
}

// serverSecret shows the new secret on the page that answers, and nowhere else.
func serverSecret(v *visit) error {
	made, err := v.api.SetPassword(v.ctx, mail.Login(v.r.PathValue("login")), v.form("server"), wire.SetPassword{})
	if err != nil {
		return relayAgain(v, err)
	}
	p, err := newRelay(v)
	if err != nil {
		return err
	}
	p.Made = &made
	return v.show("account-relay", p)
}

func askServer(v *visit, wrong error) error {
	login, server := mail.Login(v.r.PathValue("login")), v.r.FormValue("server")
	return v.sure(&surePage{Frame: Frame{Current: "customers"}, Head: "Remove " + server + "?", To: customerPath(login) + "/relay/remove", Back: customerPath(login) + "/relay", Hidden: [][2]string{{"server", server}},
		What: []string{"This server can no longer relay outbound mail. Mail it has already submitted is still delivered."}, Undo: "Add it again. A sending account will need a new secret.", Word: "Remove server", Danger: true}, wrong)
}

func removeServerPage(v *visit) error { return askServer(v, nil) }

func removeServer(v *visit) error {
	login := mail.Login(v.r.PathValue("login"))
	if err := v.api.RemoveRelayServer(v.ctx, login, v.form("server")); err != nil {
		return askServer(v, err)
	}
	return v.did(customerPath(login)+"/relay", Note{Kind: "ok", Text: v.form("server") + " removed."})
}

// trusts are the words about a server that an operator can say, with what follows from each.
var trusts = map[string][2]string{
	"safe":    {"Trust %s again?", "The server can send normally again, and its held mail is released."},
	"suspect": {"Restrict %s?", "The server can still send to its recipients of the last two weeks. Mail to new recipients is tightly limited."},
	"unsafe":  {"Block %s?", "The server can no longer submit mail. Its queued mail is held until you trust it again."},
}

func askTrust(v *visit, wrong error) error {
	login, server, to := mail.Login(v.r.PathValue("login")), v.r.FormValue("server"), v.r.FormValue("status")
	words, ok := trusts[to]
	if !ok {
		return noPage()
	}
	what := []string{words[1]}
	if to != "safe" {
		what = append(what, "Manual changes do not send a notification, so contact the customer yourself.")
	}
	return v.sure(&surePage{Frame: Frame{Current: "customers"}, Head: strings.Replace(words[0], "%s", server, 1), To: customerPath(login) + "/relay/trust", Back: customerPath(login) + "/relay", Hidden: [][2]string{{"server", server}, {"status", to}},
		What: what, Undo: "Change the server’s status again.", Reason: "Reason (visible to the customer)", Need: true, Word: map[string]string{"safe": "Trust server", "suspect": "Restrict server", "unsafe": "Block server"}[to], Danger: to == "unsafe"}, wrong)
}

func trustPage(v *visit) error { return askTrust(v, nil) }

func trustServer(v *visit) error {
	login := mail.Login(v.r.PathValue("login"))
	why, err := v.reason(true)
	if err == nil {
		err = v.api.SetRelayStatus(v.ctx, login, v.form("server"), wire.SetRelayStatus{Status: v.form("status"), Reason: why})
	}
	if err != nil {
		return askTrust(v, err)
	}
	return v.did(customerPath(login)+"/relay", Note{Kind: "ok", Text: "Status updated for " + v.form("server") + "."})
}

type poolPageData struct {
	Frame
	Pool wire.RelayPool
}

func poolPage(v *visit) error {
	pool, err := v.api.RelayPool(v.ctx)
	if err != nil {
		return err
	}
	return v.show("pool", &poolPageData{Frame{Title: "Outbound IP pool", Current: "cluster"}, pool})
}

// Part is how much of the mail an address carries, in percent.
func (p *poolPageData) Part(of float64) string { return strconv.FormatFloat(100*of, 'f', 0, 64) + " %" }
