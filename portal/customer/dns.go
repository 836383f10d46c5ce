package customer

import (
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// addWatched fills a view with what the watch sees now.
func addWatched(v *web.Request, out *domainView) {
	for i := range out.Watch.Live {
		r := &out.Watch.Live[i]
		if r.Topic == "host" && r.State != "wrong" { // a name that should not be there, and is not
			continue
		}
		if why, known := v.Site.Catalogs[v.Lang].Translate("dns." + r.Verdict); known && !slices.Contains(out.Why, why) {
			out.Why = append(out.Why, why)
		}
		if r.Topic == "mx" && len(r.Wanted) > 0 {
			out.Why = append(out.Why, v.Text("dns.final-dot"))
		}
		out.addValues(r)
	}
}

// watches reports whether the watch has looked at a topic.
func (d *domainView) watches(topic string) bool {
	return slices.ContainsFunc(d.Watch.Live, func(r wire.DNSRecord) bool { return r.Topic == topic })
}

// watchTells adds that a domain needs a change, where nothing else leads him to his domains.
func watchTells(v *web.Request, all []told, domains []domainView) []told {
	i := slices.IndexFunc(domains, func(d domainView) bool {
		return slices.ContainsFunc(d.Watch.Live, func(r wire.DNSRecord) bool { return r.State == "wrong" })
	})
	if i < 0 || slices.ContainsFunc(all, func(t told) bool { return t.Domain }) {
		return all
	}
	return append(all, told{Check: wire.Check{Verdict: wire.Warn}, Domain: true, Title: v.Text("dns.attention", "domain", string(domains[i].Domain))})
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
