// Package notice composes and sends the mail that the server generates, other than DSNs: quota warnings, quarantine
// digests, delivery alerts, abuse and DNS notices, login links and so on. Router chooses the recipients and queues.
package notice

import (
	"bytes"
	_ "embed"
	"mime"
	"time"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const crlf = "\r\n"

// pollInterval is the time between checks for notices that are due.
const pollInterval = time.Minute

//go:embed en.txt
var english string

//go:embed nl.txt
var dutch string

// sentences are those of each language, by name.
var sentences = map[mailgen.Locale]i18n.Catalog{mailgen.English: i18n.Parse(english), mailgen.Dutch: i18n.Parse(dutch)}

// People are who is told of a trouble, and where their mail goes.
type People struct {
	To     []spool.Target // none: nobody can be told
	Locale mailgen.Locale
}

func recipients(to []spool.Target) (all []mail.Address) {
	for _, t := range to {
		for _, r := range t.To {
			all = append(all, r.Address)
		}
	}
	return all
}

// buildMessage makes a message of a letter that nobody has asked for.
func buildMessage(l *mailgen.Text, locale mailgen.Locale, who People, subject, id string, now mail.Time) []byte {
	text := mailgen.TextPart(l.Body.String(), locale)
	var b bytes.Buffer
	field := func(name, value string) { b.WriteString(name + ": " + value + crlf) }
	field("From", "Mail Delivery System <MAILER-DAEMON@"+l.Host+">")
	for i, to := range recipients(who.To) {
		field([]string{"To", "Cc"}[min(i, 1)], mailgen.HeaderAddress(to))
	}
	field("Subject", mime.QEncoding.Encode("utf-8", subject))
	field("Date", mailgen.HeaderDate(now))
	field("Message-ID", id)
	field("Auto-Submitted", "auto-generated") // RFC 3834 section 5
	field("MIME-Version", "1.0")
	b.WriteString(text.Header + crlf)
	b.Write(text.Content)
	return b.Bytes()
}

func letterTo(who People, body []byte) spool.Enqueue {
	return spool.Enqueue{Envelope: mail.Envelope{From: mail.Null}, Targets: who.To, Size: int64(len(body))}
}
