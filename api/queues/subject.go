package queues

import (
	"io"
	"strings"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
)

// setSubject makes m match only messages whose subject contains text. This is limited to the quarantine, because staff
// must not be able to search the content of a customer's other mail.
func (m *Matcher) setSubject(c endpoint.Caller, text string) error {
	switch m.subject = mail.FoldSubject(text); {
	case text == "":
		return nil
	case m.State != wire.StateQuarantine:
		return mail.Fail(mail.Invalid, "only quarantined mail can be searched by subject")
	case !c.CanSeeQuarantinedContent():
		return mail.Fail(mail.Denied, "subjects are message content, which "+c.Name+" may not search")
	case m.subject == "": // it would select every message
		return mail.Fail(mail.Invalid, "the subject to search for is blank")
	}
	return nil
}

// matchesSubject reports whether a message has the matcher's subject, if it has one. This reads the message's header,
// so it should be the last condition checked. An unreadable message does not match.
func (s *Search) matchesSubject(m *Matcher, msg *spool.Message) bool {
	if m.subject == "" {
		return true
	}
	content, err := s.Node.Spool().Open(msg)
	if err != nil {
		return false
	}
	defer content.Close()
	_, subject := mimeparse.ReadIdentity(io.LimitReader(content, maxPeekBytes), true)
	return strings.Contains(strings.ToLower(subject), m.subject)
}
