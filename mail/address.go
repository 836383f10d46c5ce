package mail

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// Length limits of domains and addresses, in octets. RFC 5321 section 4.5.3.1 gives smaller sizes for the local
// part and the path, but recommends imposing no limit where possible. Forwarders and mailing lists embed whole
// addresses in local parts.
const (
	maxDomainBytes  = 255
	maxLabelBytes   = 63
	maxAddressBytes = 990 // still fits on a header line with "To: <" and quotes
)

// Domain is a mail domain in the canonical form used for comparison and storage: lower case, without a trailing
// dot. Internationalized domains use A-labels ("xn--..."), so external input must be converted first.
type Domain string

// Login is an account's login name, as reported by RADIUS. It identifies the account everywhere. See ParseLogin for
// the syntax.
type Login string

// Address is a mailbox "local@domain" with its domain as in Domain. The local
// part keeps its case (RFC 5321 section 2.4) and its quotes. The empty Address
// is the null reverse-path <> of RFC 5321 section 4.5.5.
type Address string

// Null is the reverse-path of a DSN, which must never be answered with another DSN.
const Null Address = ""

// IsNull reports whether a is the null reverse-path.
func (a Address) IsNull() bool { return a == Null }

// Local returns the part before the last @.
func (a Address) Local() string {
	i := strings.LastIndexByte(string(a), '@')
	if i < 0 {
		return string(a)
	}
	return string(a[:i])
}

// Domain returns the part after the last @, or "" for the null reverse-path.
func (a Address) Domain() Domain {
	i := strings.LastIndexByte(string(a), '@')
	if i < 0 {
		return ""
	}
	return Domain(a[i+1:])
}

// IsOffice reports whether a is a role address that every mail domain must accept: postmaster (RFC 5321 section
// 4.5.1) or abuse (RFC 2142 section 4). Servers that reject them soon end up on blocklists.
func (a Address) IsOffice() bool {
	local := UnquoteLocal(a.Local())
	return strings.EqualFold(local, "postmaster") || strings.EqualFold(local, "abuse")
}

// NeedsUTF8 reports whether a can only be sent with SMTPUTF8 (RFC 6531).
func (a Address) NeedsUTF8() bool { return !IsASCII(string(a)) }

// Wire formats a for SMTP commands and headers. A local part with dots where RFC 5321 section 4.1.2 forbids them is
// quoted, which does not change its meaning.
func (a Address) Wire() string {
	local := a.Local()
	if local == "" || local[0] != '.' && local[len(local)-1] != '.' && !strings.Contains(local, "..") || local[0] == '"' {
		return string(a)
	}
	return `"` + local + `"` + string(a[len(local):])
}

// QuoteLocal converts any single-line string to a local part, quoting it if necessary.
func QuoteLocal(s string) string {
	if checkLocal(s) == nil {
		return s
	}
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(s) + `"`
}

// UnquoteLocal removes the quotes and backslash escapes from a quoted local part (RFC 5321 section 4.1.2).
func UnquoteLocal(local string) string {
	if len(local) < 2 || local[0] != '"' {
		return local
	}
	var b strings.Builder
	escaped := false
	for _, c := range []byte(local[1 : len(local)-1]) {
		if c == '\\' && !escaped {
			escaped = true
			continue
		}
		escaped = false
		b.WriteByte(c)
	}
	return b.String()
}

// ParseAddress parses a mailbox without angle brackets. The local part is a dot-string or a quoted string (RFC 5321
// section 4.1.2) and may contain UTF-8 (RFC 6531). The domain is a case-insensitive host name or a bracketed
// address literal. The error says which part is invalid.
func ParseAddress(s string) (Address, error) {
	if len(s) > maxAddressBytes {
		return "", fmt.Errorf("the address is %d bytes long; the maximum is %d", len(s), maxAddressBytes)
	}
	i := strings.LastIndexByte(s, '@')
	if i < 0 {
		return "", fmt.Errorf("address %q has no @", s)
	}
	local, domain := s[:i], s[i+1:]
	if err := checkLocal(local); err != nil {
		return "", fmt.Errorf("address %q: %w", s, err)
	}
	if strings.HasPrefix(domain, "[") {
		if err := checkLiteral(domain); err != nil {
			return "", fmt.Errorf("address %q: %w", s, err)
		}
		return Address(local + "@" + strings.ToLower(domain)), nil
	}
	d, err := ParseDomain(domain)
	if err != nil {
		return "", fmt.Errorf("address %q: %w", s, err)
	}
	if n := len(local) + 1 + len(d); n > maxAddressBytes {
		return "", fmt.Errorf("the address is %d bytes long; the maximum is %d", n, maxAddressBytes)
	}
	return Address(local + "@" + string(d)), nil
}

// ParseDomain parses a host name and returns it in lower case without a trailing dot. UTF-8 labels are not
// converted to A-labels; apply IDNA before comparing them.
func ParseDomain(s string) (Domain, error) {
	s = strings.TrimSuffix(s, ".")
	switch {
	case s == "":
		return "", errors.New("the domain is empty")
	case !utf8.ValidString(s):
		return "", errors.New("the domain is not valid UTF-8")
	}
	s = strings.ToLower(s) // can increase the length in bytes
	if len(s) > maxDomainBytes {
		return "", fmt.Errorf("the domain is %d bytes long; the maximum is %d", len(s), maxDomainBytes)
	}
	for label := range strings.SplitSeq(s, ".") {
		if err := checkLabel(label); err != nil {
			return "", fmt.Errorf("domain %q: %w", s, err)
		}
	}
	return Domain(s), nil
}

func checkLabel(label string) error {
	switch {
	case label == "":
		return errors.New("a label is empty")
	case len(label) > maxLabelBytes:
		return fmt.Errorf("label %q is longer than %d bytes", label, maxLabelBytes)
	case label[0] == '-' || label[len(label)-1] == '-':
		return fmt.Errorf("label %q begins or ends with a hyphen", label)
	}
	for _, r := range label {
		// Underscores are not valid in host names, but occur in real mail domains.
		if r >= 0x80 || r == '-' || r == '_' || '0' <= r && r <= '9' || 'a' <= r && r <= 'z' {
			continue
		}
		return fmt.Errorf("label %q contains invalid character %q", label, r)
	}
	return nil
}

// checkLiteral checks that an address literal consists of dcontent (RFC 5321 section 4.1.3) in square brackets. It
// also rejects angle brackets.
func checkLiteral(domain string) error {
	n := len(domain)
	if n < 3 || domain[n-1] != ']' {
		return errors.New("the address literal is empty or not closed")
	}
	for _, r := range domain[1 : n-1] {
		if r <= ' ' || r >= 0x7f || strings.ContainsRune(`[\]<>`, r) {
			return fmt.Errorf("the address literal contains invalid character %q", r)
		}
	}
	return nil
}

func checkLocal(local string) error {
	switch {
	case local == "":
		return errors.New("the local part is empty")
	case !utf8.ValidString(local):
		return errors.New("the local part is not valid UTF-8")
	case local[0] == '"':
		return checkQuoted(local)
	}
	for _, r := range local {
		if r != '.' && !isAtext(r) { // dots are allowed anywhere; see Address.Wire
			return fmt.Errorf("the local part contains invalid character %q", r)
		}
	}
	return nil
}

func checkQuoted(local string) error {
	if len(local) < 2 || local[len(local)-1] != '"' {
		return errors.New("the local part has no closing quote")
	}
	escaped := false
	for _, r := range local[1 : len(local)-1] {
		switch {
		case isControl(r):
			return fmt.Errorf("the local part contains control character %q", r)
		case escaped:
			escaped = false
		case r == '\\':
			escaped = true
		case r == '"':
			return errors.New("the local part contains an unescaped quote")
		}
	}
	if escaped {
		return errors.New("the local part has no closing quote")
	}
	return nil
}

// isControl reports whether r is DEL or a C0 or C1 control character, which a terminal would interpret.
func isControl(r rune) bool { return r < 0x20 || 0x7f <= r && r < 0xa0 }

func isAtext(r rune) bool {
	return r >= 0xa0 || '0' <= r && r <= '9' || 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' ||
		strings.ContainsRune("!#$%&'*+-/=?^_`{|}~", r)
}

const maxLoginBytes = 64

// ParseLogin parses a login name and converts it to lower case. A login has 1 to 64 of the characters a-z, 0-9,
// dot, hyphen, underscore and plus, and does not start with a dot, hyphen or plus. That keeps it usable as a file
// name and as the local part of the account's own address.
func ParseLogin(s string) (Login, error) {
	if IsASCII(s) { // otherwise ToLower would turn the Kelvin sign into k
		s = strings.ToLower(s)
	}
	if s == "" {
		return "", errors.New("the login is empty")
	}
	if len(s) > maxLoginBytes {
		return "", fmt.Errorf("login %q is longer than %d characters", s, maxLoginBytes)
	}
	for i, r := range s {
		ok := '0' <= r && r <= '9' || 'a' <= r && r <= 'z' || r == '_' || i > 0 && (r == '.' || r == '-' || r == '+')
		if !ok {
			return "", fmt.Errorf("login %q contains invalid character %q; use a-z 0-9 . - _ + and begin with a letter or digit", s, r)
		}
	}
	if strings.Contains(s, "..") || s[len(s)-1] == '.' {
		return "", fmt.Errorf("login %q has a misplaced dot", s)
	}
	return Login(s), nil
}
