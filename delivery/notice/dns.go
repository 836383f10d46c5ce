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

// AboutDNS writes to a customer about one of his domains. pages is where he reaches his pages; empty: nowhere.
func AboutDNS(n findings.Notice, who People, hostname, pages string, now mail.Time) (spool.Enqueue, []byte, error) {
	if len(who.To) == 0 {
		return spool.Enqueue{}, nil, nil
	}
	locale := who.Locale
	if !locale.Valid() {
		locale = mailgen.English
	}
	w := &n.Status
	l := &mailgen.Text{Catalog: sentences[locale], Host: hostname, Account: string(w.Login),
		Placeholders: []string{"{domain}", idn.Display(string(w.Domain)), "{day}", i18n.FormatDate(string(locale), max(w.Removed, w.NotifiedAt).Std())}}
	about := string(n.Kind)
	if n.Kind == findings.NoticeChange && w.Faults.IsNXDomain() {
		about = "gone"
	}
	subject, err := l.Sentence("subject-dns-" + about)
	err = errors.Join(err, l.Add(0, "dns-"+about))
	if n.Kind == findings.NoticeRemoval {
		err = errors.Join(err, addRemoval(l, n.MX))
	} else {
		err = errors.Join(err, addFindings(l, w, n.Kind))
	}
	if pages != "" && n.Kind != findings.NoticeRemoval {
		l.BlankLine()
		err = errors.Join(err, l.Add(0, "dns-pages"))
		l.Body.WriteString(crlf + strings.TrimRight(pages, "/") + "/my/domains/" + string(w.Domain) + crlf)
	}
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	body := buildMessage(l, locale, who, subject, fmt.Sprintf("<dns.%s.%s@%s>", mail.ID(now), w.Domain, hostname), now)
	return letterTo(who, body), body, nil
}

// addFindings tells what is wrong, what is not any more, and what to do.
func addFindings(l *mailgen.Text, w *findings.DomainStatus, kind findings.NoticeKind) (err error) {
	for _, f := range w.Faults {
		l.BlankLine()
		l.Body.WriteString(recordName(f) + crlf)
		err = errors.Join(err, l.Add(2, "dns-why-"+string(f.Verdict)), addValues(l, "dns-found", f.Found), addValues(l, "dns-wanted", f.Expected))
		if f.Kind == findings.MX {
			err = errors.Join(err, l.Add(2, "dns-final-dot"))
		}
	}
	if repaired := w.Repaired(); len(repaired) > 0 {
		l.BlankLine()
		err = errors.Join(err, l.Add(0, "dns-repaired"))
		for _, f := range repaired {
			l.Body.WriteString("  " + recordName(f) + crlf)
		}
	}
	if kind == findings.NoticeFixed {
		return err
	}
	l.BlankLine()
	do := []string{"dns-do"}
	if mx, _ := w.Faults.Find(findings.MX); slices.Contains([]findings.Verdict{findings.MXElsewhere, findings.NoMX, findings.MXMissingDot, findings.MXIsAddress}, mx.Verdict) {
		do = append(do, "dns-do-first")
	}
	return errors.Join(err, l.Add(0, do...))
}

// addRemoval says what becomes of the mail of a domain that was removed.
func addRemoval(l *mailgen.Text, mx findings.Finding) (err error) {
	switch mx.Verdict {
	case findings.OK, findings.MXIncomplete, findings.MXAlias, findings.MXCompeting:
		l.BlankLine()
		err = errors.Join(l.Add(0, "dns-removal-mx"), addValues(l, "dns-found", mx.Found))
	}
	l.BlankLine()
	return errors.Join(err, l.Add(0, "dns-removal-do"))
}

// addValues are never wrapped: they are copied, and half of a record does harm.
func addValues(l *mailgen.Text, title string, all []string) error {
	err := l.Add(2, title)
	for _, v := range all {
		l.Body.WriteString("      " + mailgen.Printable(v, true) + crlf)
	}
	if len(all) == 0 {
		err = errors.Join(err, l.Add(6, "dns-nothing"))
	}
	return err
}

// recordName is what the forms of DNS providers ask for: a type, and a name.
func recordName(f findings.Finding) string {
	kind := map[findings.RecordKind]string{findings.MX: "MX", findings.Host: "A/AAAA", findings.SPF: "TXT (SPF)", findings.DKIM: "TXT (DKIM)"}[f.Kind]
	return kind + "  " + f.Name
}
