package config

import (
	"fmt"
	"net"
	"time"

	"bsmtpd/mail"
)

// validator collects the errors of a Check.
type validator []error

func (v *validator) failIf(invalid bool, key, format string, args ...any) {
	if invalid {
		*v = append(*v, fmt.Errorf("%s: %s", key, fmt.Sprintf(format, args...)))
	}
}

func (v *validator) durationRange(key string, d, lo, hi time.Duration) {
	v.failIf(d < lo || d > hi, key, "%s is out of range; use %s to %s",
		mail.FormatDuration(d), mail.FormatDuration(lo), mail.FormatDuration(hi))
}

func (v *validator) sizeRange(key string, s, lo, hi mail.Size) {
	v.failIf(s < lo || s > hi, key, "%s is out of range; use %s to %s", s, lo, hi)
}

func (v *validator) domain(key, name string) {
	if _, err := mail.ParseDomain(name); err != nil {
		v.failIf(true, key, "%s", err)
	}
}

// uniqueAddresses records an error for each TCP address that occurs twice in list and others. others alternates
// keys and addresses. Port 0 never conflicts, because it selects a new port each time.
func (v *validator) uniqueAddresses(key string, list []string, others ...string) {
	seen := map[string]bool{}
	add := func(key, a string) {
		_, port, _ := net.SplitHostPort(a)
		v.failIf(seen[a] && a != "" && port != "0", key, "%q is already used by another listener; choose another port, or remove one", a)
		seen[a] = true
	}
	for i, a := range list {
		add(fmt.Sprintf("%s[%d]", key, i), a)
	}
	for i := 0; i+1 < len(others); i += 2 {
		add(others[i], others[i+1])
	}
}
