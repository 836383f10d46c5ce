// Package bounce tells senders what became of their mail: it turns the owed
// bounces of the spool into delivery status notifications (RFC 3464) and queues
// those.
package bounce

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"mime"
	netmail "net/mail"
	"slices"
	"strings"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	crlf = "\r\n"

	// maxHeaderBytes of the original's headers are returned, whole lines.
	maxHeaderBytes = 64 << 10
	// maxBoundaryBytes leaves room for what makes a boundary unique (RFC 2046
	// section 5.1.1 allows 70).
	maxBoundaryBytes = 60
)

// Options are what a notification depends on besides the owed row.
type Options struct {
	Hostname  string         // of this server, the Reporting-MTA
	From      string         // header value; empty: Mail Delivery System <MAILER-DAEMON@Hostname>
	Locale    mailgen.Locale // of the text; English where it is not known
	Now       mail.Time      // the Date
	Boundary  string         // letters and digits drawn by chance; changed where a part contains it
	MaxReturn int64          // bytes of a message that is returned in full at most

	Advice func(host string, reply mail.Reply) string // see Deps
}

// Notice is a composed notification with what its envelope must say.
type Notice struct {
	Body     []byte
	UTF8     bool // the headers need SMTPUTF8
	EightBit bool // a part needs 8BITMIME
}

// Compose writes the notification for an owed row. original is the body that is
// kept for it; nil where it cannot be read, then nothing is returned with the
// notification. Whatever strangers wrote (addresses, words, ENVID, the
// original) the result is a well-formed multipart/report. An error means that
// the row cannot be reported to anybody, ever, or is an *OriginalError or an
// *OptionsError.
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
	expl := newExplanation(opt.Locale, &dsn, opt.Hostname)
	expl.advice = opt.Advice
	text, err := expl.render(&dsn, orig.kind)
	if err != nil {
		return Notice{}, err
	}
	parts := []mailgen.Part{mailgen.TextPart(text, opt.Locale), statusPart(&dsn, opt.Hostname)}
	if orig.kind != "" {
		parts = append(parts, orig.part)
	}
	subject, err := expl.Sentence("subject-" + actionName(worstAction(&dsn)))
	if err != nil {
		return Notice{}, err
	}
	return assemble(&dsn, opt, subject, orig.messageID, parts), nil
}

// redactOperatorReason leaves out why an operator returned a message, which is no stranger's
// business; the log and the audit have it.
func redactOperatorReason(to []spool.DSNRecipient) []spool.DSNRecipient {
	const (
		byOperator    = "delivery canceled by the administrator"
		oldByOperator = "returned by the operator" // stored by older protocol versions
	)
	out := slices.Clone(to)
	for i := range out {
		if r := &out[i].Reply; out[i].Cause == spool.FailOperator && (strings.HasPrefix(r.Text, byOperator) || strings.HasPrefix(r.Text, oldByOperator)) {
			r.Text = byOperator
		}
	}
	return out
}

func validate(dsn *spool.PendingDSN, opt *Options) error {
	if dsn.From.IsNull() {
		// RFC 5321 section 6.1: a notification must never be answered with another.
		return errors.New("DSNs are never sent to the null sender")
	}
	if _, err := mail.ParseAddress(string(dsn.From)); err != nil {
		return fmt.Errorf("invalid sender address: %w", err)
	}
	if len(dsn.To) == 0 {
		return errors.New("no recipients to report")
	}
	if err := validateOptions(opt); err != nil {
		return &OptionsError{err}
	}
	return nil
}

// OptionsError says that Options are wrong, which is no fault of the owed row: it
// must wait until they are put right.
type OptionsError struct{ Err error }

func (e *OptionsError) Error() string { return e.Err.Error() }

// Unwrap gives the cause.
func (e *OptionsError) Unwrap() error { return e.Err }

func validateOptions(opt *Options) error {
	if _, err := mail.ParseDomain(opt.Hostname); err != nil {
		return fmt.Errorf("invalid node.hostname: %w", err)
	}
	if opt.From == "" {
		opt.From = (&netmail.Address{Name: "Mail Delivery System", Address: "MAILER-DAEMON@" + opt.Hostname}).String()
	} else if _, err := netmail.ParseAddress(opt.From); err != nil || strings.ContainsAny(opt.From, "\r\n") || len(opt.From) > mailgen.MaxLineBytes/2 {
		return fmt.Errorf("invalid From address %q for DSNs", opt.From)
	}
	if opt.Boundary == "" || len(opt.Boundary) > maxBoundaryBytes {
		return fmt.Errorf("boundary %q: use 1 to %d letters and digits", opt.Boundary, maxBoundaryBytes)
	}
	for _, c := range opt.Boundary {
		if !('0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z') {
			return fmt.Errorf("boundary %q: use letters and digits", opt.Boundary)
		}
	}
	return nil
}

func assemble(dsn *spool.PendingDSN, opt Options, subject, inReplyTo string, parts []mailgen.Part) Notice {
	boundary := opt.Boundary
	for containsBoundary(parts, boundary) {
		boundary += "x"
	}
	var b bytes.Buffer
	header := func(name, value string) { b.WriteString(name + ": " + value + crlf) }
	header("From", opt.From)
	header("To", mailgen.HeaderAddress(dsn.From))
	header("Subject", mime.QEncoding.Encode("utf-8", subject))
	header("Date", mailgen.HeaderDate(opt.Now))
	header("Message-ID", fmt.Sprintf("<%s.%s@%s>", dsn.Key.ID, opt.Boundary, opt.Hostname))
	if inReplyTo != "" { // so that it stands beside the message in its sender's program (RFC 3834 section 3.1.5)
		header("In-Reply-To", inReplyTo)
		header("References", inReplyTo)
	}
	header("Auto-Submitted", "auto-replied") // RFC 3834 section 5: stops auto-responders
	header("MIME-Version", "1.0")
	header("Content-Type", "multipart/report; report-type=delivery-status;"+crlf+"\tboundary="+boundary)
	n := Notice{UTF8: dsn.From.NeedsUTF8()}
	var body bytes.Buffer
	for _, p := range parts {
		body.WriteString(crlf + "--" + boundary + crlf + p.Header + crlf)
		body.Write(p.Content)
	}
	body.WriteString(crlf + "--" + boundary + "--" + crlf)
	n.EightBit = !mailgen.IsASCII(body.Bytes())
	if n.EightBit {
		// RFC 2045 section 6.2: a multipart is 8bit when a part of it is.
		header("Content-Transfer-Encoding", "8bit")
	}
	b.Write(body.Bytes())
	n.Body = b.Bytes()
	return n
}

func containsBoundary(parts []mailgen.Part, boundary string) bool {
	for _, p := range parts {
		if bytes.Contains(p.Content, []byte("--"+boundary)) {
			return true
		}
	}
	return false
}
