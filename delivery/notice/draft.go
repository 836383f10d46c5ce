package notice

import (
	"bytes"
	"fmt"
	"log/slog"
	"mime"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Base holds the dependencies that notifiers and composers have in common.
type Base struct {
	Hostname string
	Now      func() mail.Time
	Log      *slog.Logger // not used by composers
}

// newDraft starts a notice from this node, dated now.
func (b Base) newDraft(rcpts Recipients) *draft { return newDraft(rcpts, b.Hostname, b.Now()) }

// draft is a notice that is being composed.
type draft struct {
	*mailgen.Text
	Recipients
	hostname string
	now      mail.Time
	author   string // value of the From header
	replyTo  mail.Address
	idSuffix string // follows the time in the Message-ID
}

// newDraft starts a notice in the language of rcpts, or in English if that is not supported.
func newDraft(rcpts Recipients, hostname string, now mail.Time) *draft {
	if !rcpts.Locale.Valid() {
		rcpts.Locale = mailgen.English
	}
	return &draft{
		Text: mailgen.NewText(catalogs[rcpts.Locale], hostname), Recipients: rcpts, hostname: hostname, now: now,
		author: "Mail Delivery System <MAILER-DAEMON@" + hostname + ">",
	}
}

// setTime sets the placeholder {name} to a time.
func (d *draft) setTime(name string, t mail.Time) { d.Set(name, mailgen.DisplayTime(t)) }

// setDay sets the placeholder {day} to the date of t.
func (d *draft) setDay(t mail.Time) { d.Set("day", i18n.FormatDate(string(d.Locale), t.Std())) }

// finish returns the command that queues the notice, and the complete plain-text message. Both are empty if there are
// no recipients. The subject is the catalog entry subject-KIND. The Message-ID starts with the formatted idFormat.
func (d *draft) finish(kind, idFormat string, idArgs ...any) (spool.Enqueue, []byte, error) {
	subject := d.Sentence("subject-" + kind)
	if d.Err != nil || len(d.To) == 0 {
		return spool.Enqueue{}, nil, d.Err
	}
	var b bytes.Buffer
	header := func(name, value string) { b.WriteString(name + ": " + value + crlf) }
	if d.replyTo != "" {
		header("Reply-To", mailgen.HeaderAddress(d.replyTo))
	}
	header("From", d.author)
	field := "To"
	for _, to := range targetAddresses(d.To) {
		header(field, mailgen.HeaderAddress(to))
		field = "Cc"
	}
	header("Subject", mime.QEncoding.Encode("utf-8", subject))
	header("Date", mailgen.HeaderDate(d.now))
	header("Message-ID", fmt.Sprintf("<%s.%s%s@%s>", fmt.Sprintf(idFormat, idArgs...), mail.ID(d.now), d.idSuffix, d.hostname))
	header("Auto-Submitted", "auto-generated") // RFC 3834 section 5
	header("MIME-Version", "1.0")
	part := mailgen.TextPart(d.Body.String(), d.Locale)
	b.WriteString(part.Header + crlf)
	b.Write(part.Content)
	envelope := mail.Envelope{From: mail.Null, UTF8: mailgen.NeedsUTF8(d.To)}
	return spool.Enqueue{Envelope: envelope, Targets: d.To, Size: int64(b.Len())}, b.Bytes(), nil
}
