package bounce

import (
	"bytes"
	"cmp"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	foldWidth     = 76                          // line width for folded free-text fields
	maxWordBytes  = 900                         // longer words are split, so that a line with its field name stays below 998
	maxFieldBytes = 2 * spool.MaxReplyTextBytes // longer values are truncated
)

// actionsBySeverity lists the DSN actions, most severe first.
var actionsBySeverity = []spool.NotifyAction{spool.NotifyFailed, spool.NotifyDelayed, spool.NotifyRelayed, spool.NotifyDelivered}

// actionOf returns the recipient's action. An action unknown to this build counts as a failure.
func actionOf(r spool.DSNRecipient) spool.NotifyAction {
	if slices.Contains(actionsBySeverity, r.Action) {
		return r.Action
	}
	return spool.NotifyFailed
}

// actionNames holds the values of the Action field (RFC 3464 section 2.3.3).
var actionNames = map[spool.NotifyAction]string{spool.NotifyFailed: "failed", spool.NotifyDelayed: "delayed",
	spool.NotifyRelayed: "relayed", spool.NotifyDelivered: "delivered"}

// worstAction returns the most severe action among the recipients, which determines the DSN's subject.
func worstAction(dsn *spool.PendingDSN) spool.NotifyAction {
	for _, a := range actionsBySeverity {
		for _, r := range dsn.To {
			if actionOf(r) == a {
				return a
			}
		}
	}
	return spool.NotifyFailed
}

// statusPart builds the machine-readable part of a DSN (RFC 3464 section 2). For internationalized recipient
// addresses it uses message/global-delivery-status, which allows UTF-8 (RFC 6533 section 4).
func statusPart(dsn *spool.PendingDSN, hostname string) mailgen.Part {
	s := statusWriter{global: slices.ContainsFunc(dsn.To, func(r spool.DSNRecipient) bool { return r.Address.NeedsUTF8() })}
	s.field("Reporting-MTA", "dns; "+hostname)
	if dsn.EnvID != "" {
		s.field("Original-Envelope-Id", mail.HexEscape(dsn.EnvID, ""))
	}
	if dsn.Arrived != 0 {
		s.field("Arrival-Date", mailgen.HeaderDate(dsn.Arrived))
	}
	s.field("X-Bsmtpd-Queue-ID", dsn.Key.ID.String())
	for _, r := range dsn.To {
		s.b.WriteString(crlf)
		s.recipient(r)
	}
	if s.global {
		return mailgen.NewPart("message/global-delivery-status", s.b.Bytes())
	}
	return mailgen.NewPart("message/delivery-status", s.b.Bytes())
}

// statusWriter collects the fields of a delivery-status part.
type statusWriter struct {
	b      bytes.Buffer
	global bool // UTF-8 is allowed
}

// field writes a field without folding if possible, because a folded address or identifier would no longer match
// the original.
func (s *statusWriter) field(name, value string) { s.write(name, value, maxWordBytes) }

// write writes a field, folded at width. It sanitizes and truncates the value itself, so that no caller can omit
// that.
func (s *statusWriter) write(name, value string, width int) {
	value = mail.Truncate(mailgen.Printable(value, s.global), maxFieldBytes)
	if value == "" {
		return
	}
	lines := []string{value}
	if len(value) > width {
		lines = mailgen.Wrap(value, width, maxWordBytes)
	}
	s.b.WriteString(name + ": " + strings.Join(lines, crlf+"\t") + crlf)
}

func (s *statusWriter) recipient(r spool.DSNRecipient) {
	if kind, addr, ok := mail.SplitORCPT(r.Original); ok && kind != "" && addr != "" {
		switch {
		case s.global:
		case kind == mail.AddrTypeUTF8:
			addr = mail.UTF8Xtext(addr, false) // RFC 6533 section 3
		default:
			addr = mail.HexEscape(addr, "")
		}
		s.field("Original-Recipient", notAtomRE.ReplaceAllString(kind, "")+";"+addr)
	}
	s.field("Final-Recipient", r.Address.Typed())
	s.field("Action", actionNames[actionOf(r)])
	s.field("Status", statusOf(r).String())
	if r.Remote != "" {
		s.field("Remote-MTA", "dns; "+r.Remote)
	}
	switch {
	case r.Reply.Code != 0:
		s.write("Diagnostic-Code", "smtp; "+r.Reply.String(), foldWidth)
	case r.Reply.Text != "":
		// The text is a local error, such as a failed lookup or connection, and not an SMTP reply.
		s.write("Diagnostic-Code", "x-bsmtpd; "+r.Reply.Text, foldWidth)
	}
	if r.LastAttempt != 0 {
		s.field("Last-Attempt-Date", mailgen.HeaderDate(r.LastAttempt))
	}
	if r.RetryUntil != 0 && actionOf(r) == spool.NotifyDelayed {
		s.field("Will-Retry-Until", mailgen.HeaderDate(r.RetryUntil))
	}
}

// statusOf returns the value of the Status field (RFC 3464 section 2.3.4). It is the reply's status code if that is
// consistent with the action, and otherwise a code for the cause.
func statusOf(r spool.DSNRecipient) mail.Status {
	status := r.Reply.Status
	switch actionOf(r) {
	case spool.NotifyDelivered:
		return mail.Status{2, 0, 0}
	case spool.NotifyRelayed:
		return mail.Status{2, 1, 9} // relayed to non-compliant mailer (RFC 3886)
	case spool.NotifyDelayed:
		if status[0] == 4 {
			return status
		}
		return mail.Status{4, 4, 7}
	}
	isLastDeferral := status[0] == 4 && r.Cause == spool.FailExpired
	if status[0] == 5 || isLastDeferral {
		return status
	}
	return cmp.Or(failures[r.Cause].status, mail.Status{5, 0, 0})
}

// failures holds the suffix of the catalog keys for each cause of a failure, and its status code.
var failures = map[spool.FailCause]struct {
	name   string
	status mail.Status
}{
	spool.FailRemote:   {name: "remote"},
	spool.FailQuota:    {"quota", mail.Status{5, 2, 2}},
	spool.FailExpired:  {"expired", mail.Status{4, 4, 7}},
	spool.FailOperator: {"operator", mail.Status{5, 3, 0}},
	spool.FailAccount:  {"account", mail.Status{5, 2, 1}},
}

// notAtomRE matches the characters that are not allowed in an address type.
var notAtomRE = regexp.MustCompile(`[^A-Za-z0-9-]`)
