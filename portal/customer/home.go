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

// maxHomeDomains are told of on the first page; the others have a page of their own.
const maxHomeDomains = 5

type homePage struct {
	web.Frame
	Warnings    []warning // what needs his attention, the worst first
	Domains     []domainView
	More        int // domains that are not shown
	Queue       wire.QueueSummary
	Quarantined int64 // messages in quarantine
	Info        wire.AccountInfo
	Mailbox     string // says where his mail comes in, if he has no domain and needs none
	Waits       bool   // an attempt now may help
}

// QuotaKey is the sentence about his room. It says "little" where the explanation warns of it.
func (p *homePage) QuotaKey() string {
	switch used, quota := p.Info.UsedBytes, p.Info.QuotaBytes; {
	case used >= quota:
		return "home.room-full"
	case 5*used >= 4*quota:
		return "home.room-little"
	}
	return "home.room"
}

// warning is a finding in his words.
type warning struct {
	wire.Check
	CanRetry bool   // he can have it tried again
	Domain   bool   // it is about records that stand below
	Link     string // to the messages that it is about
	Outbound bool   // it is about mail that he sends
	Fix      *fixLink

	Title, Detail string // Says, its first sentence apart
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
	p := &homePage{Frame: web.Frame{Title: req.Text("menu.home"), Current: "home", At: e.At}, Info: info}
	if e.Queue != nil {
		p.Queue = *e.Queue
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
		if name := p.Warnings[i].Name; name == "forwards" || name == "last-attempt" {
			p.Warnings[i].Said = req.TranslateDiagnostic(p.Warnings[i].Said)
		}
	}
	if p.Warnings, err = appendOutboundWarnings(req, p.Warnings); err != nil {
		return err
	}
	for i := range p.Warnings {
		if p.Warnings[i].Name == "returned" {
			p.Warnings[i].Link = bouncedMailURL(req)
		}
	}
	slices.SortStableFunc(e.Domains, func(a, b wire.DomainCheck) int { return severity(b.Verdict) - severity(a.Verdict) })
	if n := len(e.Domains); n > maxHomeDomains {
		e.Domains, p.More = e.Domains[:maxHomeDomains], n-maxHomeDomains
	}
	p.Domains = loadDomainViews(req, e.Domains)
	p.Warnings = appendDNSWarning(req, p.Warnings, p.Domains)
	return req.Render("customer-home", p)
}

// bouncedMailURL leads to the message that has gone back to its sender, or to all of them.
func bouncedMailURL(req *web.Request) string {
	rows, more, err := web.Collect(req.API.Messages(req.Ctx, wire.Filter{Account: req.Login(), State: wire.StateReturned}, web.ClientPage("", 2)), 1)
	if err == nil && !more && len(rows) == 1 {
		return req.Base + "/history/" + rows[0].QueueID
	}
	return req.Base + "/history?way=received&state=returned"
}

func severity(c wire.Verdict) int {
	return slices.Index([]wire.Verdict{wire.Skipped, wire.OK, wire.Warn, wire.Bad}, c)
}

// deliveryChecks are findings about one thing, the way to his server: the first of the worst tells enough.
var deliveryChecks = []string{"server", "route", "port25", "last-attempt", "banner"}

// inboundWarnings are the findings that a customer should hear of. That he is offline explains why an attempt
// has failed; that mail waits is told beside them.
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
		case c.Name == "presence" && !hasQueued, c.Name == "last-attempt" && offline:
			continue
		case slices.Contains(deliveryChecks, c.Name):
			w.CanRetry = hasQueued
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

// appendOutboundWarnings adds what keeps his mail from leaving. That some of it was refused stands on the page about sending: who
// sent it knows.
func appendOutboundWarnings(req *web.Request, warnings []warning) ([]warning, error) {
	e, err := web.Optional(req.API.ExplainRelayTo(req.Ctx, string(req.Login()), req.Lang))
	if err != nil {
		return nil, err
	}
	for _, c := range e.Checks {
		if c.Verdict == wire.Bad && c.Name != "refused" && c.Name != "account" {
			w := warning{Check: translateOutbound(req, c), Outbound: true, Fix: outboundFix(req.Base, c.Name)}
			w.Title, w.Detail, _ = strings.Cut(strings.TrimSuffix(c.Says, "."), ". ")
			warnings = append(warnings, w)
		}
	}
	slices.SortStableFunc(warnings, func(a, b warning) int { return severity(b.Verdict) - severity(a.Verdict) })
	return warnings, nil
}

// retryDelivery has his server tried at once.
func retryDelivery(req *web.Request) error {
	t, err := req.API.RetryQueue(req.Ctx, "account/"+string(req.Login()))
	if err != nil {
		return err
	}
	n := web.Note{Kind: "ok", Text: req.Text("home.tried")}
	if t.State == "held" {
		n = web.Note{Kind: "look", Text: req.Text("home.tried-held")}
	}
	return req.RedirectWithNote(req.Base+"/", n)
}

// domainView is a domain with what DNS has, and should have.
type domainView struct {
	wire.DomainCheck
	Records      []dnsRecord
	NeedsChange  bool // a record has to be changed
	DNS          wire.DNSDomain
	Consequences []string // what follows from that, where the watch has looked
}

// dnsRecord is one of them.
type dnsRecord struct {
	Kind, Name      string
	Found, Expected string
	State           string // ok, change, add, remove, unknown
}

func (d *domainView) add(r dnsRecord) {
	d.Records = append(d.Records, r)
	d.NeedsChange = d.NeedsChange || r.State != "ok" && r.State != "unknown"
}

// loadDomainViews looks at all of them at once: each asks DNS.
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

// loadDNSRecords are first those that the watch looks at, so that page and letter say the same.
func loadDNSRecords(req *web.Request, d *domainView) {
	d.DNS, _ = req.API.DNSDomain(req.Ctx, d.Domain, true) // without it the others are asked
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
}

// addMX pairs the records that there are with those that there should be.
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
		return // one of ours is enough
	}
	if verdict == wire.Warn && len(d.MX) == 0 { // DNS did not say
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
	return req.Render("customer-domain", &domainPage{Frame: web.Frame{Title: string(e.Domain), Current: "home"}, Domain: d, Domains: loadDomainViews(req, []wire.DomainCheck{e})})
}

const domainsPageSize = 100

type domainsPage struct {
	web.Frame
	Domains []wire.Domain
	After   string
}

func showDomains(req *web.Request) error {
	p := &domainsPage{Frame: web.Frame{Title: req.Text("home.domains"), Current: "home"}}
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
