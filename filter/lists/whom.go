package lists

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"bsmtpd/mail"
)

// Whom is what an entry is about, in the one form in which it is kept and compared:
//
//	spammer@example.net  a sender
//	example.net          senders of a domain and its subdomains
//	192.0.2.1            a client
//	192.0.2.0/24         the clients of a network
type Whom string

// ParseWhom reads what people write: an address, with angle brackets or without; a domain, also
// as @example.net, .example.net or *.example.net; a client's address, with square brackets or
// without; a network.
func ParseWhom(s string) (Whom, error) {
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
		return Whom(a.Unmap().String()), nil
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
		a = readings(a)[0]
		return Whom(a), asciiOnly(a.Domain())
	}
	d, err := mail.ParseDomain(strings.TrimPrefix(strings.TrimPrefix(domain, "*"), "."))
	if err != nil {
		return "", fmt.Errorf("%q is not an email address, domain, IP address or network: %w", s, err)
	}
	if last := d[strings.LastIndexByte(string(d), '.')+1:]; strings.Trim(string(last), "0123456789") == "" { // RFC 3696 section 2
		return "", fmt.Errorf("%q is not a complete IP address; write a network as 192.0.2.0/24", s)
	}
	return Whom(d), asciiOnly(d)
}

func asciiOnly(d mail.Domain) error {
	for i := range len(d) {
		if d[i] >= 0x80 {
			return fmt.Errorf("domain %s: write international labels in their ASCII form (xn--...)", d)
		}
	}
	return nil
}

// parseClient reads an address, also as a literal of RFC 5321 section 4.1.3.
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

func parseNetwork(s string) (Whom, error) {
	p, err := netip.ParsePrefix(strings.Trim(s, "[]"))
	if err != nil {
		return "", fmt.Errorf("%q is not a network; write it as 192.0.2.0/24 or 2001:db8::/32", s)
	}
	if a := p.Addr(); a.Is4In6() && p.Bits() >= 96 {
		p = netip.PrefixFrom(a.Unmap(), p.Bits()-96)
	}
	if p.Bits() == 0 {
		return "", fmt.Errorf("%s covers the whole internet; to accept no mail at all, stop the server", s)
	}
	if p.IsSingleIP() {
		return Whom(p.Addr().String()), nil
	}
	return Whom(p.Masked().String()), nil
}

// Network is the client or network that w is about; false: it is about senders.
func (w Whom) Network() (netip.Prefix, bool) {
	if strings.Contains(string(w), "@") {
		return netip.Prefix{}, false
	}
	if a, err := netip.ParseAddr(string(w)); err == nil {
		return netip.PrefixFrom(a, a.BitLen()), true
	}
	p, err := netip.ParsePrefix(string(w))
	return p, err == nil
}

// Wide says why w is about more than somebody may have meant; empty: it is not.
func (w Whom) Wide() string {
	p, isNetwork := w.Network()
	switch {
	case isNetwork && (p.Addr().Is4() && p.Bits() < 16 || p.Addr().Is6() && p.Bits() < 32):
		return fmt.Sprintf("%s is a very large network", w)
	case !isNetwork && !strings.ContainsAny(string(w), ".@"):
		return fmt.Sprintf("%s is a whole top-level domain", w)
	}
	return ""
}

// Covers reports whether an entry about w is also about all that one about other would be.
func (w Whom) Covers(other Whom) bool {
	mine, isNetwork := w.Network()
	its, alike := other.Network()
	switch {
	case isNetwork != alike:
		return false
	case isNetwork:
		return mine.Bits() <= its.Bits() && mine.Contains(its.Addr())
	case strings.Contains(string(other), "@"):
		return w.Matches(mail.Address(other))
	}
	return w == other || strings.HasSuffix(string(other), "."+string(w))
}

// Matches reports whether an entry about w is about a sender's address.
func (w Whom) Matches(sender mail.Address) bool {
	for _, a := range readings(sender) {
		for name := range namesOf(a) {
			if name == w {
				return true
			}
		}
	}
	return false
}
