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

// shownDomains are told of on the first page; the others have a page of their own.
const shownDomains = 5

type customerHomePage struct {
	web.Frame
	Told    []told // what needs his attention, the worst first
	Domains []domainView
	More    int // domains that are not shown
	Queue   wire.QueueSummary
	Kept    int64 // messages in quarantine
	Info    wire.AccountInfo
	Mailbox string // says where his mail comes in, if he has no domain and needs none
	Waits   bool   // an attempt now may help
}

// Room is the sentence about his room. It says "little" where the explanation warns of it.
func (p *customerHomePage) Room() string {
	switch used, all := p.Info.UsedBytes, p.Info.QuotaBytes; {
	case used >= all:
		return "home.room-full"
	case 5*used >= 4*all:
		return "home.room-little"
	}
	return "home.room"
}

// told is a finding in his words.
type told struct {
	wire.Check
	Try    bool   // he can have it tried again
	Domain bool   // it is about records that stand below
	Link   string // to the messages that it is about
	Sends  bool   // it is about mail that he sends
	Fix    *fixLink

	Title, More string // Says, its first sentence apart
}

func customerHome(v *web.Request) error {
	e, err := v.API.ExplainTo(v.Ctx, v.Login(), v.Lang, true, false)
	if err != nil {
		return err
	}
	info, err := v.API.Account(v.Ctx, v.Login())
	if err != nil {
		return err
	}
	p := &customerHomePage{Frame: web.Frame{Title: v.Text("menu.home"), Current: "home", At: e.At}, Info: info}
	if e.Queue != nil {
		p.Queue = *e.Queue
	}
	for q, err := range v.API.QueuesIn(v.Ctx, wire.StateQuarantine, false, false, web.ClientPage("", 1)) {
		if err != nil {
			return err
		}
		p.Kept = q.Messages
	}
	for _, c := range e.Checks {
		if c.Name == "domains" && c.Verdict == wire.OK && len(e.Domains) == 0 {
			p.Mailbox = c.Says
		}
	}
	p.Told = attention(&e)
	for i := range p.Told {
		p.Told[i].Fix = inboundFix(v, p.Told[i].Name)
		if name := p.Told[i].Name; name == "forwards" || name == "last-attempt" {
			p.Told[i].Said = v.Diagnostic(p.Told[i].Said)
		}
	}
	if p.Told, err = stuck(v, p.Told); err != nil {
		return err
	}
	for i := range p.Told {
		if p.Told[i].Name == "returned" {
			p.Told[i].Link = returned(v)
		}
	}
	slices.SortStableFunc(e.Domains, func(a, b wire.DomainCheck) int { return gravity(b.Verdict) - gravity(a.Verdict) })
	if n := len(e.Domains); n > shownDomains {
		e.Domains, p.More = e.Domains[:shownDomains], n-shownDomains
	}
	p.Domains = domainViews(v, e.Domains)
	p.Told = watchTells(v, p.Told, p.Domains)
	return v.Render("customer-home", p)
}

// returned leads to the message that has gone back to its sender, or to all of them.
func returned(v *web.Request) string {
	rows, more, err := web.Collect(v.API.Messages(v.Ctx, wire.Filter{Account: v.Login(), State: wire.StateReturned}, web.ClientPage("", 2)), 1)
	if err == nil && !more && len(rows) == 1 {
		return v.Base + "/history/" + rows[0].QueueID
	}
	return v.Base + "/history?way=received&state=returned"
}

func gravity(c wire.Verdict) int {
	return slices.Index([]wire.Verdict{wire.Skipped, wire.OK, wire.Warn, wire.Bad}, c)
}

// onTheWay are findings about one thing, the way to his server: the first of the worst tells enough.
var onTheWay = []string{"server", "route", "port25", "last-attempt", "banner"}

// attention are the findings that a customer should hear of. That he is offline explains why an attempt
// has failed; that mail waits is told beside them.
func attention(e *wire.Explain) (out []told) {
	waits := e.Queue != nil && e.Queue.Messages > 0
	offline := slices.ContainsFunc(e.Checks, func(c wire.Check) bool { return c.Name == "presence" && c.Verdict == wire.Warn })
	way := -1
	for _, c := range e.Checks {
		one := told{Check: c, Domain: c.Name == "domains" || c.Name == "spf"}
		one.Title, one.More, _ = strings.Cut(strings.TrimSuffix(c.Says, "."), ". ")
		switch {
		case c.Verdict != wire.Warn && c.Verdict != wire.Bad:
			continue
		case c.Name == "queue", c.Name == "next-attempt", c.Name == "debounce":
			continue
		case c.Name == "presence" && !waits, c.Name == "last-attempt" && offline:
			continue
		case slices.Contains(onTheWay, c.Name):
			one.Try = waits
			if way >= 0 {
				if gravity(c.Verdict) > gravity(out[way].Verdict) {
					out[way] = one
				}
				continue
			}
			way = len(out)
		}
		out = append(out, one)
	}
	slices.SortStableFunc(out, func(a, b told) int { return gravity(b.Verdict) - gravity(a.Verdict) })
	return out
}

// stuck adds what keeps his mail from leaving. That some of it was refused stands on the page about sending: who
// sent it knows.
func stuck(v *web.Request, all []told) ([]told, error) {
	e, err := web.Optional(v.API.ExplainRelayTo(v.Ctx, string(v.Login()), v.Lang))
	if err != nil {
		return nil, err
	}
	for _, c := range e.Checks {
		if c.Verdict == wire.Bad && c.Name != "refused" && c.Name != "account" {
			one := told{Check: translateOutbound(v, c), Sends: true, Fix: outboundFix(v.Base, c.Name)}
			one.Title, one.More, _ = strings.Cut(strings.TrimSuffix(c.Says, "."), ". ")
			all = append(all, one)
		}
	}
	slices.SortStableFunc(all, func(a, b told) int { return gravity(b.Verdict) - gravity(a.Verdict) })
	return all, nil
}

// customerTry has his server tried at once.
func customerTry(v *web.Request) error {
	t, err := v.API.RetryQueue(v.Ctx, "account/"+string(v.Login()))
	if err != nil {
		return err
	}
	n := web.Note{Kind: "ok", Text: v.Text("home.tried")}
	if t.State == "held" {
		n = web.Note{Kind: "look", Text: v.Text("home.tried-held")}
	}
	return v.RedirectWithNote(v.Base+"/", n)
}

// domainView is a domain with what DNS has, and should have.
type domainView struct {
	wire.DomainCheck
	Records []dnsRecord
	Wrong   bool // a record has to be changed
	Watch   wire.DNSDomain
	Why     []string // what follows from that, where the watch has looked
}

// dnsRecord is one of them.
type dnsRecord struct {
	Kind, Name    string
	Found, Wanted string
	State         string // ok, change, add, remove, unknown
}

func (d *domainView) add(r dnsRecord) {
	d.Records = append(d.Records, r)
	d.Wrong = d.Wrong || r.State != "ok" && r.State != "unknown"
}

// domainViews looks at all of them at once: each asks DNS.
func domainViews(v *web.Request, all []wire.DomainCheck) []domainView {
	out := make([]domainView, len(all))
	var wg sync.WaitGroup
	for i := range all {
		out[i].DomainCheck = all[i]
		wg.Go(func() { records(v, &out[i]) })
	}
	wg.Wait()
	return out
}

// records are first those that the watch looks at, so that page and letter say the same.
func records(v *web.Request, d *domainView) {
	d.Watch, _ = v.API.DNSDomain(v.Ctx, d.Domain, true) // without it the others are asked
	addWatched(v, d)
	for _, c := range d.Checks {
		switch {
		case d.watches(c.Name):
		case c.Name == "mx":
			d.addMX(c.Verdict)
		case c.Name == "spf":
			if spf, err := v.API.SPF(v.Ctx, string(d.Domain)); err == nil {
				d.addSPF(&spf)
			}
		}
	}
	if keys, err := v.API.DKIM(v.Ctx, string(d.Domain)); err == nil {
		for _, k := range keys.Keys {
			for _, r := range k.Records {
				if k.State == "waits" || k.State == "signs" && !d.watches("dkim") {
					d.addDKIM(&r)
				}
			}
		}
	}
}

// addMX pairs the records that there are with those that there should be.
func (d *domainView) addMX(is wire.Verdict) {
	wanted := slices.Clone(d.Wanted)
	var foreign []string
	for _, found := range d.MX {
		i := slices.IndexFunc(wanted, func(w string) bool { return hostOf(w) == hostOf(found) })
		if i < 0 {
			foreign = append(foreign, found)
			continue
		}
		d.add(dnsRecord{Kind: "MX", Found: found, Wanted: found, State: "ok"})
		wanted = slices.Delete(wanted, i, i+1)
	}
	if is == wire.OK || is == wire.Skipped {
		return // one of ours is enough
	}
	if is == wire.Warn && len(d.MX) == 0 { // DNS did not say
		for _, w := range wanted {
			d.add(dnsRecord{Kind: "MX", Wanted: w, State: "unknown"})
		}
		return
	}
	defer func() {
		slices.SortStableFunc(d.Records, func(a, b dnsRecord) int { return strings.Compare(cmp.Or(a.Wanted, a.Found), cmp.Or(b.Wanted, b.Found)) })
	}()
	for i := range max(len(foreign), len(wanted)) {
		r := dnsRecord{Kind: "MX", State: "change"}
		if i < len(foreign) {
			r.Found = foreign[i]
		} else {
			r.State = "add"
		}
		if i < len(wanted) {
			r.Wanted = wanted[i]
		} else {
			r.State = "remove"
		}
		d.add(r)
	}
}

func hostOf(mx string) string {
	for i := range mx {
		if mx[i] == ' ' {
			return mx[i+1:]
		}
	}
	return mx
}

func (d *domainView) addSPF(s *wire.SPF) {
	r := dnsRecord{Kind: "TXT (SPF)", Wanted: s.Advised.Text, State: "change"}
	for i, found := range s.Records {
		if i > 0 {
			r.Found += "\n"
		}
		r.Found += found
	}
	switch {
	case s.Verdict == wire.OK:
		r.Wanted, r.State = r.Found, "ok"
	case s.Unknown != "":
		r.State = "unknown"
	case len(s.Records) == 0:
		r.State = "add"
	}
	d.add(r)
}

func (d *domainView) addDKIM(t *wire.TXTRecord) {
	r := dnsRecord{Kind: "TXT (DKIM)", Name: t.Name, Wanted: t.Text, Found: t.Found}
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

type customerDomainPage struct {
	web.Frame
	Domains []domainView
	Domain  wire.Domain
}

func customerDomain(v *web.Request) error {
	e, err := v.API.CheckDomain(v.Ctx, mail.Domain(v.HTTP.PathValue("domain")))
	if err != nil {
		return err
	}
	d, err := v.API.Domain(v.Ctx, e.Domain)
	if err != nil {
		return err
	}
	return v.Render("customer-domain", &customerDomainPage{Frame: web.Frame{Title: string(e.Domain), Current: "home"}, Domain: d, Domains: domainViews(v, []wire.DomainCheck{e})})
}

const domainsShown = 100

type customerDomainsPage struct {
	web.Frame
	Domains []wire.Domain
	After   string
}

func customerDomains(v *web.Request) error {
	p := &customerDomainsPage{Frame: web.Frame{Title: v.Text("home.domains"), Current: "home"}}
	var more bool
	var err error
	if p.Domains, more, err = web.Collect(v.API.Domains(v.Ctx, v.Login(), web.ClientPage(v.Query("after"), domainsShown+1)), domainsShown); err != nil {
		return err
	}
	if more {
		p.After = string(p.Domains[domainsShown-1].Name)
	}
	return v.Render("customer-domains", p)
}
