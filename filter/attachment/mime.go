package attachment

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"strings"

	"bsmtpd/mail/mimeparse"
)

var errNoParts = errors.New("no readable parts")

// isMessage reports whether a file is a message, or a web page in the form of one.
func isMessage(f *file) bool {
	if isSignedData(f.head) {
		return true
	}
	score, minScore := 0, 2
	if _, ext := cutExt(f.name()); ext == "eml" || ext == "mht" || ext == "mhtml" || f.mime == "message/rfc822" {
		minScore = 1
	} else if bytes.IndexByte(f.head, 0) >= 0 {
		return false
	}
	text := strings.TrimLeft(string(bytes.TrimPrefix(f.head, []byte("\xEF\xBB\xBF"))), " \t\r\n")
	for first := true; score < minScore; first = false {
		line, rest, complete := strings.Cut(text, "\n")
		if text = rest; !complete || strings.TrimSpace(line) == "" {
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
			score += headerWeight(strings.ToLower(name))
		}
	}
	return score >= minScore
}

// headerWeight says how much a field tells that a text is a message. Notes and letters have From, To and
// Subject, too.
func headerWeight(field string) int {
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

// maxReparseSize is how long a message may be that is read in two ways, for it is held in memory meanwhile.
const maxReparseSize = 24 << 20

// inspectMessage looks at a message that is a file, as the server looks at those that it takes. Mail that is
// encrypted for its recipient (S/MIME, PGP) is what both sides want, and no finding.
func (ins *Inspector) inspectMessage(f *file) error {
	if isSignedData(f.head) {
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
	buffered := &file{parent: f.parent, size: f.size, r: io.LimitReader(r, maxReparseSize)}
	defer ins.release(buffered)
	data, err := ins.readAll(buffered)
	if err != nil {
		return err
	}
	anomalies, err := ins.inspectMIMEParts(f, io.MultiReader(bytes.NewReader(data), r), mimeparse.Primary)
	if err != nil || !anomalies.Ambiguous() {
		return err
	}
	if len(data) == maxReparseSize {
		return fileLimitError("its MIME structure is ambiguous, and it is too long to check both interpretations")
	}
	_, err = ins.inspectMIMEParts(f, bytes.NewReader(data), mimeparse.Alternate)
	return err
}

// inspectMIMEParts looks at the files in a message.
func (ins *Inspector) inspectMIMEParts(f *file, r io.Reader, mode mimeparse.Mode) (mimeparse.Anomalies, error) {
	m, hasContent := mimeparse.Open(r, mode), false
	for p := m.Next(); p != nil; p = m.Next() {
		if p.Kind == mimeparse.Multipart || p.Kind == mimeparse.NestedMessage {
			continue
		}
		hasContent = hasContent || len(p.Peek(1)) > 0
		a := Attachment{Names: p.Names(), Type: p.Type}
		if len(a.Names) == 0 && (p.IsText() || p.Kind != mimeparse.Leaf) {
			continue
		}
		if err := ins.inspectNestedAttachment(f, a, -1, p); err != nil {
			return 0, err
		}
	}
	if m.Err() == nil && m.Anomalies().Unreadable() && hasContent { // else it is the header alone, which reports of failed mail have
		const reason = "its MIME parts cannot be parsed"
		if m.Anomalies().Uninspected() {
			return m.Anomalies(), fileLimitError(reason)
		}
		return m.Anomalies(), unreadableError(reason)
	}
	return m.Anomalies(), m.Err()
}
