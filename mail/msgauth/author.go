package msgauth

import (
	"bytes"
	"errors"
	"slices"
	"strings"

	"golang.org/x/net/idna"

	"bsmtpd/mail"
)

// parseDomain parses a domain from untrusted input and converts non-ASCII labels to A-labels (RFC 5890).
func parseDomain(s string) (mail.Domain, error) {
	if strings.ContainsFunc(s, func(r rune) bool { return r >= 0x80 }) {
		a, err := idna.Lookup.ToASCII(s)
		if err != nil {
			return "", err
		}
		s = a
	}
	return mail.ParseDomain(s)
}

// authorDomains returns the domains in all From headers, so that they include whichever one a mail client displays.
// fields is the number of From headers. An error explains why the list may be incomplete.
func (h *Header) authorDomains() (list []mail.Domain, fields int, err error) {
	for _, f := range h.fields {
		if !f.hasName("from") {
			continue
		}
		fields++
		for _, s := range addressDomains(f.value()) {
			d, parseErr := parseDomain(s)
			switch {
			case parseErr != nil:
				err = errors.New("malformed domain in From header")
			case slices.Contains(list, d):
			case len(list) == maxAuthors:
				return list, fields, errors.New("too many From domains")
			default:
				list = append(list, d)
			}
		}
	}
	if h.truncated {
		err = errors.New("the header is too long to find all From addresses")
	}
	return list, fields, err
}

// addressDomains returns the domain after each @ that belongs to an address: inside angle brackets, after them, or
// in an address without brackets. It ignores display names, comments and quoted strings. Like mail clients, it is
// more lenient than RFC 5322.
func addressDomains(value []byte) []string {
	var out []string
	text := make([]byte, 0, 128) // text since the last bracket
	angle := false
	open := [2]bool{true, true} // false once an unterminated quote or comment, respectively, is found
	for i := 0; i < len(value); i++ {
		switch c := value[i]; {
		case c == '"' && open[0]:
			n := quotedLen(value[i:])
			if open[0] = n > 0; open[0] {
				text = append(text, 'q')
				i += n - 1
			}
		case c == '(' && open[1]:
			n := commentLen(value[i:])
			if open[1] = n > 0; open[1] {
				text = append(text, ' ')
				i += n - 1
			}
		case c == '<' && !angle: // the preceding text is a display name
			text, angle = text[:0], true
		case c == '<', c == '>':
			out = append(out, domainsAfterAt(text)...)
			text, angle = text[:0], c == '<'
		case c == ',' && !angle, c == ';' && !angle:
			out = append(out, domainsAfterAt(text)...)
			text = text[:0]
		default:
			text = append(text, c)
		}
		if len(out) > maxAddresses {
			return out
		}
	}
	return append(out, domainsAfterAt(text)...)
}

// maxAddresses is the number of addresses after which parsing stops. That many distinct domains exceed maxAuthors,
// and a genuine header does not repeat one author so often.
const maxAddresses = 1000

// domainsAfterAt returns the word after each @.
func domainsAfterAt(text []byte) []string {
	var out []string
	for {
		_, rest, ok := bytes.Cut(text, []byte("@"))
		if !ok {
			return out
		}
		text = bytes.TrimLeft(rest, whitespace)
		n := bytes.IndexAny(text, whitespace+"@:,")
		if n < 0 {
			n = len(text)
		}
		out = append(out, string(text[:n]))
	}
}

// quotedLen returns the length of the quoted string at the start of s, or 0 if it is unterminated.
func quotedLen[S []byte | string](s S) int {
	for i := 1; i < len(s); i++ {
		switch s[i] {
		case '\\':
			i++
		case '"':
			return i + 1
		}
	}
	return 0
}

// commentLen returns the length of the possibly nested comment at the start of s, or 0 if it is unterminated.
func commentLen[S []byte | string](s S) int {
	depth := 0
	for i := 0; i < len(s); i++ {
		switch s[i] {
		case '\\':
			i++
		case '(':
			depth++
		case ')':
			if depth--; depth == 0 {
				return i + 1
			}
		}
	}
	return 0
}
