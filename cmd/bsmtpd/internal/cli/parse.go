package cli

import (
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// ParseLogin reads a login of the command line; empty stays empty.
func ParseLogin(s string) (mail.Login, error) {
	if s == "" {
		return "", nil
	}
	l, err := mail.ParseLogin(s)
	if err != nil {
		return "", Usagef("%v", err)
	}
	return l, nil
}

func ParseDomain(s string) (mail.Domain, error) {
	d, err := mail.ParseDomain(idn.ToASCII(s))
	if err != nil {
		return "", Usagef("%v", err)
	}
	return d, nil
}

// ParseClientAddress reads an address or network, as logs and headers have them: [192.0.2.1] too.
func ParseClientAddress(s string) (string, error) {
	text := strings.TrimPrefix(strings.Trim(s, "[]"), "IPv6:")
	if _, err := mail.ParseNetworks([]string{text}); err != nil {
		return "", Usagef("--client %s: expected an IP address or network, such as 192.0.2.1 or 192.0.2.0/24", s)
	}
	return text, nil
}

// BareAddress takes the address out of a field of a letter: "Anna de Vries" <anna@example.net>.
func BareAddress(s string) string {
	s = strings.TrimSpace(s)
	if name, address, ok := strings.Cut(s, "<"); ok && name != "" && strings.HasSuffix(address, ">") {
		return strings.TrimSuffix(address, ">")
	}
	return s
}
