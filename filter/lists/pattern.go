package lists

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"bsmtpd/mail"
)

// Pattern is what an entry matches, in the canonical form used for storage and comparison:
//
//	spammer@example.net  a sender
//	example.net          senders in a domain and its subdomains
//	192.0.2.1            a client
//	192.0.2.0/24         the clients in a network
type Pattern string

// ParsePattern converts user input to a Pattern. It accepts an email address with or without angle brackets; a
// domain, also as @example.net, .example.net or *.example.net; an IP address with or without square brackets; or a
// CIDR network.
func ParsePattern(s string) (Pattern, error) {
	s = strings.TrimSpace(s)
	if strings.HasPrefix(s, "<") && strings.HasSuffix(s, ">") {
		s = strings.TrimSpace(s[1 : len(s)-1])
		if s == "" {
			return "", errors.New("the null sender <> cannot be listed, because all bounces use it")
		}
	}
	if s == "" {
		return "", errors.New("specify an email address, a domain, an IP address or a network")
	}
	if strings.Contains(s, "/") && !strings.Contains(s, "@") {
		return parseNetwork(s)
	}
	if a, ok := parseClient(s); ok {
		if a.Zone() != "" || a.IsUnspecified() {
			return "", fmt.Errorf("%s is not a valid client IP address", s)
		}
		return Pattern(a.Unmap().String()), nil
	}
	local, domain := "", s
	if i := strings.LastIndexByte(s, '@'); i >= 0 {
		local, domain = s[:i], s[i+1:]
	}
	if local != "" && local != "*" {
		if strings.Contains(local, "*") {
			return "", fmt.Errorf("%q: wildcards in the local part are not supported; list the whole address, or its domain", s)
		}
		a, err := mail.ParseAddress(s)
		if err != nil {
			return "", err
		}
		a = senderVariants(a)[0]
		return Pattern(a), checkASCII(a.Domain())
	}
	d, err := mail.ParseDomain(strings.TrimPrefix(strings.TrimPrefix(domain, "*"), "."))
	if err != nil {
		return "", fmt.Errorf("%q is not an email address, domain, IP address or network: %w", s, err)
	}
	if last := d[strings.LastIndexByte(string(d), '.')+1:]; strings.Trim(string(last), "0123456789") == "" { // RFC 3696 section 2
		return "", fmt.Errorf("%q is not a complete IP address; write a network as 192.0.2.0/24", s)
	}
	return Pattern(d), checkASCII(d)
}

func checkASCII(d mail.Domain) error {
	for i := range len(d) {
		if d[i] >= 0x80 {
			return fmt.Errorf("domain %s: write international labels in their ASCII form (xn--...)", d)
		}
	}
	return nil
}

// parseClient parses an IP address or an address literal (RFC 5321 section 4.1.3).
func parseClient(s string) (netip.Addr, bool) {
	if strings.HasPrefix(s, "[") && strings.HasSuffix(s, "]") {
		s = s[1 : len(s)-1]
		if len(s) > 5 && strings.EqualFold(s[:5], "IPv6:") {
			s = s[5:]
		}
	}
	a, err := netip.ParseAddr(s)
	return a, err == nil
}

func parseNetwork(s string) (Pattern, error) {
	prefix, err := netip.ParsePrefix(strings.Trim(s, "[]"))
	if err != nil {
		return "", fmt.Errorf("%q is not a network; write it as 192.0.2.0/24 or 2001:db8::/32", s)
	}
	if a := prefix.Addr(); a.Is4In6() && prefix.Bits() >= 96 {
		prefix = netip.PrefixFrom(a.Unmap(), prefix.Bits()-96)
	}
	if prefix.Bits() == 0 {
		return "", fmt.Errorf("%s covers the whole internet; to accept no mail at all, stop the server", s)
	}
	if prefix.IsSingleIP() {
		return Pattern(prefix.Addr().String()), nil
	}
	return Pattern(prefix.Masked().String()), nil
}

// Network returns the client address or network that p matches, or false if p matches senders.
func (p Pattern) Network() (netip.Prefix, bool) {
	if strings.Contains(string(p), "@") {
		return netip.Prefix{}, false
	}
	if a, err := netip.ParseAddr(string(p)); err == nil {
		return netip.PrefixFrom(a, a.BitLen()), true
	}
	prefix, err := netip.ParsePrefix(string(p))
	return prefix, err == nil
}

// BreadthWarning returns a warning if p matches more than the user probably intended, and "" otherwise.
func (p Pattern) BreadthWarning() string {
	prefix, isNetwork := p.Network()
	switch {
	case isNetwork && (prefix.Addr().Is4() && prefix.Bits() < 16 || prefix.Addr().Is6() && prefix.Bits() < 32):
		return fmt.Sprintf("%s is a very large network", p)
	case !isNetwork && !strings.ContainsAny(string(p), ".@"):
		return fmt.Sprintf("%s is a whole top-level domain", p)
	}
	return ""
}

// Covers reports whether p matches everything that other matches.
func (p Pattern) Covers(other Pattern) bool {
	prefix, isNetwork := p.Network()
	otherPrefix, otherIsNetwork := other.Network()
	switch {
	case isNetwork != otherIsNetwork:
		return false
	case isNetwork:
		return prefix.Bits() <= otherPrefix.Bits() && prefix.Contains(otherPrefix.Addr())
	case strings.Contains(string(other), "@"):
		return p.Matches(mail.Address(other))
	}
	return p == other || strings.HasSuffix(string(other), "."+string(p))
}

// Matches reports whether p matches a sender address.
func (p Pattern) Matches(sender mail.Address) bool {
	for _, a := range senderVariants(sender) {
		for name := range candidatePatterns(a) {
			if name == p {
				return true
			}
		}
	}
	return false
}
