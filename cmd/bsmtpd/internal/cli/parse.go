package cli

import (
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// ParseLogin parses a login argument, and returns a usage error if it is invalid. An empty string is accepted.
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

// ParseDomain parses a domain argument, which may be internationalized. It returns a usage error if the domain is
// invalid.
func ParseDomain(s string) (mail.Domain, error) {
	d, err := mail.ParseDomain(idn.ToASCII(s))
	if err != nil {
		return "", Usagef("%v", err)
	}
	return d, nil
}

// ParseClientAddress parses the IP address or network given with --client. It also accepts address literals from
// logs and headers, such as [192.0.2.1].
func ParseClientAddress(s string) (string, error) {
	text := strings.TrimPrefix(strings.Trim(s, "[]"), "IPv6:")
	if _, err := mail.ParseNetworks([]string{text}); err != nil {
		return "", Usagef("--client %s: expected an IP address or network, such as 192.0.2.1 or 192.0.2.0/24", s)
	}
	return text, nil
}

// BareAddress extracts the address from a header value such as "Anna de Vries" <anna@example.net>.
func BareAddress(s string) string {
	s = strings.TrimSpace(s)
	if name, address, ok := strings.Cut(s, "<"); ok && name != "" && strings.HasSuffix(address, ">") {
		return strings.TrimSuffix(address, ">")
	}
	return s
}

// ParseQuota parses the value of a quota flag and returns it in bytes, or 0 if s is empty. Values below 10,000 bytes
// are probably mistakes, so they get the stricter checks of mail.ParseQuota.
func ParseQuota(flag, s string) (int64, error) {
	n, err := mail.ParseSize(s)
	if s == "" {
		return 0, nil
	}
	if err != nil || n < 10_000 {
		n, err = mail.ParseQuota(s)
	}
	if err != nil {
		return 0, Usagef("%s: %v", flag, err)
	}
	return int64(n), nil
}

// CheckInactive rejects a value of --inactive that is meant as "no" but would be taken as a reason.
func CheckInactive(reason string) error {
	if slices.Contains([]string{"no", "false", "0", "off", "nee"}, strings.ToLower(reason)) {
		return Usagef("--inactive %s would disable the account with the reason %q; use --active to enable it", reason, reason)
	}
	return nil
}

// NoteSize confirms how a size flag was read, because "2G" and "2GB" differ. It prints nothing for nil or 0.
func (a *App) NoteSize(label string, bytes *int64) {
	if bytes == nil || *bytes == 0 || a.JSON() {
		return
	}
	a.Note("%s: %s", label, mail.Size(*bytes).Exact())
}
