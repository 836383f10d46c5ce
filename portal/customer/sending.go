package customer

import (
	"net/netip"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// sendingPage is the template data for the outbound mail page.
type sendingPage struct {
	web.Frame
	Checks   []wire.Check // problems with outbound mail
	Sources  wire.Sources
	Servers  []wire.RelayServer
	Requests []wire.RelayRequest
	Fields   web.Fields
	Secrets  map[string]wire.PasswordInfo // keyed by username
	Limits   []wire.RelayLimit
	Forwards []wire.Forward
}

// renderSending renders the outbound mail page. A non-nil formErr is shown as the error of the submitted form.
func renderSending(req *web.Request, formErr error) error {
	p := &sendingPage{Title: req.Text("menu.sending"), Current: "sending", Secrets: map[string]wire.PasswordInfo{}, Fields: req.PostedFields()}
	e, err := req.API.ExplainRelayTo(req.Ctx, string(req.Login()), req.Lang)
	if err != nil {
		return err
	}
	for _, c := range e.Checks {
		if c.Name != "sender" && (c.Verdict == wire.Warn || c.Verdict == wire.Bad) { // the server list already covers the "sender" check
			p.Checks = append(p.Checks, c)
		}
	}
	if p.Sources, err = req.API.Sources(req.Ctx); err != nil {
		return err
	}
	if p.Servers, err = web.All(req.API.RelayServers(req.Ctx, req.Login(), client.Page{})); err != nil {
		return err
	}
	if p.Requests, err = web.All(req.API.RelayRequests(req.Ctx, req.Login())); err != nil {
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
	if p.Forwards, err = web.All(req.API.Forwards(req.Ctx, req.Login(), client.Page{})); err != nil {
		return err
	}
	if formErr != nil {
		return req.RenderFormError("customer-sending", p, &p.Fields, formErr)
	}
	return req.Render("customer-sending", p)
}

// IsSendingAccount reports whether s is a sending account, which logs in with a name and secret instead of being identified by
// IP address.
func (p *sendingPage) IsSendingAccount(s wire.RelayServer) bool {
	_, err := netip.ParseAddr(s.Server)
	return s.Server != "-" && err != nil
}

// Login returns the username of a sending account.
func (p *sendingPage) Login(s wire.RelayServer) string {
	return string(s.Account) + "/" + s.Server
}

// secretPage is the template data for showing a newly generated secret.
type secretPage struct {
	web.Frame
	wire.NewPassword
}

// generateSecret generates a new secret for a sending account. It shows the secret once, directly in the response,
// so that it never appears in a cookie or URL.
func generateSecret(req *web.Request) error {
	generated, err := req.API.SetPassword(req.Ctx, req.Login(), req.Form("server"), wire.SetPassword{})
	if err != nil {
		return err
	}
	return renderSecret(req, generated)
}

func renderSecret(req *web.Request, generated wire.NewPassword) error {
	return req.Render("customer-relay-password", &secretPage{Title: req.Text("sending.password-title"), Current: "sending", NewPassword: generated})
}

// setupPage is the template data for the setup instructions.
type setupPage struct {
	web.Frame
	wire.SetupGuide
	UnavailableReason string // why the instructions are not available yet
}

func showSetup(req *web.Request) error {
	p := &setupPage{Title: req.Text("setup.title"), Current: "sending"}
	var err error
	if p.SetupGuide, err = req.API.SetupGuide(req.Ctx, req.Login(), req.Lang, true); mail.KindOf(err) == mail.Conflict {
		p.UnavailableReason, err = err.Error(), nil
	}
	if err != nil {
		return err
	}
	return req.Render("customer-setup", p)
}

// usagePage is the template data for monthly traffic and charges.
type usagePage struct {
	web.Frame
	Months  []wire.Usage
	Mirrors []string // one line for each mirror charge
}

func showUsage(req *web.Request) error {
	p := &usagePage{Title: req.Text("usage.title"), Current: "sending"}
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
