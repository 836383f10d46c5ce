package portal

import (
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

const serversShown = 100

type customerSendingPage struct {
	Frame
	Checks   []wire.Check // what keeps his mail from leaving
	Sources  wire.Sources
	Servers  []wire.RelayServer
	Secrets  map[string]wire.PasswordInfo // by the name to log in with
	Limits   []wire.RelayLimit
	Forwards []wire.Forward
}

func customerSending(v *visit) error {
	p := &customerSendingPage{Frame: Frame{Title: v.say("menu.sending"), Current: "sending"}, Secrets: map[string]wire.PasswordInfo{}}
	e, err := v.api.ExplainRelayTo(v.ctx, string(v.login()), v.lang)
	if err != nil {
		return err
	}
	for _, c := range e.Checks {
		if c.Name != "sender" && (c.Verdict == wire.Warn || c.Verdict == wire.Bad) { // the list of servers tells of that
			p.Checks = append(p.Checks, v.translateOutbound(c))
		}
	}
	if p.Sources, err = v.api.Sources(v.ctx); err != nil {
		return err
	}
	if p.Servers, _, err = all(v.api.RelayServers(v.ctx, v.login(), clientPage("", serversShown)), serversShown); err != nil {
		return err
	}
	for one, err := range v.api.Passwords(v.ctx, v.login()) {
		if err != nil {
			return err
		}
		if one.For == "mail" {
			p.Secrets[one.Name] = one
		}
	}
	limits, err := v.api.RelayLimits(v.ctx, v.login())
	if err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	for _, l := range limits.Limits {
		if l.Most > 0 && l.Limit != "recipients" && l.Of == "" {
			p.Limits = append(p.Limits, l)
		}
	}
	if p.Forwards, _, err = all(v.api.Forwards(v.ctx, v.login(), clientPage("", serversShown)), serversShown); err != nil {
		return err
	}
	return v.show("customer-sending", p)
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
	Frame
	wire.NewPassword
}

// customerSecret makes a new secret for a sending account. It is shown once, on the answer itself: no
// cookie and no address has it.
func customerSecret(v *visit) error {
	made, err := v.api.SetPassword(v.ctx, v.login(), v.form("server"), wire.SetPassword{})
	if err != nil {
		return err
	}
	return v.show("customer-secret", &customerSecretPage{Frame: Frame{Title: v.say("sending.secret"), Current: "sending"}, NewPassword: made})
}

type customerSetupPage struct {
	Frame
	wire.Advice
	Unready string // why there is none yet
}

func customerSetup(v *visit) error {
	p := &customerSetupPage{Frame: Frame{Title: v.say("setup.title"), Current: "sending"}}
	var err error
	if p.Advice, err = v.api.Advice(v.ctx, v.login(), v.lang, true); mail.KindOf(err) == mail.Conflict {
		p.Unready, err = err.Error(), nil
	}
	if err != nil {
		return err
	}
	return v.show("customer-setup", p)
}

type customerUsagePage struct {
	Frame
	Months  []wire.Usage
	Mirrors []string // what they have cost
}

func customerUsage(v *visit) error {
	p := &customerUsagePage{Frame: Frame{Title: v.say("usage.title"), Current: "sending"}}
	now := time.Now().UTC()
	first := time.Date(now.Year(), now.Month()-5, 1, 0, 0, 0, 0, time.UTC)
	f := wire.UsageFilter{From: first.Format("2006-01"), To: now.Format("2006-01"), Account: string(v.login())}
	for u, err := range v.api.Usage(v.ctx, f) {
		if err != nil {
			return err
		}
		p.Months = append([]wire.Usage{u}, p.Months...)
		for _, d := range u.Domains {
			if m := d.Mirror; m != nil && m.PriceCents > 0 {
				price := strings.TrimSpace(u.Currency + " " + v.cents(m.PriceCents))
				p.Mirrors = append([]string{v.say("mirror.billed", "month", u.Month, "domain", d.Domain, "time", v.keptFor(m.KeepHours), "price", price)}, p.Mirrors...)
			}
		}
	}
	return v.show("customer-usage", p)
}
