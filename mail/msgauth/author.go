package msgauth

import (
	"bytes"
	"errors"
	"slices"
	"strings"

	"golang.org/x/net/idna"

	"bsmtpd/mail"
)

// parseDomain reads a stranger's domain. Letters beyond ASCII become A-labels (RFC 5890).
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

// authorDomains are the domains in all From fields: whichever a mail program shows must be among
// them. fields is how many there are; the error says why there may be more authors than these.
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

// addressDomains gives what stands behind each @ that belongs to an address: in angle
// brackets, behind them, or where there are none; but not in names, comments and quotes. It
// forgives more than RFC 5322 does, since mail programs do.
func addressDomains(value []byte) []string {
	var out []string
	var text []byte // since the last bracket
	angle := false
	open := [2]bool{true, true} // a quote or comment may still end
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
		case c == '<' && !angle: // before it is a name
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

// maxAddresses is how many are read. So many domains are too many authors, and one author
// does not stand there so often.
const maxAddresses = 1000

// domainsAfterAt gives the word behind each @.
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

// quotedLen is the length of the quoted string at the beginning of s; zero if it does not end.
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

// commentLen is the length of the comment at the beginning of s, with those in it; zero if it
// does not end.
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
