package customer

import (
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

const maxSendingRows = 100

type sendingPage struct {
	web.Frame
	Checks   []wire.Check // what keeps his mail from leaving
	Sources  wire.Sources
	Servers  []wire.RelayServer
	Secrets  map[string]wire.PasswordInfo // by the name to log in with
	Limits   []wire.RelayLimit
	Forwards []wire.Forward
}

func showSending(req *web.Request) error {
	p := &sendingPage{Frame: web.Frame{Title: req.Text("menu.sending"), Current: "sending"}, Secrets: map[string]wire.PasswordInfo{}}
	e, err := req.API.ExplainRelayTo(req.Ctx, string(req.Login()), req.Lang)
	if err != nil {
		return err
	}
	for _, c := range e.Checks {
		if c.Name != "sender" && (c.Verdict == wire.Warn || c.Verdict == wire.Bad) { // the list of servers tells of that
			p.Checks = append(p.Checks, translateOutbound(req, c))
		}
	}
	if p.Sources, err = req.API.Sources(req.Ctx); err != nil {
		return err
	}
	if p.Servers, _, err = web.Collect(req.API.RelayServers(req.Ctx, req.Login(), web.ClientPage("", maxSendingRows)), maxSendingRows); err != nil {
		return err
	}
	for info, err := range req.API.Passwords(req.Ctx, req.Login()) {
		if err != nil {
			return err
		}
		if info.For == "mail" {
			p.Secrets[info.Name] = info
		}
	}
	limits, err := req.API.RelayLimits(req.Ctx, req.Login())
	if err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	for _, l := range limits.Limits {
		if l.Most > 0 && l.Limit != "recipients" && l.Of == "" {
			p.Limits = append(p.Limits, l)
		}
	}
	if p.Forwards, _, err = web.Collect(req.API.Forwards(req.Ctx, req.Login(), web.ClientPage("", maxSendingRows)), maxSendingRows); err != nil {
		return err
	}
	return req.Render("customer-sending", p)
}

// Names reports a server that logs in by a name, and has a secret.
func (p *sendingPage) Names(s wire.RelayServer) bool {
	return s.Server != "-" && !strings.ContainsAny(s.Server, ".:")
}

// Login is the name by which it does.
func (p *sendingPage) Login(s wire.RelayServer) string {
	return string(s.Account) + "/" + s.Server
}

type secretPage struct {
	web.Frame
	wire.NewPassword
}

// generateSecret makes a new secret for a sending account. It is shown once, on the answer itself: no
// cookie and no address has it.
func generateSecret(req *web.Request) error {
	generated, err := req.API.SetPassword(req.Ctx, req.Login(), req.Form("server"), wire.SetPassword{})
	if err != nil {
		return err
	}
	return req.Render("customer-secret", &secretPage{Frame: web.Frame{Title: req.Text("sending.secret"), Current: "sending"}, NewPassword: generated})
}

type setupPage struct {
	web.Frame
	wire.Advice
	UnavailableReason string // why there is none yet
}

func showSetup(req *web.Request) error {
	p := &setupPage{Frame: web.Frame{Title: req.Text("setup.title"), Current: "sending"}}
	var err error
	if p.Advice, err = req.API.Advice(req.Ctx, req.Login(), req.Lang, true); mail.KindOf(err) == mail.Conflict {
		p.UnavailableReason, err = err.Error(), nil
	}
	if err != nil {
		return err
	}
	return req.Render("customer-setup", p)
}

type usagePage struct {
	web.Frame
	Months  []wire.Usage
	Mirrors []string // what they have cost
}

func showUsage(req *web.Request) error {
	p := &usagePage{Frame: web.Frame{Title: req.Text("usage.title"), Current: "sending"}}
	now := time.Now().UTC()
	first := time.Date(now.Year(), now.Month()-5, 1, 0, 0, 0, 0, time.UTC)
	f := wire.UsageFilter{From: first.Format("2006-01"), To: now.Format("2006-01"), Account: string(req.Login())}
	for u, err := range req.API.Usage(req.Ctx, f) {
		if err != nil {
			return err
		}
		p.Months = append([]wire.Usage{u}, p.Months...)
		for _, d := range u.Domains {
			if m := d.Mirror; m != nil && m.PriceCents > 0 {
				price := strings.TrimSpace(u.Currency + " " + formatCents(req, m.PriceCents))
				p.Mirrors = append([]string{req.Text("mirror.billed", "month", u.Month, "domain", d.Domain, "time", formatRetention(req, m.KeepHours), "price", price)}, p.Mirrors...)
			}
		}
	}
	return req.Render("customer-usage", p)
}
