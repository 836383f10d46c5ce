package staff

import (
	"cmp"
	"slices"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func registerAccount(s *web.Site) {
	s.HandleStaff("GET /customers/{login}", showAccount)
	s.HandleStaff("POST /customers/{login}/try", retryAccount)
	s.HandleOperatorForm("/customers/{login}/hold", showHoldAccount, holdAccount)
	s.HandleOperatorForm("/customers/{login}/release", nil, releaseAccount)
	s.HandleOperatorForm("/customers/{login}/change", showAccountForm, updateAccount)
	s.HandleOperatorForm("/customers/{login}/filter", showFilter, updateFilter)
	s.HandleOperatorForm("/customers/{login}/route", showRouteForm, updateRoute)
	s.HandleStaff("GET /customers/{login}/trail", showAccountAudit)
}

// loadAccount is the one that the address names.
func loadAccount(req *web.Request) (wire.AccountInfo, error) {
	return req.API.Account(req.Ctx, mail.Login(req.HTTP.PathValue("login")))
}

type accountPage struct {
	fixFrame
	Account wire.AccountInfo
	Look    wire.Explain
	Live    bool         // DNS and his server were asked just now
	Asking  bool         // they are being asked: the same page with their answers is on its way
	Wrong   []wire.Check // the worst first
	Fine    []wire.Check
	Send    wire.RelayExplain
	Servers []wire.RelayServer
	Usage   []wire.Usage
	Kept    wire.QueueSummary // in quarantine
	Speaks  string            // his language
	Trail   []AuditRow
}

// Used is how much of his room is taken, in percent.
func (p *accountPage) Used() int64 {
	if p.Account.QuotaBytes <= 0 {
		return 0
	}
	return min(100, 100*p.Account.UsedBytes/p.Account.QuotaBytes)
}

// Took reports whether his server took mail at the last attempt: one that answered may have refused all.
func (p *accountPage) Took() bool {
	return !slices.ContainsFunc(p.Wrong, func(c wire.Check) bool { return c.Name == "last-attempt" })
}

// Stuck is what keeps his mail from leaving, if it is bad: who calls may mean that.
func (p *accountPage) Stuck() *wire.Check {
	for i := range p.Send.Checks {
		if c := &p.Send.Checks[i]; c.Verdict == wire.Bad {
			return c
		}
	}
	return nil
}

// Fixed reports whether a session has a fixed address of the account.
func (p *accountPage) Fixed(address string) bool {
	for _, a := range p.Account.Addresses {
		if a == address {
			return true
		}
	}
	return false
}

func showAccount(req *web.Request) error {
	a, err := loadAccount(req)
	if err != nil {
		return err
	}
	p := &accountPage{fixFrame: fixFrame{web.Frame{Title: string(a.Login), Current: "customers"}}, Account: a}
	// What is known here is shown at once. The browser keeps it on the screen until the page has come
	// that waits for DNS and the customer's server. What was just done is told by this page alone.
	p.Live = req.Query("live") != ""
	p.Asking = !p.Live && req.Cookie(web.NoteCookie) == "" && req.AsOf == nil
	p.Speaks = cmp.Or(a.Locale, web.English)
	if p.Look, err = req.API.ExplainTo(req.Ctx, a.Login, p.Speaks, p.Live, p.Live); err != nil {
		return err
	}
	for _, verdict := range []wire.Verdict{wire.Bad, wire.Warn} {
		for _, c := range p.Look.Checks {
			if c.Verdict == verdict {
				p.Wrong = append(p.Wrong, c)
			}
		}
	}
	for _, c := range p.Look.Checks {
		if c.Verdict == wire.OK || c.Verdict == wire.Skipped {
			p.Fine = append(p.Fine, c)
		}
	}
	if err := p.loadPanels(req); err != nil {
		return err
	}
	if p.Asking {
		req.Writer.Header().Set("Refresh", "0; url="+customerPath(a.Login)+"?live=1")
	}
	return req.Render("account", p)
}

// loadPanels fills the panels beside the answer.
func (p *accountPage) loadPanels(req *web.Request) (err error) {
	login := p.Account.Login
	if p.Send, err = web.Optional(req.API.ExplainRelayTo(req.Ctx, string(login), p.Speaks)); err != nil {
		return err
	}
	if p.Servers, _, err = web.Collect(req.API.RelayServers(req.Ctx, login, client.Page{Limit: 20}), 20); err != nil {
		return err
	}
	month := time.Now().UTC()
	p.Usage, _, err = web.Collect(req.API.Usage(req.Ctx, wire.UsageFilter{Account: string(login), From: month.AddDate(0, -2, 1-month.Day()).Format("2006-01"), To: month.Format("2006-01")}), 3)
	if err != nil {
		return err
	}
	if p.Kept, err = web.Optional(req.API.Queue(req.Ctx, "quarantine/"+string(login))); err != nil {
		return err
	}
	audit, err := req.API.Trail(req.Ctx, login, 0, 4)
	for _, r := range audit.Records {
		p.Trail = append(p.Trail, newAuditRow(r))
	}
	return err
}

func retryAccount(req *web.Request) error {
	login := mail.Login(req.HTTP.PathValue("login"))
	result, err := req.API.RetryQueue(req.Ctx, "account/"+string(login))
	if err != nil {
		return err
	}
	n := web.Note{Kind: "ok", Text: "Retrying " + plural(req, int(result.Messages), "message") + ". Refresh in a moment to see the result."}
	switch result.State {
	case "busy":
		n.Text = "Delivery is already in progress on " + result.Node + ". Any remaining mail is retried right afterward."
	case "empty":
		n.Text = "The queue is empty."
	case "held":
		n = web.Note{Kind: "look", Text: "Cannot retry mail that is on hold. Release it first."}
	}
	return req.RedirectWithNote(customerPath(login), n)
}
