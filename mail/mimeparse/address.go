package mimeparse

import (
	"bytes"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/mail"
	"bsmtpd/mail/idn"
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

// Parse returns Addr as a valid address, with its domain as A-labels.
func (a Address) Parse() (mail.Address, error) { return mail.ParseAddress(idn.AddressToASCII(a.Addr)) }

// SoleAddress returns the address that all of list share, or "" if there is none or it is not valid.
func SoleAddress(list []Address) mail.Address {
	if len(list) == 0 || slices.ContainsFunc(list, func(a Address) bool { return a.Addr != list[0].Addr }) {
		return ""
	}
	a, err := list[0].Parse()
	if err != nil {
		return ""
	}
	return a
}

// appendAddresses appends the addresses in the value of a field to list. Unlike appendElements, it finds the only
// address in angle brackets after any display name, because scripts and devices do not quote names such as
// `Bakker, Piet` or `Screens 24"`.
func appendAddresses(list []Address, value string) []Address {
	start := len(list)
	list = appendElements(list, value)
	found := list[start:]
	for i := range found {
		if addr := found[i].Addr; strings.HasPrefix(addr, "<") && strings.HasSuffix(addr, ">") { // it was in an encoded word
			found[i].Addr = strings.Trim(addr, "<>")
		}
	}
	name, addr, ok := cutAngleAddr(value)
	if !ok || len(found) == 0 {
		return list
	}
	isFound := slices.ContainsFunc(found, func(a Address) bool { return a.Addr == addr })
	opened := "<" + addr
	bracketed := opened + ">"
	hasOthers := slices.ContainsFunc(found, func(a Address) bool {
		isSame := a.Addr == addr || strings.Contains(a.Addr, bracketed) || strings.HasSuffix(a.Addr, opened)
		return !isSame && strings.Contains(a.Domain(), ".") // "Sale @ Shop" is no author
	})
	switch {
	case isFound && len(found) == 1:
		return list
	case !hasOthers: // the other elements are pieces of the name
		return append(list[:start], Address{Name: strings.TrimSpace(DecodeWords(name)), Addr: addr})
	case !isFound && strings.HasSuffix(value, ">") && len(list) < maxAddresses: // a blocklist must see every author
		return append(list, Address{Addr: addr})
	}
	return list
}

// cutAngleAddr returns the only address in angle brackets in the value of a field, and the text around it.
func cutAngleAddr(value string) (name, addr string, ok bool) {
	before, rest, _ := strings.CutLast(value, "<")
	addr, after, closed := strings.Cut(rest, ">")
	addr = strings.TrimSpace(addr)
	hasEarlier := strings.Contains(before, "<") && strings.ContainsAny(before, "@>") // unlike in "I <3 shop"
	if !closed || hasEarlier || !strings.Contains(addr, "@") || strings.ContainsAny(addr, "\"(),; \t") {
		return "", "", false
	}
	// The brackets may be inside a quoted string or a comment, as in "<boss@example.net>"@example.net. Authentication
	// then covers the other address, which must not pass for this one.
	if after != "" && strings.Count(value, "@") > 1 {
		return "", "", false
	}
	return before + after, ensureUTF8(addr), true
}

// appendElements parses a list such as `"Anna B." <anna@example.net>, Team: bob@example.net;` and appends its
// elements to list. A malformed element yields an Address with whatever could be extracted.
func appendElements(list []Address, s string) []Address {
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
