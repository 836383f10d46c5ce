package config

import (
	"fmt"
	"net"
	"time"

	"bsmtpd/mail"
)

// checks collects the errors of a Check.
type checks []error

func (c *checks) when(wrong bool, key, format string, args ...any) {
	if wrong {
		*c = append(*c, fmt.Errorf("%s: %s", key, fmt.Sprintf(format, args...)))
	}
}

func (c *checks) between(key string, d, least, most time.Duration) {
	c.when(d < least || d > most, key, "%s is out of range; use %s to %s",
		mail.FormatDuration(d), mail.FormatDuration(least), mail.FormatDuration(most))
}

func (c *checks) sizeBetween(key string, s, least, most mail.Size) {
	c.when(s < least || s > most, key, "%s is out of range; use %s to %s", s, least, most)
}

func (c *checks) domain(key, name string) {
	if _, err := mail.ParseDomain(name); err != nil {
		c.when(true, key, "%s", err)
	}
}

// addresses reports a TCP address that would be listened on twice: by the list,
// or by other keys, given as key and address in turn. Port 0 is a new port each time.
func (c *checks) addresses(key string, list []string, others ...string) {
	seen := map[string]bool{}
	listen := func(key, a string) {
		_, port, _ := net.SplitHostPort(a)
		c.when(seen[a] && a != "" && port != "0", key, "%q is already used by another listener; choose another port, or remove one", a)
		seen[a] = true
	}
	for i, a := range list {
		listen(fmt.Sprintf("%s[%d]", key, i), a)
	}
	for i := 0; i+1 < len(others); i += 2 {
		listen(others[i], others[i+1])
	}
}
