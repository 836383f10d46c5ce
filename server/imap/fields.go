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
	kind   byte // a special, '"' for a quoted string, '(' for a comment, 0 for a word
	text   string
	spaced bool // white space stands before it
}

// tokens cuts a field at specials. It never gives up: what is not closed ends with the field.
func tokens(s, specials string) iter.Seq[token] {
	return func(yield func(token) bool) {
		for stops := specials + " \t\"("; ; {
			rest := strings.TrimLeft(s, " \t")
			if rest == "" {
				return
			}
			t, n := token{kind: rest[0], text: rest[:1], spaced: len(rest) < len(s)}, 1
			switch {
			case t.kind == '"':
				t.text, n = unquote(rest)
			case t.kind == '(':
				t.text, n = comment(rest)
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

// comment is to a comment what unquote is to a string.
func comment(s string) (text string, n int) {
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
	if t.spaced && len(*p) > 0 {
		*p = append(*p, ' ')
	}
	*p = append(*p, t.text...)
}

// parameters reads a field such as Content-Type. Its value and the names are in lower case; nothing is
// decoded, for that is the client's to do.
func parameters(field string) (value string, params map[string]string) {
	var name string
	var words phrase
	first, named := true, false
	end := func() {
		if _, twice := params[name]; first {
			value = strings.ToLower(strings.ReplaceAll(string(words), " ", ""))
		} else if named && name != "" && !twice {
			params[name] = string(words)
		}
		words, first, named = words[:0], false, false
	}
	params = map[string]string{}
	for t := range tokens(field, ";=") {
		switch {
		case t.kind == ';':
			end()
		case t.kind == '=' && !named && !first:
			name, words, named = strings.ToLower(string(words)), words[:0], true
		case t.kind != '(':
			words.add(t)
		}
	}
	end()
	return value, params
}

func envelopeOf(h mimeparse.Header) *imap.Envelope {
	e := &imap.Envelope{Date: dateOf(h), Subject: readable(h.Get("subject")), MessageID: bare(h.Get("message-id")),
		From: addresses(h.Get("from")), Sender: addresses(h.Get("sender")), ReplyTo: addresses(h.Get("reply-to")),
		To: addresses(h.Get("to")), Cc: addresses(h.Get("cc")), Bcc: addresses(h.Get("bcc"))}
	if ids := bare(h.Get("in-reply-to")); ids != "" {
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

// bare is what stands between the first < and the last >: the library puts them back.
func bare(ids string) string {
	if i, j := strings.IndexByte(ids, '<'), strings.LastIndexByte(ids, '>'); 0 <= i && i < j {
		return ids[i+1 : j]
	}
	return ids
}

// readable leaves encoded words as they are. Raw bytes become UTF-8, as which the library encodes them.
func readable(s string) string {
	if strings.ContainsFunc(s, func(r rune) bool { return r > unicode.MaxASCII }) {
		return mimeparse.DecodeWords(s)
	}
	return s
}

// addresses reads a field as RFC 3501 section 7.4.2 wants it told: an address without a host begins a
// group, and an empty one ends it.
func addresses(field string) (all []imap.Address) {
	var a address
	group := false
	for t := range tokens(field, "<>:;,") {
		switch {
		case t.kind == '(':
			a.comment = t.text
		case t.kind == '<':
			a.spec, a.angle, a.open = nil, true, true
		case t.kind == '>':
			a.open = false
		case a.open && t.kind == ':' && len(a.spec) > 0 && a.spec[0] == '@': // a route
			a.spec = nil
		case t.kind == ':' && !a.angle && !group && len(a.name) > 0:
			all, a, group = append(all, imap.Address{Mailbox: string(a.name)}), address{}, true
		case !a.open && (t.kind == ',' || t.kind == ';'):
			if all, a = a.appendTo(all), (address{}); group && t.kind == ';' {
				all, group = append(all, imap.Address{}), false
			}
		case a.open:
			a.spec = append(a.spec, t.text...)
		case !a.angle:
			a.name.add(t)
			a.spec = append(a.spec, t.text...)
		}
	}
	if all = a.appendTo(all); group {
		all = append(all, imap.Address{})
	}
	return all
}

// address is one that is being read.
type address struct {
	name, spec  phrase
	comment     string
	angle, open bool // it has a <, and not yet its >
}

// noHost is the host of an address that has none, which would else begin a group.
const noHost = "missing.invalid"

func (a *address) appendTo(all []imap.Address) []imap.Address {
	name, local, host := string(a.name), string(a.spec), ""
	if i := strings.LastIndexByte(local, '@'); i >= 0 {
		local, host = local[:i], local[i+1:]
	} else if !a.angle {
		local = name
	}
	if !a.angle {
		name = ""
	}
	if name == "" && local == "" {
		return all
	}
	return append(all, imap.Address{Name: readable(cmp.Or(name, a.comment)), Mailbox: cmp.Or(local, "missing"), Host: cmp.Or(host, noHost)})
}
