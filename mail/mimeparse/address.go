package mimeparse

import (
	"bytes"
	"strings"
	"unicode"
)

// maxAddresses is the maximum number of addresses parsed for one header name.
const maxAddresses = 1000

// Address is a header address as a mail client would display it, whether or not it is valid. Either field may be
// malformed or empty, and Name may itself contain an address.
type Address struct {
	Name string // the decoded display name, or else a comment or the group name
	Addr string // local@domain, without angle brackets and white space
}

// Domain returns the part after the last @, in lower case.
func (a Address) Domain() string {
	i := strings.LastIndexByte(a.Addr, '@')
	if i < 0 {
		return ""
	}
	return strings.ToLower(strings.Trim(a.Addr[i+1:], ". <>;,"))
}

// appendAddresses parses a list such as `"Anna B." <anna@example.net>, Team: bob@example.net;` and appends the
// addresses to list. A malformed element yields an Address with whatever could be extracted.
func appendAddresses(list []Address, s string) []Address {
	var r addressReader
	tailLen := len(s) - strings.LastIndexByte(s, '>') // length of s from its last > to the end
	for len(s) > 0 && len(list) < maxAddresses {
		n := 1
		switch s[0] {
		case '"':
			text, rest, _ := cutQuoted(s)
			r.phrase = append(r.phrase, text...)
			r.quoted = true
			n = len(s) - len(rest)
		case '(':
			n = commentEnd(s)
			r.comment = strings.Trim(s[:n], "()")
		case '<':
			if r.angle { // a second address without a comma
				list = r.flush(list)
			}
			if len(s) >= tailLen {
				n = strings.IndexByte(s, '>') + 1
			} else if n = strings.IndexByte(s, ','); n < 0 {
				n = len(s)
			}
			r.addr, r.angle = strings.Trim(s[:n], "<>"), true
		case ':':
			if r.literal = r.literal || bytes.IndexByte(r.phrase, '[') >= 0; r.literal { // a colon inside an IPv6 literal
				r.phrase = append(r.phrase, ':')
				break
			}
			r.group = strings.TrimSpace(string(r.phrase))
			r.phrase = r.phrase[:0]
		case ',', ';':
			list = r.flush(list)
		default:
			n = len(s)
			if i := strings.IndexAny(s, `"(<:,;`); i > 0 {
				n = i
			}
			r.phrase = append(r.phrase, s[:n]...)
		}
		s = s[n:]
	}
	return r.flush(list)
}

// addressReader accumulates the components of one address.
type addressReader struct {
	phrase  []byte
	group   string
	comment string
	addr    string
	angle   bool
	quoted  bool
	literal bool // phrase contains [
}

// flush appends the accumulated address to list and resets r.
func (r *addressReader) flush(list []Address) []Address {
	if len(r.phrase) == 0 && !r.angle && r.comment == "" && r.group == "" {
		return list
	}
	phrase := strings.TrimSpace(DecodeWords(string(r.phrase)))
	names := []string{phrase, DecodeWords(r.comment), DecodeWords(r.group)}
	addr := ensureUTF8(r.addr)
	if strings.ContainsFunc(addr, unicode.IsSpace) {
		addr = strings.Join(strings.Fields(addr), "")
	}
	angle, quoted := r.angle, r.quoted
	*r = addressReader{phrase: r.phrase[:0]}
	if angle {
		return appendAddress(list, addr, names...)
	}
	if quoted || !strings.ContainsAny(phrase, " \t") {
		return appendAddress(list, phrase, names[1:]...)
	}
	// Several words without angle brackets, as in "Anna anna@example.net".
	phrase = strings.ReplaceAll(strings.ReplaceAll(phrase, " @", "@"), "@ ", "@")
	var rest, addrs []string
	for word := range strings.FieldsSeq(phrase) {
		if strings.IndexByte(word, '@') >= 0 && len(list)+len(addrs) < maxAddresses {
			addrs = append(addrs, word)
		} else {
			rest = append(rest, word)
		}
	}
	names[0] = strings.Join(rest, " ")
	for _, addr := range addrs {
		list = appendAddress(list, addr, names...)
	}
	if len(addrs) == 0 {
		list = appendAddress(list, "", names...)
	}
	return list
}

// appendAddress appends addr with the first non-empty name, unless both are empty.
func appendAddress(list []Address, addr string, names ...string) []Address {
	a := Address{Addr: addr}
	for _, name := range names {
		if a.Name == "" {
			a.Name = name
		}
	}
	if a == (Address{}) {
		return list
	}
	return append(list, a)
}

// commentEnd returns the length of the possibly nested comment at the start of s.
func commentEnd(s string) int {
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
	return len(s)
}
