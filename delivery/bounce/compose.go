// Package bounce generates delivery status notifications (DSNs, RFC 3464).
//
// Server turns the spool's pending DSNs into messages with Compose, and queues them. DelayWarner requests delay
// warnings for outbound mail. LifetimeEnforcer applies the delay warning and queue lifetime of customers' domains.
package bounce

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"mime"
	netmail "net/mail"
	"slices"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

const (
	crlf = "\r\n"

	// maxHeaderBytes limits the original headers that are attached to a DSN. They are truncated at a line boundary.
	maxHeaderBytes = 64 << 10
)

// Options holds the inputs to Compose other than the pending DSN and the original message.
type Options struct {
	Hostname  string         // this server's hostname, used as the Reporting-MTA
	From      string         // From header, as accepted by Config.Check; if empty, Mail Delivery System <MAILER-DAEMON@Hostname>
	Locale    mailgen.Locale // language of the text; English if it is not valid
	Now       mail.Time      // value of the Date header
	Boundary  string         // at most 60 random letters and digits; extended if a part contains it
	MaxReturn int64          // maximum size in bytes of an original that is attached in full

	Advice func(host string, reply mail.Reply) string // see Deps.Advice
}

// Notice is a composed DSN and the SMTP extensions that its envelope must declare.
type Notice struct {
	Body     []byte
	UTF8     bool // the headers need SMTPUTF8
	EightBit bool // a part needs 8BITMIME
}

// Compose builds the message for a pending DSN. original is the original message, or nil to attach nothing. The
// result is a well-formed multipart/report regardless of untrusted input in addresses, reply texts, ENVID or the
// original.
//
// An error that wraps neither errOriginal nor errOptions means that the DSN can never be sent.
func Compose(dsn spool.PendingDSN, original io.Reader, opt Options) (Notice, error) {
	if !opt.Locale.Valid() {
		opt.Locale = mailgen.English
	}
	if err := validate(&dsn, &opt); err != nil {
		return Notice{}, err
	}
	dsn.To = redactOperatorReason(dsn.To)
	orig, err := attachOriginal(&dsn, original, opt.MaxReturn)
	if err != nil {
		return Notice{}, err
	}
	e := newExplanation(&dsn, &opt)
	var kind string
	if dsn.Report != nil {
		kind = reportNames[dsn.Report.Kind]
		e.addReport(&dsn, kind)
	} else {
		dsn.To = hideDestinations(dsn.To)
		kind = actionNames[worstAction(&dsn)]
		e.addDSN(&dsn, orig.kind)
	}
	subject := e.Sentence("subject-" + kind)
	if e.Err != nil {
		return Notice{}, e.Err
	}
	parts := []mailgen.Part{mailgen.TextPart(e.Body.String(), opt.Locale)}
	if dsn.Report != nil && !dsn.IsReturn() {
		return assemble(&dsn, opt, subject, "", parts), nil
	}
	parts = append(parts, statusPart(&dsn, opt.Hostname))
	if orig.kind != "" {
		parts = append(parts, orig.part)
	}
	return assemble(&dsn, opt, subject, orig.messageID, parts), nil
}

// redactOperatorReason returns a copy of to without the operator's reason for bouncing the message. The reason is
// not meant for the sender, and remains in the log and the audit log.
func redactOperatorReason(to []spool.DSNRecipient) []spool.DSNRecipient {
	out := slices.Clone(to)
	for i := range out {
		r := &out[i]
		hasReason := r.Fault == fault.Canceled
		if r.Fault == fault.None {
			hasReason = legacyHasOperatorReason(r)
		}
		if hasReason {
			r.Reply.Text = "delivery canceled by the administrator"
		}
	}
	return out
}

func validate(dsn *spool.PendingDSN, opt *Options) error {
	if dsn.From.IsNull() {
		// A DSN must never be sent in response to another DSN (RFC 5321 section 6.1).
		return errors.New("DSNs are never sent to the null sender")
	}
	if _, err := mail.ParseAddress(string(dsn.From)); err != nil {
		return fmt.Errorf("invalid sender address: %w", err)
	}
	if len(dsn.To) == 0 {
		return errors.New("no recipients to report")
	}
	if _, err := mail.ParseDomain(opt.Hostname); err != nil {
		return fmt.Errorf("%w: invalid node.hostname: %w", errOptions, err)
	}
	return nil
}

// errOptions means that the Options are invalid. The DSN itself is valid, and must stay pending until the options are
// corrected.
var errOptions = errors.New("cannot compose DSNs")

func assemble(dsn *spool.PendingDSN, opt Options, subject, inReplyTo string, parts []mailgen.Part) Notice {
	boundary := opt.Boundary
	hasBoundary := func(p mailgen.Part) bool { return bytes.Contains(p.Content, []byte("--"+boundary)) }
	for slices.ContainsFunc(parts, hasBoundary) {
		boundary += "x"
	}
	var b bytes.Buffer
	header := func(name, value string) { b.WriteString(name + ": " + value + crlf) }
	daemon := netmail.Address{Name: "Mail Delivery System", Address: "MAILER-DAEMON@" + opt.Hostname}
	header("From", cmp.Or(opt.From, daemon.String()))
	header("To", mailgen.HeaderAddress(dsn.From))
	header("Subject", mime.QEncoding.Encode("utf-8", subject))
	header("Date", mailgen.HeaderDate(opt.Now))
	header("Message-ID", fmt.Sprintf("<%s.%s@%s>", dsn.Key.ID, opt.Boundary, opt.Hostname))
	if inReplyTo != "" { // lets mail clients thread the DSN with the original (RFC 3834 section 3.1.5)
		header("In-Reply-To", inReplyTo)
		header("References", inReplyTo)
	}
	// RFC 3834 section 5: both values stop auto-responders. A report about a forward replies to no mail of its recipient,
	// so an emergency inbox hides it.
	if dsn.Report != nil {
		header("Auto-Submitted", "auto-generated")
	} else {
		header("Auto-Submitted", "auto-replied")
	}
	header("MIME-Version", "1.0")
	n := Notice{UTF8: dsn.From.NeedsUTF8()}
	if len(parts) == 1 { // a notice without a delivery status
		n.Body = slices.Concat(b.Bytes(), []byte(parts[0].Header+crlf), parts[0].Content)
		return n
	}
	header("Content-Type", "multipart/report; report-type=delivery-status;"+crlf+"\tboundary="+boundary)
	var body bytes.Buffer
	for _, p := range parts {
		body.WriteString(crlf + "--" + boundary + crlf + p.Header + crlf)
		body.Write(p.Content)
	}
	body.WriteString(crlf + "--" + boundary + "--" + crlf)
	n.EightBit = !mail.IsASCII(body.Bytes())
	if n.EightBit {
		// RFC 2045 section 6.2: a multipart is 8bit when a part of it is.
		header("Content-Transfer-Encoding", "8bit")
	}
	b.Write(body.Bytes())
	n.Body = b.Bytes()
	return n
}
