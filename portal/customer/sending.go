package customer

import (
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

const serversShown = 100

type customerSendingPage struct {
	web.Frame
	Checks   []wire.Check // what keeps his mail from leaving
	Sources  wire.Sources
	Servers  []wire.RelayServer
	Secrets  map[string]wire.PasswordInfo // by the name to log in with
	Limits   []wire.RelayLimit
	Forwards []wire.Forward
}

func customerSending(v *web.Request) error {
	p := &customerSendingPage{Frame: web.Frame{Title: v.Text("menu.sending"), Current: "sending"}, Secrets: map[string]wire.PasswordInfo{}}
	e, err := v.API.ExplainRelayTo(v.Ctx, string(v.Login()), v.Lang)
	if err != nil {
		return err
	}
	for _, c := range e.Checks {
		if c.Name != "sender" && (c.Verdict == wire.Warn || c.Verdict == wire.Bad) { // the list of servers tells of that
			p.Checks = append(p.Checks, translateOutbound(v, c))
		}
	}
	if p.Sources, err = v.API.Sources(v.Ctx); err != nil {
		return err
	}
	if p.Servers, _, err = web.Collect(v.API.RelayServers(v.Ctx, v.Login(), web.ClientPage("", serversShown)), serversShown); err != nil {
		return err
	}
	for one, err := range v.API.Passwords(v.Ctx, v.Login()) {
		if err != nil {
			return err
		}
		if one.For == "mail" {
			p.Secrets[one.Name] = one
		}
	}
	limits, err := v.API.RelayLimits(v.Ctx, v.Login())
	if err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	for _, l := range limits.Limits {
		if l.Most > 0 && l.Limit != "recipients" && l.Of == "" {
			p.Limits = append(p.Limits, l)
		}
	}
	if p.Forwards, _, err = web.Collect(v.API.Forwards(v.Ctx, v.Login(), web.ClientPage("", serversShown)), serversShown); err != nil {
		return err
	}
	return v.Render("customer-sending", p)
}

// Names reports a server that logs in by a name, and has a secret.
func (p *customerSendingPage) Names(s wire.RelayServer) bool {
	return s.Server != "-" && !strings.ContainsAny(s.Server, ".:")
}

// Login is the name by which it does.
func (p *customerSendingPage) Login(s wire.RelayServer) string {
	return string(s.Account) + "/" + s.Server
}

type customerSecretPage struct {
	web.Frame
	wire.NewPassword
}

// customerSecret makes a new secret for a sending account. It is shown once, on the answer itself: no
// cookie and no address has it.
func customerSecret(v *web.Request) error {
	made, err := v.API.SetPassword(v.Ctx, v.Login(), v.Form("server"), wire.SetPassword{})
	if err != nil {
		return err
	}
	return v.Render("customer-secret", &customerSecretPage{Frame: web.Frame{Title: v.Text("sending.secret"), Current: "sending"}, NewPassword: made})
}

type customerSetupPage struct {
	web.Frame
	wire.Advice
	Unready string // why there is none yet
}

func customerSetup(v *web.Request) error {
	p := &customerSetupPage{Frame: web.Frame{Title: v.Text("setup.title"), Current: "sending"}}
	var err error
	if p.Advice, err = v.API.Advice(v.Ctx, v.Login(), v.Lang, true); mail.KindOf(err) == mail.Conflict {
		p.Unready, err = err.Error(), nil
	}
	if err != nil {
		return err
	}
	return v.Render("customer-setup", p)
}

type customerUsagePage struct {
	web.Frame
	Months  []wire.Usage
	Mirrors []string // what they have cost
}

func customerUsage(v *web.Request) error {
	p := &customerUsagePage{Frame: web.Frame{Title: v.Text("usage.title"), Current: "sending"}}
	now := time.Now().UTC()
	first := time.Date(now.Year(), now.Month()-5, 1, 0, 0, 0, 0, time.UTC)
	f := wire.UsageFilter{From: first.Format("2006-01"), To: now.Format("2006-01"), Account: string(v.Login())}
	for u, err := range v.API.Usage(v.Ctx, f) {
		if err != nil {
			return err
		}
		p.Months = append([]wire.Usage{u}, p.Months...)
		for _, d := range u.Domains {
			if m := d.Mirror; m != nil && m.PriceCents > 0 {
				price := strings.TrimSpace(u.Currency + " " + cents(v, m.PriceCents))
				p.Mirrors = append([]string{v.Text("mirror.billed", "month", u.Month, "domain", d.Domain, "time", keptFor(v, m.KeepHours), "price", price)}, p.Mirrors...)
			}
		}
	}
	return v.Render("customer-usage", p)
}
