package filter

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/filter/probe"
	"bsmtpd/filter/scanner"
	"bsmtpd/mail"
)

// Config holds the settings under the configuration key "filter".
type Config struct {
	Defaults        []string `key:"defaults" default:"" reload:"yes" doc:"Default filter settings for customer domains, as KEY=VALUE, for example spam=quarantine. See doc/reference/filter-settings.md for the keys."`
	TrustedNetworks []string `key:"trusted_networks" default:"127.0.0.0/8,::1/128,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,fc00::/7" reload:"yes" doc:"IP addresses and networks of your own servers and customers. They are exempt from DNSBL checks, rate limits and greylisting."`
	UpstreamMX      []string `key:"upstream_mx" default:"" reload:"yes" doc:"IP addresses and networks of your MX hosts that pass on mail they have already accepted, such as an old server during a migration. Their mail is filtered by the client in their own Received header. They get no 5xx reply: mail is quarantined or deferred instead."`

	DNSBLThreshold float64 `key:"dnsbl_threshold" default:"2" reload:"yes" doc:"Total DNSBL weight at which a client's mail is rejected. Keep it above the weight of any single list, because every list has occasional false positives."`
	ConnectionRate int     `key:"connection_rate_limit" default:"300" reload:"yes" doc:"Maximum connections per minute from one IP address (IPv6: /64). Further connections get 421 4.7.0. 0: unlimited."`
	MessageRate    int     `key:"message_rate_limit" default:"3000" reload:"yes" doc:"Maximum messages per minute from one IP address (IPv6: /64). Further messages get 450 4.7.1. 0: unlimited."`

	QuarantineRetention time.Duration `key:"quarantine_retention" default:"720h" reload:"yes" doc:"Retention time for quarantined mail."`
	QuarantineShare     int           `key:"quarantine_share" default:"25" reload:"yes" doc:"Size of an account's quarantine, as a percentage of its quota. It does not count toward the quota. Mail that could not be inspected may use a further 100 percent."`

	DigestAt string `key:"digest_at" default:"07:00" reload:"yes" doc:"Local time at which the daily quarantine digest is sent. Customers can opt out with digest=off."`

	TrustedSealers []string `key:"trusted_arc_sealers" default:"" reload:"yes" doc:"Trusted ARC sealers (RFC 8617): domains of mailing lists and forwarders whose authentication results are accepted."`

	DMARCReports string `key:"dmarc_reports" default:"" reload:"yes" doc:"Sender and contact address for daily DMARC aggregate reports to the domains that request them (rua, RFC 7489). Its domain should have a DKIM key. If empty, no reports are sent. See doc/howto/dmarc-reports.md."`

	scanner.Config
	Probe probe.Config `key:"lookups" doc:"External checks before a message is accepted: DNSBL lookups and recipient verification."`
}

// Check reports all invalid values. Each error starts with the setting's key.
func (c Config) Check() error {
	var errs []error
	invalid := func(key, format string, args ...any) { errs = append(errs, fmt.Errorf(key+": "+format, args...)) }
	if _, err := policy.Parse(c.Defaults); err != nil {
		invalid("defaults", "%v", err)
	}
	if _, err := mail.ParseNetworks(c.TrustedNetworks); err != nil {
		invalid("trusted_networks", "%v", err)
	}
	if _, err := mail.ParseNetworks(c.UpstreamMX); err != nil {
		invalid("upstream_mx", "%v", err)
	}
	if !(c.DNSBLThreshold > 0) {
		invalid("dnsbl_threshold", "%v is not allowed; use a value greater than 0", c.DNSBLThreshold)
	}
	if c.ConnectionRate < 0 || c.MessageRate < 0 {
		invalid("connection_rate_limit", "neither connection_rate_limit nor message_rate_limit may be negative; use 0 or more")
	}
	if c.QuarantineRetention < time.Hour || c.QuarantineRetention > 10*365*24*time.Hour {
		invalid("quarantine_retention", "%s is not allowed; use 1h to 87600h", c.QuarantineRetention)
	}
	if c.QuarantineShare < 1 || c.QuarantineShare > 1000 {
		invalid("quarantine_share", "%d is not allowed; use 1 to 1000", c.QuarantineShare)
	}
	if _, err := c.DigestTime(); err != nil {
		invalid("digest_at", "%v", err)
	}
	if _, err := parseDomains(c.TrustedSealers); err != nil {
		invalid("trusted_arc_sealers", "%v", err)
	}
	if a := c.DMARCReportSender(); c.DMARCReports != "" && (a.NeedsUTF8() || !strings.Contains(string(a.Domain()), ".") || strings.HasSuffix(string(a), "]")) {
		invalid("dmarc_reports", "%q is not a usable sender; use an ASCII address such as dmarc-reports@example.net, or nothing to send no reports", c.DMARCReports)
	}
	errs = append(errs, c.Config.Check())
	if joined, ok := c.Probe.Check().(interface{ Unwrap() []error }); ok {
		for _, err := range joined.Unwrap() {
			errs = append(errs, fmt.Errorf("lookups.%w", err))
		}
	}
	return errors.Join(errs...)
}

// DMARCReportSender returns the sender of DMARC aggregate reports, or "" if they are disabled.
func (c Config) DMARCReportSender() mail.Address {
	a, _ := mail.ParseAddress(c.DMARCReports)
	return a
}

// DigestTime returns the time of day for quarantine digests, as a duration since midnight.
func (c Config) DigestTime() (time.Duration, error) {
	t, err := time.Parse("15:04", c.DigestAt)
	if err != nil {
		return 0, fmt.Errorf("%q is not a valid time of day; use 00:00 to 23:59", c.DigestAt)
	}
	return time.Duration(t.Hour())*time.Hour + time.Duration(t.Minute())*time.Minute, nil
}

func parseDomains(list []string) (out []mail.Domain, err error) {
	for _, s := range list {
		d, err := mail.ParseDomain(s)
		if err != nil {
			return nil, err
		}
		out = append(out, d)
	}
	return out, nil
}
