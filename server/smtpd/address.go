package smtpd

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"golang.org/x/net/idna"

	"bsmtpd/mail"
)

// parseSender parses the reverse-path of MAIL. The local part may be any single line, and is quoted if necessary.
// Printers and scripts often omit the domain, as in "root". hostname is then appended, so that the next server gets
// a domain that exists.
func parseSender(path string, utf8 bool, hostname string) (mail.Address, error) {
	local, domain := path, hostname
	if i := strings.LastIndexByte(path, '@'); i >= 0 {
		local, domain = path[:i], path[i+1:]
	}
	return parseAddress(mail.QuoteLocal(local)+"@"+domain, utf8)
}

// parseAddress parses an address from a client. An internationalized domain is converted to A-labels, the form in
// which domains are compared. Non-ASCII addresses are rejected unless utf8 reports that the client requested
// SMTPUTF8.
func parseAddress(s string, utf8 bool) (mail.Address, error) {
	if !mail.IsASCII(s) {
		if !utf8 {
			return "", reject(reasonSyntax, 553, mail.Status{5, 6, 7}, "this address requires SMTPUTF8 (RFC 6531)")
		}
		i := strings.LastIndexByte(s, '@')
		if domain := s[i+1:]; i >= 0 && !mail.IsASCII(domain) {
			a, err := idna.Lookup.ToASCII(domain)
			if err != nil {
				return "", syntaxError(501, 2, "invalid international domain name")
			}
			s = s[:i+1] + a
		}
	}
	if i := strings.LastIndexByte(s, '@'); i < 0 || i == len(s)-1 {
		return "", syntaxError(501, 2, fmt.Sprintf("address %q: the domain is missing; use the form name@example.net", s))
	}
	a, err := mail.ParseAddress(s)
	if err != nil {
		return "", syntaxError(501, 2, err.Error())
	}
	if d := a.Domain(); d != "" && d[0] == '[' && !isAddressLiteral(string(d[1:len(d)-1])) {
		return "", syntaxError(501, 2, fmt.Sprintf("address %q: %s is not a valid address literal; use the form [192.0.2.1] or [IPv6:2001:db8::1]", s, d))
	}
	return a, nil
}

// isAddressLiteral reports whether s, without brackets, is an IPv4 or IPv6 address literal (RFC 5321 section
// 4.1.3). No other kind has been standardized.
func isAddressLiteral(s string) bool {
	ipv6, tagged := strings.CutPrefix(s, "ipv6:")
	if tagged || strings.Contains(s, ":") { // document scanners and similar devices omit the tag
		ip, err := netip.ParseAddr(ipv6)
		return err == nil && ip.Is6() && ip.Zone() == ""
	}
	parts := strings.Split(s, ".")
	for _, part := range parts { // leading zeros are valid (010 is ten), but netip rejects them
		_, err := strconv.ParseUint(part, 10, 8)
		if err != nil || len(part) > 3 {
			return false
		}
	}
	return len(parts) == 4
}
