package customer

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// maxHomeDomains is the number of domains shown on the home page. A separate page lists all of them.
const maxHomeDomains = 5

// homePage is the template data for a customer's home page.
type homePage struct {
	web.Frame
	Warnings    []warning // most severe first
	Domains     []domainView
	More        int // number of domains not shown
	Queue       wire.QueueSummary
	Routes      []wire.RouteStatus // empty if no mail is queued
	Progress    *wire.DeliveryProgress
	Quarantined int64 // number of quarantined messages
	Info        wire.AccountInfo
	FilterChart *web.FilterChart
	Mailbox     string // text that gives the address of a mailbox-only account without domains
	InboxLinks  bool   // mail is queued, and the user can create inbox links for it
}

// QuotaKey returns the catalog key of the storage heading. Its 80% threshold matches the quota warning of the API's
// diagnosis.
func (p *homePage) QuotaKey() string {
	switch used, quota := p.Info.UsedBytes, p.Info.QuotaBytes; {
	case used >= quota:
		return "home.storage-full"
	case 5*used >= 4*quota:
		return "home.storage-low"
	}
	return "home.storage"
}

// warning is a failed check, prepared for display to the customer.
type warning struct {
	wire.Check
	CanRetry bool   // offer a button to retry delivery
	Domain   bool   // the warning concerns the DNS records shown below it
	Link     string // URL of the affected messages
	Outbound bool   // the warning concerns outbound mail
	Fix      *fixLink

	Title, Detail string // the first sentence of Says, and the rest
}

func showHome(req *web.Request) error {
	e, err := req.API.ExplainTo(req.Ctx, req.Login(), req.Lang, true, false)
	if err != nil {
		return err
	}
	info, err := req.API.Account(req.Ctx, req.Login())
	if err != nil {
		return err
	}
	p := &homePage{Title: req.Text("menu.home"), Current: "home", At: e.At, Info: info}
	if e.Queue != nil {
		p.Queue = *e.Queue
	}
	if p.Queue.Messages > 0 {
		p.Routes = e.Routes
		p.Progress = e.Progress
		p.InboxLinks = req.OffersInboxLinks(&info)
	}
	for i := range p.Routes {
		p.Routes[i].LastReply = req.TranslateDiagnostic(p.Routes[i].LastReply, p.Routes[i].LastFailure)
	}
	for q, err := range req.API.QueuesIn(req.Ctx, wire.StateQuarantine, false, false, web.ClientPage("", 1)) {
		if err != nil {
			return err
		}
		p.Quarantined = q.Messages
	}
	for _, c := range e.Checks {
		if c.Name == "domains" && c.Verdict == wire.OK && len(e.Domains) == 0 {
			p.Mailbox = c.Says
		}
	}
	p.Warnings = inboundWarnings(&e)
	for i := range p.Warnings {
		p.Warnings[i].Fix = inboundFix(req, p.Warnings[i].Name)
	}
	if p.Warnings, err = appendOutboundWarnings(req, p.Warnings); err != nil {
		return err
	}
	for i := range p.Warnings {
		switch name := p.Warnings[i].Name; {
		case name == "returned":
			p.Warnings[i].Link = receivedMailURL(req, wire.StateBounced, "returned")
		case name == "hold" && p.Queue.HeldMessages > 0:
			p.Warnings[i].Link = receivedMailURL(req, wire.StateHold, "waiting")
		}
	}
	slices.SortStableFunc(e.Domains, func(a, b wire.DomainCheck) int { return severity(b.Verdict) - severity(a.Verdict) })
	if n := len(e.Domains); n > maxHomeDomains {
		e.Domains, p.More = e.Domains[:maxHomeDomains], n-maxHomeDomains
	}
	p.Domains = loadDomainViews(req, e.Domains)
	p.Warnings = appendDNSWarning(req, p.Warnings, p.Domains)
	p.FilterChart = req.FilterChart(req.Login())
	return req.Render("customer-home", p)
}

// receivedMailURL returns the URL of the message in a queue state if there is exactly one, and otherwise of the history's
// list of mail in historyState.
func receivedMailURL(req *web.Request, state, historyState string) string {
	rows, more, err := web.Collect(req.API.Messages(req.Ctx, wire.Filter{Account: req.Login(), State: state}, web.ClientPage("", 2)), 1)
	if err == nil && !more && len(rows) == 1 {
		return req.Base + "/history/" + rows[0].QueueID
	}
	return req.Base + "/history?way=received&state=" + historyState
}

func severity(c wire.Verdict) int {
	return slices.Index([]wire.Verdict{wire.Skipped, wire.OK, wire.Warn, wire.Bad}, c)
}

// deliveryChecks lists the checks that all concern delivery to the customer's server. Only the first one with the
// worst verdict is shown.
var deliveryChecks = []string{"server", "route", "port25", "policy", "kept", "interrupted", "stuck", "last-attempt", "deferred", "banner"}

// inboundWarnings returns the inbound checks to show to a customer, most severe first. It omits a failed attempt if
// the customer is offline, which explains the failure. It also omits the queue checks, because the page shows the
// queue separately.
func inboundWarnings(e *wire.Explain) (out []warning) {
	hasQueued := e.Queue != nil && e.Queue.Messages > 0
	offline := slices.ContainsFunc(e.Checks, func(c wire.Check) bool { return c.Name == "presence" && c.Verdict == wire.Warn })
	deliveryIndex := -1
	for _, c := range e.Checks {
		w := warning{Check: c, Domain: c.Name == "domains" || c.Name == "spf"}
		w.Title, w.Detail, _ = strings.Cut(strings.TrimSuffix(c.Says, "."), ". ")
		switch {
		case c.Verdict != wire.Warn && c.Verdict != wire.Bad:
			continue
		case c.Name == "queue", c.Name == "next-attempt", c.Name == "debounce":
			continue
		case isListed(out, c):
			continue
		case c.Name == "presence" && !hasQueued, c.Name == "last-attempt" && offline:
			continue
		case slices.Contains(deliveryChecks, c.Name):
			w.CanRetry = hasQueued && e.Queue.Hold == nil && e.Queue.Suspended == "" && e.Queue.HeldMessages < e.Queue.Messages
			if deliveryIndex >= 0 {
				if severity(c.Verdict) > severity(out[deliveryIndex].Verdict) {
					out[deliveryIndex] = w
				}
				continue
			}
			deliveryIndex = len(out)
		}
		out = append(out, w)
	}
	slices.SortStableFunc(out, func(a, b warning) int { return severity(b.Verdict) - severity(a.Verdict) })
	return out
}

// isListed reports whether a warning already has the text of a check, because one fault can fail several checks.
func isListed(warnings []warning, c wire.Check) bool {
	return slices.ContainsFunc(warnings, func(w warning) bool { return w.Says == c.Says && w.Said == c.Said })
}

// appendOutboundWarnings appends the problems that block the customer's outbound mail. Rejections are shown only on
// the Sending page, because the sender has already seen them.
func appendOutboundWarnings(req *web.Request, warnings []warning) ([]warning, error) {
	e, err := web.Optional(req.API.ExplainRelayTo(req.Ctx, string(req.Login()), req.Lang))
	if err != nil {
		return nil, err
	}
	for _, c := range e.Checks {
		if c.Verdict == wire.Bad && c.Name != "refused" && c.Name != "account" && !isListed(warnings, c) {
			w := warning{Check: c, Outbound: true, Fix: outboundFix(req.Base, c.Name)}
			w.Title, w.Detail, _ = strings.Cut(strings.TrimSuffix(c.Says, "."), ". ")
			warnings = append(warnings, w)
		}
	}
	slices.SortStableFunc(warnings, func(a, b warning) int { return severity(b.Verdict) - severity(a.Verdict) })
	return warnings, nil
}

// retryDelivery triggers an immediate delivery attempt to the customer's server.
func retryDelivery(req *web.Request) error {
	t, err := req.API.RetryQueue(req.Ctx, "account/"+string(req.Login()))
	if err != nil {
		return err
	}
	if t.State == "held" || t.State == "empty" {
		return req.Caution(req.Base+"/", req.Text("home.retry-"+t.State))
	}
	return req.Confirm(req.Base+"/", req.Text("home.retried"))
}

// domainView is a domain with its published and expected DNS records.
type domainView struct {
	wire.DomainCheck
	Records      []dnsRecord
	NeedsChange  bool // at least one record must be changed
	DNS          wire.DNSDomain
	Consequences []string // explanations of the problems that the DNS monitor found
}

// dnsRecord is one row of a domain's DNS table.
type dnsRecord struct {
	Kind, Name      string
	Found, Expected string
	State           string // "ok", "change", "add", "remove" or "unknown"; for DMARC also "suggested" or "repair"
}

func (d *domainView) add(r dnsRecord) {
	d.Records = append(d.Records, r)
	d.NeedsChange = d.NeedsChange || r.State != "ok" && r.State != "unknown"
}

// loadDomainViews loads the DNS records of the domains concurrently, because each needs DNS lookups.
func loadDomainViews(req *web.Request, checks []wire.DomainCheck) []domainView {
	out := make([]domainView, len(checks))
	var wg sync.WaitGroup
	for i := range checks {
		out[i].DomainCheck = checks[i]
		wg.Go(func() { loadDNSRecords(req, &out[i]) })
	}
	wg.Wait()
	return out
}

// loadDNSRecords fills in a domain's DNS table. It prefers the DNS monitor's results, so that the page agrees with
// the monitor's notifications.
func loadDNSRecords(req *web.Request, d *domainView) {
	d.DNS, _ = req.API.DNSDomain(req.Ctx, d.Domain, true) // on error, the checks below are used instead
	addMonitoredRecords(req, d)
	for _, c := range d.Checks {
		switch {
		case d.isMonitored(c.Name):
		case c.Name == "mx":
			d.addMX(c.Verdict)
		case c.Name == "spf":
			if spf, err := req.API.SPF(req.Ctx, string(d.Domain)); err == nil {
				d.addSPF(&spf)
			}
		}
	}
	if keys, err := req.API.DKIM(req.Ctx, string(d.Domain)); err == nil {
		for _, k := range keys.Keys {
			for _, r := range k.Records {
				if k.State == "waits" || k.State == "signs" && !d.isMonitored("dkim") {
					d.addDKIM(&r)
				}
			}
		}
	}
	addDMARC(req, d)
}

// addMX adds table rows that pair the published MX records with the expected ones.
func (d *domainView) addMX(verdict wire.Verdict) {
	wanted := slices.Clone(d.Wanted)
	var foreign []string
	for _, found := range d.MX {
		i := slices.IndexFunc(wanted, func(w string) bool { return mxHost(w) == mxHost(found) })
		if i < 0 {
			foreign = append(foreign, found)
			continue
		}
		d.add(dnsRecord{Kind: "MX", Found: found, Expected: found, State: "ok"})
		wanted = slices.Delete(wanted, i, i+1)
	}
	if verdict == wire.OK || verdict == wire.Skipped {
		return // one of the provider's MX hosts is enough
	}
	if verdict == wire.Warn && len(d.MX) == 0 { // the MX lookup failed
		for _, w := range wanted {
			d.add(dnsRecord{Kind: "MX", Expected: w, State: "unknown"})
		}
		return
	}
	defer func() {
		slices.SortStableFunc(d.Records, func(a, b dnsRecord) int {
			return strings.Compare(cmp.Or(a.Expected, a.Found), cmp.Or(b.Expected, b.Found))
		})
	}()
	for i := range max(len(foreign), len(wanted)) {
		r := dnsRecord{Kind: "MX", State: "change"}
		if i < len(foreign) {
			r.Found = foreign[i]
		} else {
			r.State = "add"
		}
		if i < len(wanted) {
			r.Expected = wanted[i]
		} else {
			r.State = "remove"
		}
		d.add(r)
	}
}

func mxHost(mx string) string {
	for i := range mx {
		if mx[i] == ' ' {
			return mx[i+1:]
		}
	}
	return mx
}

func (d *domainView) addSPF(s *wire.SPF) {
	r := dnsRecord{Kind: "TXT (SPF)", Expected: s.Advised.Text, State: "change"}
	for i, found := range s.Records {
		if i > 0 {
			r.Found += "\n"
		}
		r.Found += found
	}
	switch {
	case s.Verdict == wire.OK:
		r.Expected, r.State = r.Found, "ok"
	case s.Unknown != "":
		r.State = "unknown"
	case len(s.Records) == 0:
		r.State = "add"
	}
	d.add(r)
}

func (d *domainView) addDKIM(t *wire.TXTRecord) {
	r := dnsRecord{Kind: "TXT (DKIM)", Name: t.Name, Expected: t.Text, Found: t.Found}
	r.State = map[string]string{"right": "ok", "wrong": "change", "absent": "add"}[t.Live]
	switch r.State {
	case "":
		r.State = "unknown"
	case "ok":
		r.Found = t.Text
	case "add":
		r.Found = ""
	}
	d.add(r)
}

// domainPage is the template data for one domain.
type domainPage struct {
	web.Frame
	Domains []domainView
	Domain  wire.Domain
}

func showDomain(req *web.Request) error {
	e, err := req.API.CheckDomain(req.Ctx, mail.Domain(req.HTTP.PathValue("domain")))
	if err != nil {
		return err
	}
	d, err := req.API.Domain(req.Ctx, e.Domain)
	if err != nil {
		return err
	}
	return req.Render("customer-domain", &domainPage{Title: string(e.Domain), Current: "home", Domain: d, Domains: loadDomainViews(req, []wire.DomainCheck{e})})
}

const domainsPageSize = 100

// domainsPage is the template data for the list of an account's domains.
type domainsPage struct {
	web.Frame
	Domains []wire.Domain
	After   string
}

func showDomains(req *web.Request) error {
	p := &domainsPage{Title: req.Text("home.domains"), Current: "home"}
	var more bool
	var err error
	if p.Domains, more, err = web.Collect(req.API.Domains(req.Ctx, req.Login(), web.ClientPage(req.Query("after"), domainsPageSize+1)), domainsPageSize); err != nil {
		return err
	}
	if more {
		p.After = string(p.Domains[domainsPageSize-1].Name)
	}
	return req.Render("customer-domains", p)
}
