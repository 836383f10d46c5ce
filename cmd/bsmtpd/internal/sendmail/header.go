package sendmail

import (
	"bytes"
	"strings"
)

// asMessage makes a message of what programs write: without the line "From " of mailboxes, and with
// an empty line before a text that has no header.
func asMessage(text []byte) []byte {
	if bytes.HasPrefix(text, []byte("From ")) {
		_, text, _ = bytes.Cut(text, []byte("\n"))
	}
	line, _, _ := bytes.Cut(text, []byte("\n"))
	if line = bytes.TrimRight(line, "\r"); len(line) == 0 || isField(line) {
		return text
	}
	return append([]byte("\n"), text...)
}

// isField reports whether a line begins a header field (RFC 5322 section 2.2).
func isField(line []byte) bool {
	name, _, ok := bytes.Cut(line, []byte(":"))
	name = bytes.TrimRight(name, " \t")
	return ok && len(name) > 0 && !bytes.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r >= 0x7f })
}

// withoutBcc gives the recipients that a header names, and the message without those that nobody is
// to see. Where it is sent once more, the fields for that count alone (RFC 5322 section 3.6.6).
func withoutBcc(text []byte) (rest []byte, to []string) {
	var first, again []string
	for len(text) > 0 {
		n := fieldBytes(text)
		field := text[:n]
		if !isField(bytes.TrimRight(field, "\r\n")) {
			break
		}
		text = text[n:]
		name, value, _ := strings.Cut(string(field), ":")
		name = strings.ToLower(strings.TrimSpace(name))
		switch name {
		case "to", "cc", "bcc":
			first = append(first, addresses(value)...)
		case "resent-to", "resent-cc", "resent-bcc":
			again = append(again, addresses(value)...)
		}
		if name != "bcc" && name != "resent-bcc" {
			rest = append(rest, field...)
		}
	}
	if len(again) > 0 {
		first = again
	}
	return append(rest, text...), first
}

// fieldBytes is the length of the field at the beginning, with the lines that continue it.
func fieldBytes(text []byte) int {
	for n := 0; ; {
		i := bytes.IndexByte(text[n:], '\n')
		if i < 0 {
			return len(text)
		}
		if n += i + 1; n == len(text) || text[n] != ' ' && text[n] != '\t' {
			return n
		}
	}
}

// addresses are those of a field. Names without a domain are users of this machine, which parsers of
// RFC 5322 refuse; so this looks only for what ends an address.
func addresses(value string) (out []string) {
	var word, angle strings.Builder
	comment, quoted, inside, had := 0, false, false, false
	end := func() {
		a := strings.TrimSpace(word.String())
		if had {
			a = strings.TrimSpace(angle.String())
		}
		if a != "" {
			out = append(out, a)
		}
		word.Reset()
		angle.Reset()
		had = false
	}
	escaped := false
	for _, r := range value {
		switch {
		case escaped:
			escaped = false
		case r == '\\' && (quoted || comment > 0):
			escaped = true
		case r == '"' && comment == 0:
			quoted = !quoted
		case quoted:
		case r == '(':
			comment++
			continue
		case r == ')' && comment > 0:
			comment--
			continue
		case comment > 0:
			continue
		case r == '<':
			inside, had = true, true
			angle.Reset()
			continue
		case r == '>':
			inside = false
			continue
		case r == ':' && !inside: // the name of a group
			word.Reset()
			continue
		case (r == ',' || r == ';') && !inside:
			end()
			continue
		}
		switch {
		case comment > 0:
		case inside:
			angle.WriteRune(r)
		default:
			word.WriteRune(r)
		}
	}
	end()
	return out
}
