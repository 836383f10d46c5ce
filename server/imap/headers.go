package imap

import (
	"cmp"
	"iter"
	netmail "net/mail"
	"slices"
	"strings"
	"time"
	"unicode"

	"bsmtpd/mail/mimeparse"
)

// token is a lexical token of a structured header field.
type token struct {
	kind       byte // the special character, '"' for a quoted string, '(' for a comment, or 0 for a word
	text       string
	afterSpace bool // preceded by white space
}

// tokenize splits a header value into tokens, using the given special characters. It never fails: an unterminated
// string or comment extends to the end of the value.
func tokenize(s, specials string) iter.Seq[token] {
	return func(yield func(token) bool) {
		for stops := specials + " \t\"("; ; {
			rest := strings.TrimLeft(s, " \t")
			if rest == "" {
				return
			}
			t, n := token{kind: rest[0], text: rest[:1], afterSpace: len(rest) < len(s)}, 1
			switch {
			case t.kind == '"':
				t.text, n = unquote(rest)
			case t.kind == '(':
				t.text, n = parseComment(rest)
			case strings.IndexByte(specials, t.kind) < 0:
				if n = strings.IndexAny(rest, stops); n < 0 {
					n = len(rest)
				}
				t.kind, t.text = 0, rest[:n]
			}
			if !yield(t) || n < 0 {
				return
			}
			s = rest[n:]
		}
	}
}

// parseComment returns the text of the parenthesized comment at the start of s. n is the number of bytes consumed,
// or -1 if the comment is unterminated.
func parseComment(s string) (text string, n int) {
	for i, depth := 0, 0; i < len(s); i++ {
		switch s[i] {
		case '\\':
			i++
		case '(':
			depth++
		case ')':
			if depth--; depth == 0 {
				return s[1:i], i + 1
			}
		}
	}
	return s[1:], -1
}

// phrase concatenates tokens, with a space wherever the header had white space.
type phrase []byte

func (p *phrase) add(t token) {
	if t.afterSpace && len(*p) > 0 {
		*p = append(*p, ' ')
	}
	*p = append(*p, t.text...)
}

// dateOf returns the time in the Date header, or the zero time if it is missing or unparsable.
func dateOf(h mimeparse.Header) time.Time {
	field := h.Get("date")
	usual, _, _ := strings.Cut(field, " (")
	if date, err := time.Parse("Mon, 2 Jan 2006 15:04:05 -0700", usual); err == nil { // ParseDate would try many other layouts first
		return date
	}
	if date, err := netmail.ParseDate(withNumericZone(field)); err == nil {
		return date
	}
	for _, layout := range []string{"Mon, 2 Jan 2006 15:04:05", "2 Jan 2006 15:04:05", time.ANSIC} { // formats without a time zone
		if date, err := time.Parse(layout, field); err == nil {
			return date
		}
	}
	return time.Time{}
}

// withNumericZone replaces the name of a date's time zone with its offset, and drops what follows. An unknown name means
// UTC (RFC 5322 section 4.3). Package time would know only the names of the server's own zone.
func withNumericZone(date string) string {
	words := strings.Fields(date)
	i := 1 + slices.IndexFunc(words, func(w string) bool { return strings.Contains(w, ":") })
	if i == 0 || i == len(words) || !unicode.IsLetter(rune(words[i][0])) {
		return date
	}
	offsets := map[string]string{"EDT": "-0400", "EST": "-0500", "CDT": "-0500", "CST": "-0600", "MDT": "-0600", "MST": "-0700", "PDT": "-0700", "PST": "-0800"}
	return strings.Join(append(words[:i], cmp.Or(offsets[strings.ToUpper(words[i])], "+0000")), " ")
}

// address is an address in an ENVELOPE. Empty fields are NIL.
type address struct{ name, route, mailbox, host string }

// addressesOf returns the addresses in all header fields with the given name.
func addressesOf(h mimeparse.Header, name string) (addrs []address) {
	for _, field := range h.All(name) {
		addrs = append(addrs, parseAddresses(field)...)
	}
	return addrs
}

// parseAddresses parses an address header into the ENVELOPE form of RFC 3501 section 7.4.2. An address without a
// host starts a group, and an empty address ends it.
func parseAddresses(field string) (addrs []address) {
	var a addressBuilder
	inGroup := false
	for t := range tokenize(field, "<>:;,") {
		switch {
		case t.kind == '(':
			a.comment = t.text
		case t.kind == '<':
			a.spec, a.hasAngle, a.inAngle = nil, true, true
		case t.kind == '>':
			a.inAngle = false
		case a.inAngle && t.kind == ':' && len(a.spec) > 0 && a.spec[0] == '@':
			a.route, a.spec = string(a.spec), nil
		case t.kind == ':' && !a.hasAngle && !inGroup && len(a.name) > 0:
			addrs, a, inGroup = append(addrs, address{mailbox: string(a.name)}), addressBuilder{}, true
		case !a.inAngle && (t.kind == ',' || t.kind == ';'):
			if addrs, a = a.appendTo(addrs), (addressBuilder{}); inGroup && t.kind == ';' {
				addrs, inGroup = append(addrs, address{}), false
			}
		case a.inAngle:
			a.spec = append(a.spec, t.text...)
		case !a.hasAngle:
			a.name.add(t)
			a.spec = append(a.spec, t.text...)
		}
	}
	if addrs = a.appendTo(addrs); inGroup {
		addrs = append(addrs, address{})
	}
	return addrs
}

// addressBuilder accumulates the parts of an address during parsing.
type addressBuilder struct {
	name, spec        phrase
	comment, route    string
	hasAngle, inAngle bool // a < was seen; its > has not been seen yet
}

// placeholderHost replaces a missing domain, because an address without a host would start a group.
const placeholderHost = "missing.invalid"

func (a *addressBuilder) appendTo(addrs []address) []address {
	name, local, host := string(a.name), string(a.spec), ""
	if i := strings.LastIndexByte(local, '@'); i >= 0 {
		local, host = local[:i], local[i+1:]
	} else if !a.hasAngle {
		local = name
	}
	if !a.hasAngle {
		name = a.comment // the legacy form "address (name)"
	}
	if name == "" && local == "" && host == "" || !a.hasAngle && len(a.spec) == 0 {
		return addrs
	}
	return append(addrs, address{name: name, route: a.route, mailbox: cmp.Or(local, "missing"), host: cmp.Or(host, placeholderHost)})
}
