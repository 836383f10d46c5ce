package attachment

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"

	"bsmtpd/mail/mimeparse"
)

var errNoParts = errors.New("no readable parts")

// isMessage reports whether f is a mail message or an MHTML web archive.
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
		case first && strings.HasPrefix(line, "From ") && isField: // mbox separator line with a time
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

// headerWeight returns how strongly a lower-case header field name suggests that a text is a mail message. From, To
// and Subject are weak evidence, because memos use them too.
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

// isDeclaredMessage reports whether f has a media type for which mail clients show its MIME parts.
func (f *file) isDeclaredMessage() bool {
	return slices.Contains([]string{"message/rfc822", "message/global", "message/news", "message/partial"}, f.mime)
}

// isFileAndMessage reports whether f can be opened as a message, and has other content when it is opened as f.typ.
func (f *file) isFileAndMessage() bool {
	switch {
	case f.typ == nil || f.typ.inspect == nil:
		return false
	case f.typ.name != typeMessage:
		return f.isDeclaredMessage() || isMessage(f)
	}
	return f.isDeclaredMessage() && (isSignedData(f.head) || f.head[0] <= ' ') // see inspectMessage
}

// inspectFileAndMessage inspects both interpretations of a file for which isFileAndMessage is true.
func (ins *Inspector) inspectFileAndMessage(f *file) error {
	data, err := ins.readAll(f)
	if err != nil {
		return err
	}
	asMessage := func(ins *Inspector, f *file) error {
		f.typ = &fileType{name: typeMessage} // its attachments are not inside a document
		if f.isDeclaredMessage() {
			return ins.inspectMIME(f, f.r)
		}
		return ins.inspectMessage(f)
	}
	if err := ins.inspectAs(f, data, asMessage); err != nil {
		return err
	}
	return ins.inspectAs(f, data, f.typ.inspect)
}

// maxReparseSize limits the size of an ambiguous message that is parsed a second time, which requires keeping it in
// memory.
const maxReparseSize = 24 << 20

// inspectMessage inspects an attached message in the same way as the server inspects received mail. End-to-end
// encryption (S/MIME or PGP) is not a finding, because both sender and recipient intend it.
func (ins *Inspector) inspectMessage(f *file) error {
	if isSignedData(f.head) {
		r, err := SignedContent(f.r)
		if err != nil || r == nil {
			return err
		}
		f.r = r
	}
	r := bufio.NewReader(f.r)
	for { // mail clients skip blank lines before the header
		c, err := r.Peek(1)
		if err != nil || !strings.Contains(" \t\r\n", string(c)) {
			break
		}
		_, _ = r.Discard(1)
	}
	return ins.inspectMIME(f, r)
}

// inspectMIME inspects the attachments of message f, which it reads from r. It uses both modes if f is ambiguous.
func (ins *Inspector) inspectMIME(f *file, r io.Reader) error {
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

// inspectMIMEParts inspects the attachments in a MIME message, and returns the anomalies found while parsing it.
func (ins *Inspector) inspectMIMEParts(f *file, r io.Reader, mode mimeparse.Mode) (mimeparse.Anomalies, error) {
	m, hasContent := mimeparse.Open(r, mode), false
	for p := m.Next(); p != nil; p = m.Next() {
		a := Attachment{Names: p.Names(), Type: p.Type}
		if p.Kind == mimeparse.NestedMessage {
			if err := ins.inspectNestedMessage(f, a, p); err != nil {
				return 0, err
			}
		}
		if p.Kind == mimeparse.Multipart || p.Kind == mimeparse.NestedMessage {
			continue
		}
		hasContent = hasContent || len(p.Peek(1)) > 0
		if len(a.Names) == 0 && (p.IsText() || p.Kind != mimeparse.Leaf) {
			continue
		}
		if err := ins.inspectNestedAttachment(f, a, -1, p); err != nil {
			return 0, err
		}
	}
	if m.Err() == nil && m.Anomalies().Unreadable() && hasContent { // bounces often contain only a header
		const reason = "its MIME parts cannot be parsed"
		if m.Anomalies().Uninspected() {
			return m.Anomalies(), fileLimitError(reason)
		}
		if !ins.returned { // a returned message may end before its first boundary
			return m.Anomalies(), unreadableError(reason)
		}
	}
	return m.Anomalies(), m.Err()
}

// inspectNestedMessage inspects a message attached to message f as a file, because it can be saved as one. It leaves
// the parts of an ordinary message to the caller. The error is nil or a limitError.
func (ins *Inspector) inspectNestedMessage(f *file, a Attachment, p *mimeparse.Part) error {
	child := &file{names: a.Names, mime: a.Type, parent: f, head: p.PeekSource(headSize)}
	if child.typ = detectType(child); child.isFileAndMessage() {
		return ins.inspectNestedAttachment(f, a, -1, p.Source())
	}
	ins.classify(child)
	return nil
}
