package msgauth

import (
	"errors"
	"net/netip"
	"strconv"
	"strings"
)

// errSPFSyntax makes package spf return permerror. That package parses a record only up to the first match, but a
// syntax error anywhere invalidates the whole record (RFC 7208 section 4.6).
var errSPFSyntax = errors.New("syntax error in SPF record")

// IsSPF reports whether a TXT record is an SPF record (RFC 7208 section 4.5).
func IsSPF(s string) bool {
	return len(s) >= 6 && strings.EqualFold(s[:6], "v=spf1") && (len(s) == 6 || s[6] == ' ')
}

// checkSPFSyntax validates an SPF record against the grammar in RFC 7208 section 12.
func checkSPFSyntax(s string) error {
	if InvalidSPFTerm(s) != "" {
		return errSPFSyntax
	}
	return nil
}

// InvalidSPFTerm returns the first syntactically invalid term of an SPF record, or "" if there is none. s must
// satisfy IsSPF.
func InvalidSPFTerm(s string) string {
	seen := map[string]bool{}
	for term := range strings.SplitSeq(s[6:], " ") {
		if term == "" {
			continue
		}
		name, value, modifier := strings.Cut(term, "=")
		if modifier && isModifier(name) {
			name = strings.ToLower(name)
			known := name == "redirect" || name == "exp"
			if known && seen[name] || known && !isDomainSpec(value) || !known && macroEnd(value) < 0 {
				return term
			}
			seen[name] = true
		} else if !isMechanism(strings.TrimLeft(term[:1], "+-~?") + term[1:]) {
			return term
		}
	}
	return ""
}

func isModifier(name string) bool {
	for i := range len(name) {
		c := lower(name[i])
		if ('a' > c || c > 'z') && (i == 0 || ('0' > c || c > '9') && c != '-' && c != '_' && c != '.') {
			return false
		}
	}
	return name != ""
}

func isMechanism(s string) bool {
	end := strings.IndexAny(s, ":/")
	if end < 0 {
		end = len(s)
	}
	name, rest := strings.ToLower(s[:end]), s[end:]
	value, hasValue := strings.CutPrefix(rest, ":")
	switch name {
	case "all":
		return rest == ""
	case "include", "exists":
		return hasValue && isDomainSpec(value)
	case "ptr":
		return rest == "" || hasValue && isDomainSpec(value)
	case "a", "mx":
		value, ok := cutCIDRLengths(value)
		return ok && (!hasValue && value == "" || hasValue && isDomainSpec(value))
	case "ip4", "ip6":
		addr, length, hasLength := strings.Cut(value, "/")
		a, err := netip.ParseAddr(addr)
		limit := 32
		if name == "ip6" {
			limit = 128
		}
		return hasValue && err == nil && a.Zone() == "" && a.Is4() == (name == "ip4") && (!hasLength || isCIDRLength(length, limit))
	}
	return false
}

// cutCIDRLengths removes trailing prefix lengths ("/24", "//64" or both) and reports whether they are valid.
func cutCIDRLengths(s string) (rest string, ok bool) {
	if i := strings.LastIndex(s, "//"); i >= 0 && isNumber(s[i+2:]) {
		if !isCIDRLength(s[i+2:], 128) {
			return s, false
		}
		s = s[:i]
	}
	if i := strings.LastIndexByte(s, '/'); i >= 0 && isNumber(s[i+1:]) {
		return s[:i], isCIDRLength(s[i+1:], 32)
	}
	return s, true
}

func isNumber(s string) bool { return s != "" && strings.Trim(s, "0123456789") == "" }

func isCIDRLength(s string, limit int) bool {
	n, err := strconv.Atoi(s)
	return isNumber(s) && err == nil && n <= limit && (s[0] != '0' || s == "0")
}

// isDomainSpec reports whether s is a valid domain-spec: a domain name that may contain macros.
func isDomainSpec(s string) bool {
	macro := macroEnd(s)
	if macro < 0 {
		return false
	}
	if macro == len(s) && s != "" { // s ends with a macro
		return true
	}
	s = strings.TrimSuffix(s[macro:], ".")
	dot := strings.LastIndexByte(s, '.')
	top := s[dot+1:]
	if dot < 0 || top == "" || top[0] == '-' || top[len(top)-1] == '-' || isNumber(top) {
		return false
	}
	for i := range len(top) {
		if c := lower(top[i]); c != '-' && ('a' > c || c > 'z') && ('0' > c || c > '9') {
			return false
		}
	}
	return true
}

// macroEnd returns the offset just after the last macro in s. It returns 0 if there is none, and -1 if s contains
// an invalid macro or character.
func macroEnd(s string) int {
	end := 0
	for i := 0; i < len(s); i++ {
		switch {
		case s[i] <= ' ' || s[i] >= 0x7f:
			return -1
		case s[i] != '%':
			continue
		case i+1 == len(s):
			return -1
		case strings.IndexByte("%_-", s[i+1]) >= 0:
			i++
		default:
			n := strings.IndexByte(s[i:], '}')
			if n < 3 || !isMacro(s[i+1:i+n]) {
				return -1
			}
			i += n
		}
		end = i + 1
	}
	return end
}

// isMacro validates the text between % and }: "{", a one-character macro name, and optional digits, "r" and
// delimiters. It rejects the macros c, r and t, which are allowed only in explanations.
func isMacro(s string) bool {
	if s[0] != '{' || strings.IndexByte("slodiphv", lower(s[1])) < 0 {
		return false
	}
	rest := strings.TrimLeft(s[2:], "0123456789")
	digits := s[2 : len(s)-len(rest)]
	if digits != "" && strings.Trim(digits, "0") == "" {
		return false
	}
	if rest != "" && lower(rest[0]) == 'r' {
		rest = rest[1:]
	}
	return strings.Trim(rest, ".-+,/_=") == ""
}
