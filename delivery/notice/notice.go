// Package notice composes and sends the mail that the server generates, other than DSNs.
//
// Most kinds of notice have their own type: QuotaNotifier, Digester (quarantine digests), ProblemNotifier (delivery
// alerts), OutageNotifier, AbuseNotifier, DeliverabilityNotifier, Port25Notifier, WebhookNotifier, Announcer (new source IPs) and
// PortalComposer (login links and orders). ComposeDNS composes DNS notices, VirusComposer those about held viruses, and
// ServerNotice those about requests for sending servers. Router chooses the Recipients and their queues.
package notice

import (
	"bytes"
	"cmp"
	_ "embed"
	"mime"
	"slices"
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

// catalogs holds the notice texts for each language.
var catalogs = map[mailgen.Locale]i18n.Catalog{mailgen.English: i18n.Parse(english), mailgen.Dutch: i18n.Parse(dutch)}

// Recipients holds the addresses and queues that a notice is sent to, and its language.
type Recipients struct {
	To     []spool.Target // empty if there is no deliverable address
	Locale mailgen.Locale

	via           []mail.Address // the forwarded addresses that lead to To
	omitsPreviews bool           // To includes a postmaster, whom the customer has not chosen as their contact
}

// locale returns the language of the notice, which is English unless Locale is valid.
func (r Recipients) locale() mailgen.Locale {
	if !r.Locale.Valid() {
		return mailgen.English
	}
	return r.Locale
}

// targetAddresses returns the addresses that a notice is sent to. It does not reveal the targets of forwards.
func targetAddresses(to []spool.Target) (addrs []mail.Address) {
	for _, t := range to {
		for _, r := range t.To {
			_, original, _ := mail.SplitORCPT(r.Original)
			a := cmp.Or(mail.Address(original), r.Address)
			if !slices.Contains(addrs, a) {
				addrs = append(addrs, a)
			}
		}
	}
	return addrs
}

// buildMessage returns a complete message with the given text, marked as auto-generated.
func buildMessage(text *mailgen.Text, locale mailgen.Locale, rcpts Recipients, subject, id string, now mail.Time) []byte {
	return buildMessageFrom("Mail Delivery System <MAILER-DAEMON@"+text.Host+">", text, locale, rcpts, subject, id, now)
}

// buildMessageFrom is like buildMessage, with the value of the From header given.
func buildMessageFrom(author string, text *mailgen.Text, locale mailgen.Locale, rcpts Recipients, subject, id string, now mail.Time) []byte {
	part := mailgen.TextPart(text.Body.String(), locale)
	var b bytes.Buffer
	header := func(name, value string) { b.WriteString(name + ": " + value + crlf) }
	header("From", author)
	for i, to := range targetAddresses(rcpts.To) {
		header([]string{"To", "Cc"}[min(i, 1)], mailgen.HeaderAddress(to))
	}
	header("Subject", mime.QEncoding.Encode("utf-8", subject))
	header("Date", mailgen.HeaderDate(now))
	header("Message-ID", id)
	header("Auto-Submitted", "auto-generated") // RFC 3834 section 5
	header("MIME-Version", "1.0")
	b.WriteString(part.Header + crlf)
	b.Write(part.Content)
	return b.Bytes()
}

func enqueueCommand(rcpts Recipients, body []byte) spool.Enqueue {
	utf8 := slices.ContainsFunc(rcpts.To, func(t spool.Target) bool {
		return slices.ContainsFunc(t.To, func(r mail.Recipient) bool { return r.Address.NeedsUTF8() })
	})
	return spool.Enqueue{Envelope: mail.Envelope{From: mail.Null, UTF8: utf8}, Targets: rcpts.To, Size: int64(len(body))}
}
