package mimeparse

import (
	"bytes"
	"strings"
)

// maxAddresses is how many addresses are read of one field.
const maxAddresses = 1000

// Address is an address of a header field as programs show it. Either may be nonsense, or
// missing: what a program shows counts, not what is allowed. A Name may hold an address, too.
type Address struct {
	Name string // the display name, decoded; else a comment, or the name of the group
	Addr string // local part@domain, without <> and white space
}

// Domain returns what stands behind the last @, in lower case.
func (a Address) Domain() string {
	i := strings.LastIndexByte(a.Addr, '@')
	if i < 0 {
		return ""
	}
	return strings.ToLower(strings.Trim(a.Addr[i+1:], ". <>;,"))
}

// appendAddresses reads a list such as `"Anna B." <anna@example.net>, Team: bob@example.net;`.
// Nonsense between two commas is an address, too, with what was found of it.
func appendAddresses(found []Address, s string) []Address {
	var r addressReader
	behind := len(s) - strings.LastIndexByte(s, '>') // so long is s behind the last >
	for len(s) > 0 && len(found) < maxAddresses {
		n := 1
		switch s[0] {
		case '"':
			text, rest, _ := quoted(s)
			r.words = append(r.words, text...)
			r.quoted = true
			n = len(s) - len(rest)
		case '(':
			n = commentEnd(s)
			r.comment = strings.Trim(s[:n], "()")
		case '<':
			if r.angle { // a second address without a comma
				found = r.end(found)
			}
			if len(s) >= behind {
				n = strings.IndexByte(s, '>') + 1
			} else if n = strings.IndexByte(s, ','); n < 0 {
				n = len(s)
			}
			r.addr, r.angle = strings.Trim(s[:n], "<>"), true
		case ':':
			if r.literal = r.literal || bytes.IndexByte(r.words, '[') >= 0; r.literal { // of an IPv6 address
				r.words = append(r.words, ':')
				break
			}
			r.group = strings.TrimSpace(string(r.words))
			r.words = r.words[:0]
		case ',', ';':
			found = r.end(found)
		default:
			n = len(s)
			if i := strings.IndexAny(s, `"(<:,;`); i > 0 {
				n = i
			}
			r.words = append(r.words, s[:n]...)
		}
		s = s[n:]
	}
	return r.end(found)
}

// addressReader gathers one address.
type addressReader struct {
	words   []byte
	group   string
	comment string
	addr    string
	angle   bool
	quoted  bool
	literal bool // [ stands in words
}

// end adds what was gathered, and begins anew.
func (r *addressReader) end(found []Address) []Address {
	if len(r.words) == 0 && !r.angle && r.comment == "" && r.group == "" {
		return found
	}
	words := strings.TrimSpace(DecodeWords(string(r.words)))
	names := []string{words, DecodeWords(r.comment), DecodeWords(r.group)}
	addr := strings.Join(strings.Fields(valid(r.addr)), "")
	angle, quoted := r.angle, r.quoted
	*r = addressReader{words: r.words[:0]}
	if angle {
		return appendAddress(found, addr, names...)
	}
	if quoted || !strings.ContainsAny(words, " \t") {
		return appendAddress(found, words, names[1:]...)
	}
	// No <>, and several words: Anna anna@example.net.
	words = strings.ReplaceAll(strings.ReplaceAll(words, " @", "@"), "@ ", "@")
	var rest, addrs []string
	for word := range strings.FieldsSeq(words) {
		if strings.IndexByte(word, '@') >= 0 && len(found)+len(addrs) < maxAddresses {
			addrs = append(addrs, word)
		} else {
			rest = append(rest, word)
		}
	}
	names[0] = strings.Join(rest, " ")
	for _, addr := range addrs {
		found = appendAddress(found, addr, names...)
	}
	if len(addrs) == 0 {
		found = appendAddress(found, "", names...)
	}
	return found
}

// appendAddress takes the first name that there is.
func appendAddress(found []Address, addr string, names ...string) []Address {
	a := Address{Addr: addr}
	for _, name := range names {
		if a.Name == "" {
			a.Name = name
		}
	}
	if a == (Address{}) {
		return found
	}
	return append(found, a)
}

// commentEnd is the length of the comment at the beginning of s. Comments may be nested.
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
