package notice

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/spool"
)

// ComposeDNS composes a notice about the DNS records or the removal of a customer's domain. portalURL is "" if
// there is no portal.
func ComposeDNS(n findings.Notice, rcpts Recipients, hostname, portalURL string, now mail.Time) (spool.Enqueue, []byte, error) {
	if len(rcpts.To) == 0 {
		return spool.Enqueue{}, nil, nil
	}
	locale := rcpts.locale()
	status := &n.Status
	text := &mailgen.Text{Catalog: catalogs[locale], Host: hostname, Account: string(status.Login),
		Placeholders: []string{"{domain}", idn.Display(string(status.Domain)), "{day}", i18n.FormatDate(string(locale), max(status.Removed, status.NotifiedAt).Std())}}
	kind := string(n.Kind)
	if n.Kind == findings.NoticeChange && status.Faults.IsNXDomain() {
		kind = "gone"
	}
	subject, err := text.Sentence("subject-dns-" + kind)
	err = errors.Join(err, text.Add(0, "dns-"+kind))
	if n.Kind == findings.NoticeRemoval {
		err = errors.Join(err, addRemoval(text, n.MX))
	} else {
		err = errors.Join(err, addFindings(text, status, n.Kind))
	}
	if portalURL != "" && n.Kind != findings.NoticeRemoval {
		text.BlankLine()
		err = errors.Join(err, text.Add(0, "dns-portal-link"))
		text.Body.WriteString(crlf + strings.TrimRight(portalURL, "/") + "/my/domains/" + string(status.Domain) + crlf)
	}
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	body := buildMessage(text, locale, rcpts, subject, fmt.Sprintf("<dns.%s.%s@%s>", mail.ID(now), status.Domain, hostname), now)
	return enqueueCommand(rcpts, body), body, nil
}

// addFindings describes the faulty records, the repaired records and the required action.
func addFindings(text *mailgen.Text, status *findings.DomainStatus, kind findings.NoticeKind) (err error) {
	for _, f := range status.Faults {
		text.BlankLine()
		text.Body.WriteString(recordName(f) + crlf)
		err = errors.Join(err, text.Add(2, "dns-why-"+string(f.Verdict)), addValues(text, "dns-found", f.Found), addValues(text, "dns-required", f.Expected))
		if f.Kind == findings.MX {
			err = errors.Join(err, text.Add(2, "dns-final-dot"))
		}
	}
	if repaired := status.Repaired(); len(repaired) > 0 {
		text.BlankLine()
		err = errors.Join(err, text.Add(0, "dns-repaired"))
		for _, f := range repaired {
			text.Body.WriteString("  " + recordName(f) + crlf)
		}
	}
	if kind == findings.NoticeFixed {
		return err
	}
	text.BlankLine()
	keys := []string{"dns-do"}
	if mx, _ := status.Faults.Find(findings.MX); slices.Contains([]findings.Verdict{findings.MXElsewhere, findings.NoMX, findings.MXMissingDot, findings.MXIsAddress}, mx.Verdict) {
		keys = append(keys, "dns-do-first")
	}
	return errors.Join(err, text.Add(0, keys...))
}

// addRemoval explains what happens to mail for a removed domain.
func addRemoval(text *mailgen.Text, mx findings.Finding) (err error) {
	switch mx.Verdict {
	case findings.OK, findings.MXIncomplete, findings.MXAlias, findings.MXCompeting:
		text.BlankLine()
		err = errors.Join(text.Add(0, "dns-removal-mx"), addValues(text, "dns-found", mx.Found))
	}
	text.BlankLine()
	return errors.Join(err, text.Add(0, "dns-removal-do"))
}

// addValues lists DNS record values under a title. They are never wrapped, because readers copy them and a partial
// record would be harmful.
func addValues(text *mailgen.Text, title string, values []string) error {
	err := text.Add(2, title)
	for _, v := range values {
		text.Body.WriteString("      " + mailgen.Printable(v, true) + crlf)
	}
	if len(values) == 0 {
		err = errors.Join(err, text.Add(6, "dns-nothing"))
	}
	return err
}

// recordName returns a record's type and name, which DNS providers' forms ask for.
func recordName(f findings.Finding) string {
	kind := map[findings.RecordKind]string{findings.MX: "MX", findings.Host: "A/AAAA", findings.SPF: "TXT (SPF)", findings.DKIM: "TXT (DKIM)"}[f.Kind]
	return kind + "  " + f.Name
}
