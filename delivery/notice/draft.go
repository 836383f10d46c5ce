package notice

import (
	"bytes"
	"fmt"
	"mime"
	"strings"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// draft is a notice that is being composed.
type draft struct {
	*mailgen.Text
	Recipients
	base               Base
	now                mail.Time
	author             string // value of the From header
	replyTo            mail.Address
	subject            string
	idPrefix, idSuffix string // surround the time in the Message-ID
}

// newDraft starts a notice that is dated now, in the language of rcpts, or in English if that is not supported.
func (b Base) newDraft(rcpts Recipients) *draft {
	if !rcpts.Locale.Valid() {
		rcpts.Locale = mailgen.English
	}
	return &draft{
		Text: mailgen.NewText(catalogs[rcpts.Locale], b.Hostname), Recipients: rcpts, base: b, now: b.Now(),
		author: "Mail Delivery System <MAILER-DAEMON@" + b.Hostname + ">",
	}
}

// setTime sets the placeholder {name} to a time.
func (d *draft) setTime(name string, t mail.Time) { d.Set(name, mailgen.DisplayTime(t)) }

// setDay sets the placeholder {day} to the date of t.
func (d *draft) setDay(t mail.Time) { d.Set("day", i18n.FormatDate(string(d.Locale), t.Std())) }

// addPortalLink adds a link to a page of the portal, if there is one, after the catalog entries in intro.
func (d *draft) addPortalLink(path string, intro ...string) {
	url := strings.TrimRight(d.base.PortalURL(), "/")
	if url == "" {
		return
	}
	if len(intro) > 0 {
		d.Section(intro...)
	}
	d.Link(url + path)
}

// finish sets the subject to the catalog entry subject-KIND, and starts the Message-ID with the formatted idFormat.
func (d *draft) finish(kind, idFormat string, idArgs ...any) *draft {
	d.subject = d.Sentence("subject-" + kind)
	d.idPrefix = fmt.Sprintf(idFormat, idArgs...)
	return d
}

// encode returns the command that queues the notice, and the complete plain-text message. Both are empty if there are
// no recipients.
func (d *draft) encode() (spool.Enqueue, []byte, error) {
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
	header("Subject", mime.QEncoding.Encode("utf-8", d.subject))
	header("Date", mailgen.HeaderDate(d.now))
	header("Message-ID", fmt.Sprintf("<%s.%s%s@%s>", d.idPrefix, mail.ID(d.now), d.idSuffix, d.base.Hostname))
	header("Auto-Submitted", "auto-generated") // RFC 3834 section 5
	header("MIME-Version", "1.0")
	part := mailgen.TextPart(d.Body.String(), d.Locale)
	b.WriteString(part.Header + crlf)
	b.Write(part.Content)
	envelope := mail.Envelope{From: mail.Null, UTF8: mailgen.NeedsUTF8(d.To)}
	return spool.Enqueue{Envelope: envelope, Targets: d.To, Size: int64(b.Len())}, b.Bytes(), nil
}
