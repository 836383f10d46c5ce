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
	s.HandleStaffForm("hold-queue", "/customers/{login}/hold", showHoldAccount, holdAccount)
	s.HandleStaffForm("release-queue", "/customers/{login}/release", nil, releaseAccount)
	s.HandleStaffForm("set-account:part", "/customers/{login}/quota", showQuotaForm, raiseQuota)
	s.HandleStaffForm("set-account", "/customers/{login}/change", showAccountForm, updateAccount)
	s.HandleStaffForm("set-account-filter", "/customers/{login}/filter", showFilter, updateFilter)
	s.HandleStaffForm("set-account-route", "/customers/{login}/route", showRouteForm, updateRoute)
	s.HandleStaff("GET /customers/{login}/trail", showAccountAudit)
}

// loadAccount returns the account named in the URL path.
func loadAccount(req *web.Request) (wire.AccountInfo, error) {
	return req.API.Account(req.Ctx, mail.Login(req.HTTP.PathValue("login")))
}

// accountPage is the template data of a customer's overview and delivery diagnosis.
type accountPage struct {
	fixFrame
	Account      wire.AccountInfo
	Diagnosis    wire.Explain
	Live         bool         // the diagnosis includes live checks of DNS and the customer's server
	LiveURL      string       // this page with the live checks
	Checking     bool         // the browser is about to reload the page with the live checks
	Problems     []wire.Check // failed checks, most severe first
	Passed       []wire.Check
	quoted       map[int]bool // the failure IDs of Problems
	Outbound     wire.RelayExplain
	Servers      []wire.RelayServer
	MoreServers  bool
	FilterChart  *web.FilterChart
	Usage        []wire.Usage
	Quarantined  wire.QueueSummary
	LanguageName string // the customer's locale, such as "en"
	Audit        []AuditRow
	InboxLinks   bool // the user can create inbox links
}

// Used returns the percentage of the account's quota that is in use.
func (p *accountPage) Used() int64 {
	if p.Account.QuotaBytes <= 0 {
		return 0
	}
	return min(100, 100*p.Account.UsedBytes/p.Account.QuotaBytes)
}

// LastAttemptDelivered reports whether the customer's server accepted mail in the last attempt. A reachable server
// may still have rejected every message.
func (p *accountPage) LastAttemptDelivered() bool {
	return !slices.ContainsFunc(p.Diagnosis.Checks, func(c wire.Check) bool { return c.Name == "last-attempt" && isProblem(c) })
}

// OutboundBlocker returns the first outbound check with the verdict Bad, or nil. It is shown because a customer who
// reports a problem may mean outbound mail.
func (p *accountPage) OutboundBlocker() *wire.Check {
	for i := range p.Outbound.Checks {
		if c := &p.Outbound.Checks[i]; c.Verdict == wire.Bad {
			return c
		}
	}
	return nil
}

// IsStaticAddress reports whether address is one of the account's static IP addresses.
func (p *accountPage) IsStaticAddress(address string) bool {
	return slices.Contains(p.Account.Addresses, address)
}

func showAccount(req *web.Request) error {
	a, err := loadAccount(req)
	if err != nil {
		return err
	}
	if a.Owner != "" {
		return req.Redirect(customerPath(a.Owner) + "/mailboxes/" + string(a.Login))
	}
	p := &accountPage{fixFrame: fixFrame{web.Frame{Title: string(a.Login), Current: "customers"}}, Account: a}
	// Show the stored state immediately, then reload the page with live checks of DNS and the customer's server.
	// The browser keeps the first page on screen meanwhile. Skip the reload if there is a note, which only the
	// first page would show.
	p.Live = req.Query("live") != ""
	p.Checking = !p.Live && req.Cookie(web.NoteCookie) == "" && req.AsOf == nil
	p.InboxLinks = req.OffersInboxLinks(&a)
	p.LanguageName = cmp.Or(a.Locale, web.English)
	if p.Diagnosis, err = req.API.ExplainTo(req.Ctx, a.Login, p.LanguageName, p.Live, p.Live); err != nil {
		return err
	}
	p.sortChecks()
	if err := p.loadPanels(req); err != nil {
		return err
	}
	p.LiveURL = urlWith(req, "live", "1")
	if p.Checking {
		next := p.LiveURL
		if req.Query(web.FilterPeriods.Param) != "" { // stay at the chart whose period was just chosen
			next += "#" + web.FilterPeriods.Anchor
		}
		req.Writer.Header().Set("Refresh", "0; url="+next)
	}
	return req.Render("account", p)
}

// maxPanelServers limits the sending servers on a customer's overview.
const maxPanelServers = 20

// loadPanels loads the data for the panels next to the diagnosis.
func (p *accountPage) loadPanels(req *web.Request) (err error) {
	login := p.Account.Login
	if p.Outbound, err = web.Optional(req.API.ExplainRelayTo(req.Ctx, string(login), p.LanguageName)); err != nil {
		return err
	}
	if p.Servers, p.MoreServers, err = web.Collect(req.API.RelayServers(req.Ctx, login, client.Page{Limit: maxPanelServers + 1}), maxPanelServers); err != nil {
		return err
	}
	p.FilterChart = req.FilterChart(login)
	month := time.Now().UTC()
	p.Usage, _, err = web.Collect(req.API.Usage(req.Ctx, wire.UsageFilter{Account: string(login), From: month.AddDate(0, -2, 1-month.Day()).Format("2006-01"), To: month.Format("2006-01")}), 3)
	if err != nil {
		return err
	}
	if p.Quarantined, err = web.Optional(req.API.Queue(req.Ctx, "quarantine/"+string(login))); err != nil {
		return err
	}
	audit, err := req.API.AccountAudit(req.Ctx, login, 0, 4)
	for _, r := range audit.Records {
		p.Audit = append(p.Audit, newAuditRow(r))
	}
	return err
}

// NoteLines returns the lines of the account's note.
func (p *accountPage) NoteLines() []string {
	if p.Account.Note == nil {
		return nil
	}
	return splitLines(*p.Account.Note)
}
