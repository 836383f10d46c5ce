package attachment

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"strings"

	"bsmtpd/mail/mimeparse"
)

var errNothing = errors.New("no readable parts")

// isMessage reports whether a file is a message, or a web page in the form of one.
func isMessage(f *file) bool {
	if isSigned(f.head) {
		return true
	}
	score, need := 0, 2
	if _, ext := cutExt(f.name()); ext == "eml" || ext == "mht" || ext == "mhtml" || f.mime == "message/rfc822" {
		need = 1
	} else if bytes.IndexByte(f.head, 0) >= 0 {
		return false
	}
	text := strings.TrimLeft(string(bytes.TrimPrefix(f.head, []byte("\xEF\xBB\xBF"))), " \t\r\n")
	for first := true; score < need; first = false {
		line, rest, whole := strings.Cut(text, "\n")
		if text = rest; !whole || strings.TrimSpace(line) == "" {
			break
		}
		name, value, isField := strings.Cut(line, ":")
		switch {
		case first && strings.HasPrefix(line, "From ") && isField: // of a mailbox file, with the time
		case !first && (line[0] == ' ' || line[0] == '\t'):
		case !isField || strings.ContainsAny(name, " \t\"'<>(){}[],;/\\"):
			return false
		case strings.HasPrefix(strings.ToLower(strings.TrimSpace(value)), "multipart/"):
			return true
		default:
			score += weightOf(strings.ToLower(name))
		}
	}
	return score >= need
}

// weightOf says how much a field tells that a text is a message. Notes and letters have From, To and
// Subject, too.
func weightOf(field string) int {
	switch field {
	case "received", "return-path", "message-id", "mime-version", "delivered-to", "dkim-signature", "authentication-results", "x-mozilla-status",
		"content-transfer-encoding", "arc-seal", "received-spf", "x-received", "x-original-to", "envelope-to":
		return 2
	case "from", "to", "cc", "date", "subject", "sender", "reply-to", "content-type", "content-disposition", "content-location", "in-reply-to",
		"references", "list-id", "list-unsubscribe":
		return 1
	}
	if strings.HasPrefix(field, "x-") {
		return 1
	}
	return 0
}

// maxTwice is how long a message may be that is read in two ways, for it is held in memory meanwhile.
const maxTwice = 24 << 20

// message looks at a message that is a file, as the server looks at those that it takes. Mail that is
// encrypted for its recipient (S/MIME, PGP) is what both sides want, and no finding.
func (l *Look) message(f *file) error {
	if isSigned(f.head) {
		r, err := signedContent(f.r)
		if err != nil || r == nil {
			return err
		}
		f.r = r
	}
	r := bufio.NewReader(f.r)
	for { // programs skip empty lines before a header
		c, err := r.Peek(1)
		if err != nil || !strings.Contains(" \t\r\n", string(c)) {
			break
		}
		_, _ = r.Discard(1)
	}
	held := &file{in: f.in, size: f.size, r: io.LimitReader(r, maxTwice)}
	defer l.leave(held)
	begin, err := l.all(held)
	if err != nil {
		return err
	}
	odd, err := l.attachments(f, io.MultiReader(bytes.NewReader(begin), r), mimeparse.Primary)
	if err != nil || !odd.Ambiguous() {
		return err
	}
	if len(begin) == maxTwice {
		return exceeded("its MIME structure is ambiguous, and it is too long to check both interpretations")
	}
	_, err = l.attachments(f, bytes.NewReader(begin), mimeparse.Alternate)
	return err
}

// attachments looks at the files in a message.
func (l *Look) attachments(f *file, r io.Reader, how mimeparse.Mode) (mimeparse.Anomalies, error) {
	m, content := mimeparse.Open(r, how), false
	for p := m.Next(); p != nil; p = m.Next() {
		if p.Kind == mimeparse.Multipart || p.Kind == mimeparse.NestedMessage {
			continue
		}
		content = content || len(p.Peek(1)) > 0
		a := Attachment{Names: p.Names(), Type: p.Type}
		if len(a.Names) == 0 && (p.IsText() || p.Kind != mimeparse.Leaf) {
			continue
		}
		if err := l.attached(f, a, -1, p); err != nil {
			return 0, err
		}
	}
	if m.Err() == nil && m.Anomalies().Unreadable() && content { // else it is the header alone, which reports of failed mail have
		const why = "its MIME parts cannot be parsed"
		if m.Anomalies().Uninspected() {
			return m.Anomalies(), exceeded(why)
		}
		return m.Anomalies(), closed(why)
	}
	return m.Anomalies(), m.Err()
}
