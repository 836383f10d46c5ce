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

func accountPages(s *web.Site) {
	s.HandleStaff("GET /customers/{login}", showAccount)
	s.HandleStaff("POST /customers/{login}/try", tryNow)
	s.HandleOperatorForm("/customers/{login}/hold", holdPage, hold)
	s.HandleOperatorForm("/customers/{login}/release", nil, release)
	s.HandleOperatorForm("/customers/{login}/change", changeAccountPage, changeAccount)
	s.HandleOperatorForm("/customers/{login}/filter", filterPage, changeFilter)
	s.HandleOperatorForm("/customers/{login}/route", routePage, changeRoute)
	s.HandleStaff("GET /customers/{login}/trail", trailPage)
}

// loadAccount is the one that the address names.
func loadAccount(v *web.Request) (wire.AccountInfo, error) {
	return v.API.Account(v.Ctx, mail.Login(v.HTTP.PathValue("login")))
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
	Trail   []Changed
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

func showAccount(v *web.Request) error {
	a, err := loadAccount(v)
	if err != nil {
		return err
	}
	p := &accountPage{fixFrame: fixFrame{web.Frame{Title: string(a.Login), Current: "customers"}}, Account: a}
	// What is known here is shown at once. The browser keeps it on the screen until the page has come
	// that waits for DNS and the customer's server. What was just done is told by this page alone.
	p.Live = v.Query("live") != ""
	p.Asking = !p.Live && v.Cookie(web.NoteCookie) == "" && v.AsOf == nil
	p.Speaks = cmp.Or(a.Locale, web.English)
	if p.Look, err = v.API.ExplainTo(v.Ctx, a.Login, p.Speaks, p.Live, p.Live); err != nil {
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
	if err := p.readMore(v); err != nil {
		return err
	}
	if p.Asking {
		v.Writer.Header().Set("Refresh", "0; url="+customerPath(a.Login)+"?live=1")
	}
	return v.Render("account", p)
}

// readMore fills the panels beside the answer.
func (p *accountPage) readMore(v *web.Request) (err error) {
	login := p.Account.Login
	if p.Send, err = web.Optional(v.API.ExplainRelayTo(v.Ctx, string(login), p.Speaks)); err != nil {
		return err
	}
	if p.Servers, _, err = web.Collect(v.API.RelayServers(v.Ctx, login, client.Page{Limit: 20}), 20); err != nil {
		return err
	}
	month := time.Now().UTC()
	p.Usage, _, err = web.Collect(v.API.Usage(v.Ctx, wire.UsageFilter{Account: string(login), From: month.AddDate(0, -2, 1-month.Day()).Format("2006-01"), To: month.Format("2006-01")}), 3)
	if err != nil {
		return err
	}
	if p.Kept, err = web.Optional(v.API.Queue(v.Ctx, "quarantine/"+string(login))); err != nil {
		return err
	}
	t, err := v.API.Trail(v.Ctx, login, 0, 4)
	for _, r := range t.Records {
		p.Trail = append(p.Trail, changed(r))
	}
	return err
}

func tryNow(v *web.Request) error {
	login := mail.Login(v.HTTP.PathValue("login"))
	t, err := v.API.RetryQueue(v.Ctx, "account/"+string(login))
	if err != nil {
		return err
	}
	n := web.Note{Kind: "ok", Text: "Retrying " + plural(v, int(t.Messages), "message") + ". Refresh in a moment to see the result."}
	switch t.State {
	case "busy":
		n.Text = "Delivery is already in progress on " + t.Node + ". Any remaining mail is retried right afterward."
	case "empty":
		n.Text = "The queue is empty."
	case "held":
		n = web.Note{Kind: "look", Text: "Cannot retry mail that is on hold. Release it first."}
	}
	return v.RedirectWithNote(customerPath(login), n)
}
