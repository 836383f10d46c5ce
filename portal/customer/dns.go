package customer

import (
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// addMonitoredRecords adds the DNS monitor's current results to a view.
func addMonitoredRecords(req *web.Request, view *domainView) {
	for i := range view.DNS.Live {
		r := &view.DNS.Live[i]
		if r.Topic == "host" && r.State != "wrong" { // show a guessable hostname only if it bypasses the filter
			continue
		}
		if reason, known := req.Site.Catalogs[req.Lang].Translate("dns." + r.Verdict); known && !slices.Contains(view.Consequences, reason) {
			view.Consequences = append(view.Consequences, reason)
		}
		if r.Topic == "mx" && len(r.Wanted) > 0 {
			view.Consequences = append(view.Consequences, req.Text("dns.final-dot"))
		}
		view.addValues(r)
	}
}

// isMonitored reports whether the DNS monitor returned a result for a topic, such as "mx" or "spf".
func (d *domainView) isMonitored(topic string) bool {
	return slices.ContainsFunc(d.DNS.Live, func(r wire.DNSRecord) bool { return r.Topic == topic })
}

// appendDNSWarning appends a warning if a domain has an incorrect DNS record and no other warning refers to the
// domains.
func appendDNSWarning(req *web.Request, warnings []warning, domains []domainView) []warning {
	i := slices.IndexFunc(domains, func(d domainView) bool {
		return slices.ContainsFunc(d.DNS.Live, func(r wire.DNSRecord) bool { return r.State == "wrong" })
	})
	if i < 0 || slices.ContainsFunc(warnings, func(w warning) bool { return w.Domain }) {
		return warnings
	}
	return append(warnings, warning{Verdict: wire.Warn, Domain: true, Title: req.Text("dns.attention", "domain", string(domains[i].Domain))})
}

var recordTypes = map[string]string{"mx": "MX", "host": "A/AAAA", "spf": "TXT (SPF)", "dkim": "TXT (DKIM)"}

// addValues adds one table row per value of r, because DNS providers' forms take one value at a time. Values that
// need no change get the state "ok".
func (d *domainView) addValues(r *wire.DNSRecord) {
	addRow := func(found, wanted, state string) {
		record := dnsRecord{Kind: recordTypes[r.Topic], Found: found, Expected: wanted, State: state}
		if r.Name != string(d.Domain) {
			record.Name = r.Name
		}
		d.add(record)
	}
	if r.State == "unknown" {
		addRow("", "", "unknown")
		return
	}
	wanted := slices.DeleteFunc(slices.Clone(r.Wanted), func(w string) bool { return slices.Contains(r.Found, w) })
	for _, found := range r.Found {
		switch {
		case r.State == "right" || slices.Contains(r.Wanted, found):
			addRow(found, found, "ok")
		case len(wanted) > 0:
			addRow(found, wanted[0], "change")
			wanted = wanted[1:]
		default:
			addRow(found, "", "remove")
		}
	}
	for _, w := range wanted {
		addRow("", w, "add")
	}
}
