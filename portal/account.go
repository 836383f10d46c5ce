package portal

import (
	"cmp"
	"slices"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (s *Server) accountPages() {
	s.office("GET /customers/{login}", showAccount)
	s.office("POST /customers/{login}/try", tryNow)
	s.change("/customers/{login}/hold", holdPage, hold)
	s.change("/customers/{login}/release", nil, release)
	s.change("/customers/{login}/change", changeAccountPage, changeAccount)
	s.change("/customers/{login}/filter", filterPage, changeFilter)
	s.change("/customers/{login}/route", routePage, changeRoute)
	s.office("GET /customers/{login}/trail", trailPage)
}

// account is the one that the address names.
func (v *visit) account() (wire.AccountInfo, error) {
	return v.api.Account(v.ctx, mail.Login(v.r.PathValue("login")))
}

type accountPage struct {
	Frame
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

func showAccount(v *visit) error {
	a, err := v.account()
	if err != nil {
		return err
	}
	p := &accountPage{Frame: Frame{Title: string(a.Login), Current: "customers"}, Account: a}
	// What is known here is shown at once. The browser keeps it on the screen until the page has come
	// that waits for DNS and the customer's server. What was just done is told by this page alone.
	p.Live = v.query("live") != ""
	p.Asking = !p.Live && v.cookie(noteCookie) == "" && v.asOf == nil
	p.Speaks = cmp.Or(a.Locale, english)
	if p.Look, err = v.api.ExplainTo(v.ctx, a.Login, p.Speaks, p.Live, p.Live); err != nil {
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
		v.w.Header().Set("Refresh", "0; url="+customerPath(a.Login)+"?live=1")
	}
	return v.show("account", p)
}

// readMore fills the panels beside the answer.
func (p *accountPage) readMore(v *visit) (err error) {
	login := p.Account.Login
	if p.Send, err = quietly(v.api.ExplainRelayTo(v.ctx, string(login), p.Speaks)); err != nil {
		return err
	}
	if p.Servers, _, err = all(v.api.RelayServers(v.ctx, login, client.Page{Limit: 20}), 20); err != nil {
		return err
	}
	month := time.Now().UTC()
	p.Usage, _, err = all(v.api.Usage(v.ctx, wire.UsageFilter{Account: string(login), From: month.AddDate(0, -2, 1-month.Day()).Format("2006-01"), To: month.Format("2006-01")}), 3)
	if err != nil {
		return err
	}
	if p.Kept, err = quietly(v.api.Queue(v.ctx, "quarantine/"+string(login))); err != nil {
		return err
	}
	t, err := v.api.Trail(v.ctx, login, 0, 4)
	for _, r := range t.Records {
		p.Trail = append(p.Trail, changed(r))
	}
	return err
}

func tryNow(v *visit) error {
	login := mail.Login(v.r.PathValue("login"))
	t, err := v.api.RetryQueue(v.ctx, "account/"+string(login))
	if err != nil {
		return err
	}
	n := Note{Kind: "ok", Text: "Retrying " + v.plural(int(t.Messages), "message") + ". Refresh in a moment to see the result."}
	switch t.State {
	case "busy":
		n.Text = "Delivery is already in progress on " + t.Node + ". Any remaining mail is retried right afterward."
	case "empty":
		n.Text = "The queue is empty."
	case "held":
		n = Note{Kind: "look", Text: "Cannot retry mail that is on hold. Release it first."}
	}
	return v.did(customerPath(login), n)
}
