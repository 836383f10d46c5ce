package notice

import (
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail/idn"
	"bsmtpd/spool"
)

// DNS composes a notice about the DNS records or the removal of a customer's domain.
func (c Composer) DNS(n findings.Notice, rcpts Recipients) (spool.Enqueue, []byte, error) {
	status := &n.Status
	d := c.newDraft(rcpts)
	d.idSuffix = "." + string(status.Domain)
	d.Set("account", string(status.Login))
	d.Values["domain"] = idn.Display(string(status.Domain)) // it may need a zero-width joiner
	d.setDay(max(status.Removed, status.NotifiedAt))
	kind := "dns-" + string(n.Kind)
	if n.Kind == findings.NoticeChange && status.Faults.IsNXDomain() {
		kind = "dns-gone"
	}
	d.Section(kind)
	if n.Kind == findings.NoticeRemoval {
		addRemoval(d, n.MX)
	} else {
		addFindings(d, status, n.Kind)
		d.addPortalLink("/my/domains/"+string(status.Domain), "dns-portal-link")
	}
	return d.finish(kind, "dns").encode()
}

// addFindings describes the faulty records, the repaired records and the required action.
func addFindings(d *draft, status *findings.DomainStatus, kind findings.NoticeKind) {
	for _, f := range status.Faults {
		d.BlankLine()
		d.Line(recordName(f))
		d.Add(2, "dns-why-"+string(f.Verdict))
		addValues(d, "dns-found", f.Found)
		addValues(d, "dns-required", f.Expected)
		if f.Kind == findings.MX {
			d.Add(2, "dns-final-dot")
		}
	}
	if repaired := status.Repaired(); len(repaired) > 0 {
		d.Section("dns-repaired")
		for _, f := range repaired {
			d.Line("  " + recordName(f))
		}
	}
	if kind == findings.NoticeFixed {
		return
	}
	switch mx, _ := status.Faults.Find(findings.MX); mx.Verdict {
	case findings.MXElsewhere, findings.NoMX, findings.MXMissingDot, findings.MXIsAddress:
		d.Section("dns-do", "dns-do-first")
	default:
		d.Section("dns-do")
	}
}

// addRemoval explains what happens to mail for a removed domain.
func addRemoval(d *draft, mx findings.Finding) {
	switch mx.Verdict {
	case findings.OK, findings.MXIncomplete, findings.MXAlias, findings.MXCompeting:
		d.Section("dns-removal-mx")
		addValues(d, "dns-found", mx.Found)
	}
	d.Section("dns-removal-do")
}

// addValues lists DNS record values under a title. They are never wrapped, because readers copy them and a partial
// record would be harmful.
func addValues(d *draft, title string, values []string) {
	d.Add(2, title)
	for _, v := range values {
		d.Line("      " + mailgen.Printable(v, true))
	}
	if len(values) == 0 {
		d.Add(6, "dns-nothing")
	}
}

// recordName returns a record's type and name, which DNS providers' forms ask for.
func recordName(f findings.Finding) string {
	kind := map[findings.RecordKind]string{findings.MX: "MX", findings.Host: "A/AAAA", findings.SPF: "TXT (SPF)", findings.DKIM: "TXT (DKIM)"}[f.Kind]
	return kind + "  " + f.Name
}
