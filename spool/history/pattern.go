package history

import (
	"bytes"
	"strings"

	"bsmtpd/mail"
)

// Pattern is a case-insensitive search pattern for addresses. The zero Pattern matches every address.
type Pattern struct {
	null  bool
	parts []string // the literals between wildcards; the first and last are anchored
}

// nullSender is an alternative to <> as the pattern for the null reverse-path.
const nullSender = "mailer-daemon"

// NewPattern parses a search term: a complete address, @DOMAIN, a substring, a pattern with * wildcards, or <> for
// the null sender.
func NewPattern(s string) Pattern {
	s = strings.ToLower(strings.TrimSpace(s))
	if len(s) > 2 && s[0] == '<' && s[len(s)-1] == '>' { // copied from a header
		s = s[1 : len(s)-1]
	}
	at := strings.LastIndexByte(s, '@')
	switch {
	case s == "":
		return Pattern{}
	case s == "<>" || s == nullSender:
		return Pattern{null: true}
	case strings.Contains(s, "*"):
		return Pattern{parts: strings.Split(s, "*")}
	case at == 0:
		return Pattern{parts: []string{"", s}}
	case at > 0 && at < len(s)-1:
		return Pattern{parts: []string{s}}
	}
	return Pattern{parts: []string{"", s, ""}}
}

// ExactAddress returns the only address that p matches, or "" if p is not a complete address.
func (p *Pattern) ExactAddress() mail.Address {
	if len(p.parts) == 1 {
		return mail.Address(p.parts[0])
	}
	return ""
}

func (p *Pattern) matchesAll() bool { return !p.null && p.parts == nil }

// Matches reports whether p matches an address.
func (p *Pattern) Matches(address string) bool {
	return p.matchesAll() || p.match(appendLower(nil, []byte(address)))
}

// match reports whether p matches the address s, which must be in lower case. p must not be the zero Pattern.
func (p *Pattern) match(s []byte) bool {
	if p.null {
		return len(s) == 0
	}
	first, last := p.parts[0], p.parts[len(p.parts)-1]
	if len(p.parts) == 1 {
		return string(s) == first
	}
	if len(s) < len(first)+len(last) || string(s[:len(first)]) != first || string(s[len(s)-len(last):]) != last {
		return false
	}
	s = s[len(first) : len(s)-len(last)]
	for _, part := range p.parts[1 : len(p.parts)-1] {
		i := bytes.Index(s, []byte(part))
		if i < 0 {
			return false
		}
		s = s[i+len(part):]
	}
	return true
}

func appendLower(b, address []byte) []byte {
	for i, c := range address {
		if c >= 0x80 {
			return append(b, bytes.ToLower(address[i:])...)
		}
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		b = append(b, c)
	}
	return b
}
