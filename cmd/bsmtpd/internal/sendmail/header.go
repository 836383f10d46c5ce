package sendmail

import (
	"bytes"
	"strings"
)

// normalizeMessage turns a program's output into a valid message. It removes an mbox "From " line, and inserts a
// blank line before a body that has no header.
func normalizeMessage(data []byte) []byte {
	if bytes.HasPrefix(data, []byte("From ")) {
		_, data, _ = bytes.Cut(data, []byte("\n"))
	}
	line, _, _ := bytes.Cut(data, []byte("\n"))
	if line = bytes.TrimRight(line, "\r"); len(line) == 0 || isHeaderField(line) {
		return data
	}
	return append([]byte("\n"), data...)
}

// isHeaderField reports whether a line begins a header field (RFC 5322 section 2.2).
func isHeaderField(line []byte) bool {
	name, _, ok := bytes.Cut(line, []byte(":"))
	name = bytes.TrimRight(name, " \t")
	return ok && len(name) > 0 && !bytes.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r >= 0x7f })
}

// extractRecipients returns the message without its Bcc and Resent-Bcc fields, and the recipients named in its
// header. If Resent-* fields name any recipients, only those are used (RFC 5322 section 3.6.6).
func extractRecipients(data []byte) (stripped []byte, to []string) {
	var recipients, resent []string
	for len(data) > 0 {
		n := headerFieldLen(data)
		field := data[:n]
		if !isHeaderField(bytes.TrimRight(field, "\r\n")) {
			break
		}
		data = data[n:]
		name, value, _ := strings.Cut(string(field), ":")
		name = strings.ToLower(strings.TrimSpace(name))
		switch name {
		case "to", "cc", "bcc":
			recipients = append(recipients, parseAddressList(value)...)
		case "resent-to", "resent-cc", "resent-bcc":
			resent = append(resent, parseAddressList(value)...)
		}
		if name != "bcc" && name != "resent-bcc" {
			stripped = append(stripped, field...)
		}
	}
	if len(resent) > 0 {
		recipients = resent
	}
	return append(stripped, data...), recipients
}

// headerFieldLen returns the length of the first header field in data, including its continuation lines.
func headerFieldLen(data []byte) int {
	for n := 0; ; {
		i := bytes.IndexByte(data[n:], '\n')
		if i < 0 {
			return len(data)
		}
		if n += i + 1; n == len(data) || data[n] != ' ' && data[n] != '\t' {
			return n
		}
	}
}

// parseAddressList returns the addresses in a header value. It only splits at delimiters and does not validate,
// because an RFC 5322 parser would reject local user names without a domain.
func parseAddressList(value string) (out []string) {
	var bare, angle strings.Builder
	commentDepth, quoted, inAngle, sawAngle := 0, false, false, false
	flush := func() {
		a := strings.TrimSpace(bare.String())
		if sawAngle {
			a = strings.TrimSpace(angle.String())
		}
		if a != "" {
			out = append(out, a)
		}
		bare.Reset()
		angle.Reset()
		sawAngle = false
	}
	escaped := false
	for _, r := range value {
		switch {
		case escaped:
			escaped = false
		case r == '\\' && (quoted || commentDepth > 0):
			escaped = true
		case r == '"' && commentDepth == 0:
			quoted = !quoted
		case quoted:
		case r == '(':
			commentDepth++
			continue
		case r == ')' && commentDepth > 0:
			commentDepth--
			continue
		case commentDepth > 0:
			continue
		case r == '<':
			inAngle, sawAngle = true, true
			angle.Reset()
			continue
		case r == '>':
			inAngle = false
			continue
		case r == ':' && !inAngle: // discard the group name
			bare.Reset()
			continue
		case (r == ',' || r == ';') && !inAngle:
			flush()
			continue
		}
		switch {
		case commentDepth > 0:
		case inAngle:
			angle.WriteRune(r)
		default:
			bare.WriteRune(r)
		}
	}
	flush()
	return out
}
