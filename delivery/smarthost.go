package delivery

import (
	"slices"
	"strings"
	"unicode"

	"bsmtpd/delivery/session"
	"bsmtpd/mail/nexthop"
)

// checkSmarthost validates the smarthost settings.
func (c *Config) checkSmarthost(addErr func(format string, args ...any)) {
	if c.Smarthost != "" {
		_, port, err := session.SplitHost(c.Smarthost, c.OutboundPort)
		if err != nil {
			addErr("smarthost: %w", err)
		} else if port == session.ImplicitTLSPort && c.SmarthostTLS == "none" {
			addErr("smarthost_tls: none is not possible on port %d, which uses implicit TLS", port)
		}
	}
	if !slices.Contains([]string{"", "verify", "require", "opportunistic", "none"}, c.SmarthostTLS) {
		addErr("smarthost_tls: %q is unknown; use verify, require, opportunistic or none", c.SmarthostTLS)
	}
	switch {
	case c.SmarthostUser != "" && c.Smarthost == "":
		addErr("smarthost_user: there is no smarthost to log in to; set smarthost too")
	case c.SmarthostUser == "" && c.SmarthostPassword != "":
		addErr("smarthost_user: a password is set without a user name")
	case c.SmarthostUser != "" && c.SmarthostPassword == "":
		addErr("smarthost_password: smarthost_user needs a password; set smarthost_password or smarthost_password_file")
	case strings.ContainsFunc(c.SmarthostUser+c.SmarthostPassword, unicode.IsControl):
		addErr("smarthost_password: the user name and password must each be one line without control characters")
	}
}

// smarthostTLS returns the TLS policy for the smarthost. A password needs verified TLS unless the operator has
// chosen another policy.
func (c *Config) smarthostTLS() nexthop.TLSPolicy {
	switch {
	case c.SmarthostTLS == "" && c.SmarthostUser != "":
		return nexthop.TLSVerify
	case c.SmarthostTLS == "opportunistic":
		return nexthop.TLSDefault
	}
	return nexthop.TLSPolicy(c.SmarthostTLS)
}
