package queues

import (
	"io"
	"strings"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/listing"
)

// setSubject makes m match only messages whose subject contains text. This is limited to the quarantine, because staff
// must not be able to search the content of a customer's other mail.
func (m *Matcher) setSubject(c endpoint.Caller, text string) error {
	switch m.subject = mail.FoldSubject(text); {
	case text == "":
		return nil
	case m.State != wire.StateQuarantine:
		return mail.Fail(mail.Invalid, "only quarantined mail can be searched by subject")
	case !c.CanReadContent(c.Account, endpoint.InQuarantine):
		return mail.Fail(mail.Denied, "subjects are message content, which "+c.Name+" may not search")
	case m.subject == "": // it would select every message
		return mail.Fail(mail.Invalid, "the subject to search for is blank")
	}
	return nil
}

// matchesSubject reports whether a message has the matcher's subject, if it has one. This reads the message's header,
// so it should be the last condition checked. A damaged message does not match. A failure of the object store is an
// error.
func (s *Search) matchesSubject(m *Matcher, msg *spool.Message, errp *error) bool {
	if m.subject == "" {
		return true
	}
	content, err := listing.OpenHeader(s.Node.Spool(), msg, "Subject")
	subject := ""
	if err == nil {
		defer content.Close()
		r := &errorRecorder{r: io.LimitReader(content, maxPeekBytes)}
		_, subject = mimeparse.ReadIdentity(r, true)
		err = r.err
	}
	if body.IsRemoteError(err) {
		*errp = err
		return false
	}
	return strings.Contains(strings.ToLower(subject), m.subject)
}

// errorRecorder keeps the most recent read error, for parsers that do not return it.
type errorRecorder struct {
	r   io.Reader
	err error
}

func (r *errorRecorder) Read(p []byte) (int, error) {
	n, err := r.r.Read(p)
	if err != nil {
		r.err = err
	}
	return n, err
}
