package imap

import (
	"cmp"
	"iter"
	netmail "net/mail"
	"strings"
	"time"
	"unicode"

	"github.com/emersion/go-imap/v2"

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

// parseParams parses a header value with parameters, such as Content-Type. It lowercases the main value and the
// parameter names. Decoding is left to the client.
func parseParams(field string) (value string, params map[string]string) {
	var name string
	var text phrase
	first, hasName := true, false
	flush := func() {
		if _, dup := params[name]; first {
			value = strings.ToLower(strings.ReplaceAll(string(text), " ", ""))
		} else if hasName && name != "" && !dup {
			params[name] = string(text)
		}
		text, first, hasName = text[:0], false, false
	}
	params = map[string]string{}
	for t := range tokenize(field, ";=") {
		switch {
		case t.kind == ';':
			flush()
		case t.kind == '=' && !hasName && !first:
			name, text, hasName = strings.ToLower(string(text)), text[:0], true
		case t.kind != '(':
			text.add(t)
		}
	}
	flush()
	return value, params
}

func envelopeOf(h mimeparse.Header) *imap.Envelope {
	e := &imap.Envelope{Date: dateOf(h), Subject: toUTF8(h.Get("subject")), MessageID: stripAngleBrackets(h.Get("message-id")),
		From: parseAddresses(h.Get("from")), Sender: parseAddresses(h.Get("sender")), ReplyTo: parseAddresses(h.Get("reply-to")),
		To: parseAddresses(h.Get("to")), Cc: parseAddresses(h.Get("cc")), Bcc: parseAddresses(h.Get("bcc"))}
	if ids := stripAngleBrackets(h.Get("in-reply-to")); ids != "" {
		e.InReplyTo = []string{ids}
	}
	return e
}

// dateOf returns the time in the Date header, or the zero time if it is missing or unparsable.
func dateOf(h mimeparse.Header) time.Time {
	field := h.Get("date")
	if date, err := netmail.ParseDate(field); err == nil {
		return date
	}
	for _, layout := range []string{"Mon, 2 Jan 2006 15:04:05", "2 Jan 2006 15:04:05", time.ANSIC} { // formats without a time zone
		if date, err := time.Parse(layout, field); err == nil {
			return date
		}
	}
	return time.Time{}
}

// stripAngleBrackets returns the text between the first < and the last >. go-imap adds the brackets again.
func stripAngleBrackets(ids string) string {
	if i, j := strings.IndexByte(ids, '<'), strings.LastIndexByte(ids, '>'); 0 <= i && i < j {
		return ids[i+1 : j]
	}
	return ids
}

// toUTF8 converts a header value with raw 8-bit bytes to UTF-8, which go-imap assumes when encoding it. An ASCII
// value, including its encoded words, is returned unchanged.
func toUTF8(s string) string {
	if strings.ContainsFunc(s, func(r rune) bool { return r > unicode.MaxASCII }) {
		return mimeparse.DecodeWords(s)
	}
	return s
}

// parseAddresses parses an address header into the ENVELOPE form of RFC 3501 section 7.4.2. An address without a
// host starts a group, and an empty address ends it.
func parseAddresses(field string) (addrs []imap.Address) {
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
		case a.inAngle && t.kind == ':' && len(a.spec) > 0 && a.spec[0] == '@': // drop a source route
			a.spec = nil
		case t.kind == ':' && !a.hasAngle && !inGroup && len(a.name) > 0:
			addrs, a, inGroup = append(addrs, imap.Address{Mailbox: string(a.name)}), addressBuilder{}, true
		case !a.inAngle && (t.kind == ',' || t.kind == ';'):
			if addrs, a = a.appendTo(addrs), (addressBuilder{}); inGroup && t.kind == ';' {
				addrs, inGroup = append(addrs, imap.Address{}), false
			}
		case a.inAngle:
			a.spec = append(a.spec, t.text...)
		case !a.hasAngle:
			a.name.add(t)
			a.spec = append(a.spec, t.text...)
		}
	}
	if addrs = a.appendTo(addrs); inGroup {
		addrs = append(addrs, imap.Address{})
	}
	return addrs
}

// addressBuilder accumulates the parts of an address during parsing.
type addressBuilder struct {
	name, spec        phrase
	comment           string
	hasAngle, inAngle bool // a < was seen; its > has not been seen yet
}

// placeholderHost replaces a missing domain, because an address without a host would start a group.
const placeholderHost = "missing.invalid"

func (a *addressBuilder) appendTo(addrs []imap.Address) []imap.Address {
	name, local, host := string(a.name), string(a.spec), ""
	if i := strings.LastIndexByte(local, '@'); i >= 0 {
		local, host = local[:i], local[i+1:]
	} else if !a.hasAngle {
		local = name
	}
	if !a.hasAngle {
		name = ""
	}
	if name == "" && local == "" {
		return addrs
	}
	return append(addrs, imap.Address{Name: toUTF8(cmp.Or(name, a.comment)), Mailbox: cmp.Or(local, "missing"), Host: cmp.Or(host, placeholderHost)})
}
