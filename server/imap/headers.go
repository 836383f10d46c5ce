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

// token is a piece of a structured field.
type token struct {
	kind       byte // a special, '"' for a quoted string, '(' for a comment, 0 for a word
	text       string
	afterSpace bool // white space stands before it
}

// tokenize cuts a field at specials. It never gives up: what is not closed ends with the field.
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

// parseComment is to a comment what unquote is to a string.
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

// phrase gathers tokens as they were written.
type phrase []byte

func (p *phrase) add(t token) {
	if t.afterSpace && len(*p) > 0 {
		*p = append(*p, ' ')
	}
	*p = append(*p, t.text...)
}

// parseParams reads a field such as Content-Type. Its value and the names are in lower case; nothing is
// decoded, for that is the client's to do.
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

// dateOf is zero where there is none that can be read.
func dateOf(h mimeparse.Header) time.Time {
	field := h.Get("date")
	if date, err := netmail.ParseDate(field); err == nil {
		return date
	}
	for _, layout := range []string{"Mon, 2 Jan 2006 15:04:05", "2 Jan 2006 15:04:05", time.ANSIC} { // without a zone
		if date, err := time.Parse(layout, field); err == nil {
			return date
		}
	}
	return time.Time{}
}

// stripAngleBrackets is what stands between the first < and the last >: the library puts them back.
func stripAngleBrackets(ids string) string {
	if i, j := strings.IndexByte(ids, '<'), strings.LastIndexByte(ids, '>'); 0 <= i && i < j {
		return ids[i+1 : j]
	}
	return ids
}

// toUTF8 leaves encoded words as they are. Raw bytes become UTF-8, as which the library encodes them.
func toUTF8(s string) string {
	if strings.ContainsFunc(s, func(r rune) bool { return r > unicode.MaxASCII }) {
		return mimeparse.DecodeWords(s)
	}
	return s
}

// parseAddresses reads a field as RFC 3501 section 7.4.2 wants it told: an address without a host begins a
// group, and an empty one ends it.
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
		case a.inAngle && t.kind == ':' && len(a.spec) > 0 && a.spec[0] == '@': // a route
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

// addressBuilder is one that is being read.
type addressBuilder struct {
	name, spec        phrase
	comment           string
	hasAngle, inAngle bool // it has a <, and not yet its >
}

// placeholderHost is the host of an address that has none, which would else begin a group.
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
