package portal

import (
	"slices"

	"bsmtpd/api/wire"
)

// The watch over customers' DNS: the operator's list, and what a customer reads of it.
func (s *Server) dnsPages() {
	s.office("GET /dns", dnsPage)
	s.change("/dns/send", func(v *visit) error { return askDNS(v, "send", nil) }, func(v *visit) error { return decideDNS(v, "send") })
	s.change("/dns/skip", func(v *visit) error { return askDNS(v, "skip", nil) }, func(v *visit) error { return decideDNS(v, "skip") })
	s.change("/dns/round", nil, func(v *visit) error { return decideDNS(v, "round") })
}

// watchedShown are on one page of the list.
const watchedShown = 50

type dnsPageData struct {
	Frame
	Status  wire.DNSStatus
	State   string
	Domains []wire.DNSDomain
	More    string
}

func dnsPage(v *visit) (err error) {
	p := &dnsPageData{Frame: Frame{Title: "DNS monitoring", Current: "customers"}, State: v.query("state")}
	if p.Status, err = v.api.DNSStatus(v.ctx); err != nil {
		return err
	}
	var more bool
	if p.Domains, more, err = all(v.api.DNSDomains(v.ctx, "", p.State, clientPage(v.query("after"), watchedShown+1)), watchedShown); err != nil {
		return err
	}
	if more {
		last := &p.Domains[watchedShown-1]
		p.More = v.with("after", string(last.Login)+"/"+string(last.Domain))
	}
	return v.show("dns", p)
}

func askDNS(v *visit, action string, wrong error) error {
	s, err := v.api.DNSStatus(v.ctx)
	if err != nil {
		return err
	}
	if action == "skip" {
		s.Waiting += s.Leaving
	}
	letters := forms{lang: english}.number(s.Waiting) + " notifications"
	if s.Waiting == 1 {
		letters = "1 notification"
	}
	p := &surePage{Frame: Frame{Current: "customers"}, Head: "Send " + letters + "?", To: "/dns/" + action, Back: "/dns", Reason: "Reason", Word: "Send " + letters,
		What: []string{"Each affected domain owner receives the current and the expected DNS records.", "Each domain is rechecked first. About one notification is sent per second."},
		Undo: "Discard the remaining notifications. Those already sent cannot be recalled."}
	if action == "skip" {
		p.Head, p.Word, p.Danger, p.Undo = "Discard "+letters+"?", "Discard "+letters, true, ""
		p.What = []string{"No notifications or reminders are sent for the problems found so far.", "The domains stay in the list, and their owners are notified of the next change."}
	}
	return v.sure(p, wrong)
}

func decideDNS(v *visit, action string) error {
	if err := v.api.DecideDNS(v.ctx, wire.DNSDeed{Action: action, Reason: v.form("reason")}); err != nil && action == "round" {
		return err
	} else if err != nil {
		return askDNS(v, action, err)
	}
	return v.did("/dns", Note{Kind: "ok", Text: map[string]string{"send": "Sending notifications.", "skip": "Notifications discarded.", "round": "A recheck of all domains starts within a few minutes."}[action]})
}

// addWatched fills a view with what the watch sees now.
func (v *visit) addWatched(out *domainView) {
	for i := range out.Watch.Live {
		r := &out.Watch.Live[i]
		if r.Topic == "host" && r.State != "wrong" { // a name that should not be there, and is not
			continue
		}
		if why, known := v.s.books[v.lang].Say("dns." + r.Verdict); known && !slices.Contains(out.Why, why) {
			out.Why = append(out.Why, why)
		}
		if r.Topic == "mx" && len(r.Wanted) > 0 {
			out.Why = append(out.Why, v.say("dns.final-dot"))
		}
		out.addValues(r)
	}
}

// watches reports whether the watch has looked at a topic.
func (d *domainView) watches(topic string) bool {
	return slices.ContainsFunc(d.Watch.Live, func(r wire.DNSRecord) bool { return r.Topic == topic })
}

// watchTells adds that a domain needs a change, where nothing else leads him to his domains.
func (v *visit) watchTells(all []told, domains []domainView) []told {
	i := slices.IndexFunc(domains, func(d domainView) bool {
		return slices.ContainsFunc(d.Watch.Live, func(r wire.DNSRecord) bool { return r.State == "wrong" })
	})
	if i < 0 || slices.ContainsFunc(all, func(t told) bool { return t.Domain }) {
		return all
	}
	return append(all, told{Check: wire.Check{Verdict: wire.Warn}, Domain: true, Title: v.say("dns.attention", "domain", string(domains[i].Domain))})
}

var recordKinds = map[string]string{"mx": "MX", "host": "A/AAAA", "spf": "TXT (SPF)", "dkim": "TXT (DKIM)"}

// addValues adds a row for each value, since the forms of DNS take one at a time. What may stay is right.
func (d *domainView) addValues(r *wire.DNSRecord) {
	row := func(found, wanted, state string) {
		one := dnsRecord{Kind: recordKinds[r.Topic], Found: found, Wanted: wanted, State: state}
		if r.Name != string(d.Domain) {
			one.Name = r.Name
		}
		d.add(one)
	}
	if r.State == "unknown" {
		row("", "", "unknown")
		return
	}
	wanted := slices.DeleteFunc(slices.Clone(r.Wanted), func(w string) bool { return slices.Contains(r.Found, w) })
	for _, found := range r.Found {
		switch {
		case r.State == "right" || slices.Contains(r.Wanted, found):
			row(found, found, "ok")
		case len(wanted) > 0:
			row(found, wanted[0], "change")
			wanted = wanted[1:]
		default:
			row(found, "", "remove")
		}
	}
	for _, w := range wanted {
		row("", w, "add")
	}
}
