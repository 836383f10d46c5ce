package dnswatch

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"
)

// Config holds the DNS monitoring settings.
type Config struct {
	Enabled         bool          `key:"enabled" default:"true" reload:"yes" doc:"Monitor the DNS records of customer domains and notify their owners of problems. Requires api.mx_hosts and two resolvers; \"bsmtpd dns status\" shows what is missing."`
	Resolvers       []string      `key:"resolvers" default:"" reload:"yes" doc:"Addresses of at least two resolvers with a public view of DNS, with optional ports. The first working resolver handles all lookups, and the next must confirm any problem. If empty, delivery.resolver is used, or else the system resolvers."`
	ScanInterval    time.Duration `key:"interval" default:"24h" reload:"yes" doc:"How often each domain is checked. A scan checks one domain per second, or more if needed to finish within three quarters of this interval."`
	RecheckInterval time.Duration `key:"recheck_interval" default:"30m" reload:"yes" doc:"Interval between the two checks that must agree before a domain is reported as misconfigured or fixed."`
	RemindAfter     time.Duration `key:"remind_after" default:"7d" reload:"yes" doc:"Send one reminder if the records are unchanged this long after the notification. 0 disables reminders."`
	Grace           time.Duration `key:"grace" default:"3d" reload:"yes" doc:"Grace period without notifications for a newly added domain, which may still be migrating. 0 disables the grace period."`
	MaxDailyNotices int           `key:"max_daily_notifications" default:"0" reload:"yes" doc:"Maximum number of domains to send notifications for per day. Exceeding it suggests a fault on your side, so notifications are held until the number drops or you run \"bsmtpd dns send\" or \"bsmtpd dns skip\". 0 means 1% of domains, with a minimum of 25."`
}

// maxResolvers limits the resolvers used, and so the time spent on a domain whose name servers do not respond.
const maxResolvers = 4

// Check reports all invalid settings.
func (c Config) Check() error {
	const day = 24 * time.Hour
	_, err := c.parseResolvers()
	errs := []error{err}
	for _, d := range []struct {
		key         string
		v, from, to time.Duration
		allowed     string
	}{
		{"interval", c.ScanInterval, time.Second, 30 * day, "1s to 30d"},
		{"recheck_interval", c.RecheckInterval, 100 * time.Millisecond, day, "100ms to 24h"},
		{"remind_after", c.RemindAfter, 0, 365 * day, "0 to 365d"},
		{"grace", c.Grace, 0, 365 * day, "0 to 365d"},
	} {
		if d.v < d.from || d.v > d.to {
			errs = append(errs, fmt.Errorf("%s: %s is not allowed; use %s", d.key, d.v, d.allowed))
		}
	}
	if c.MaxDailyNotices < 0 {
		errs = append(errs, fmt.Errorf("max_daily_notifications: %d is not allowed; use 0 or more", c.MaxDailyNotices))
	}
	return errors.Join(errs...)
}

// parseResolvers validates c.Resolvers and returns their addresses. The default port is 53.
func (c Config) parseResolvers() (out []netip.AddrPort, err error) {
	for _, text := range c.Resolvers {
		ap, err := netip.ParseAddrPort(text)
		if a, aerr := netip.ParseAddr(text); aerr == nil {
			ap, err = netip.AddrPortFrom(a, 53), nil
		}
		switch {
		case err != nil:
			return nil, fmt.Errorf("resolvers: %q is not an IP address; use a value such as 192.0.2.53 or [2001:db8::53]:5353", text)
		case slices.Contains(out, ap):
			return nil, fmt.Errorf("resolvers: %q is listed twice; use different resolvers so that one can confirm the other", text)
		}
		out = append(out, ap)
	}
	if len(out) == 1 || len(out) > maxResolvers {
		return nil, fmt.Errorf("resolvers: %d listed; specify 2 to %d, or none", len(out), maxResolvers)
	}
	return out, nil
}
