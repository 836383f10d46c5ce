package filter

import (
	"errors"
	"fmt"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/filter/probe"
	"bsmtpd/filter/scanner"
	"bsmtpd/mail"
)

// Config are the settings of the filter, under the key filter.
type Config struct {
	Defaults []string `key:"defaults" default:"" reload:"yes" doc:"What customers' domains want that do not say it themselves, as KEY=VALUE, for example spam=quarantine. All keys are in doc/filter.md."`
	Trusted  []string `key:"trusted" default:"127.0.0.0/8,::1/128,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,fc00::/7" reload:"yes" doc:"Addresses and networks of your own servers and customers. They are in no block list, come as often as they like, and are never asked to come again because nobody knows them."`

	RefuseAt    float64 `key:"refuse_at" default:"2" reload:"yes" doc:"Sum of the weights of DNS block lists from which a client's mail is refused. One list alone should not reach it: each has some day had a large provider."`
	Connections int     `key:"connections" default:"300" reload:"yes" doc:"Connections that one address (IPv6: /64) may begin in a minute; more get 421 4.7.0. 0: any number."`
	Messages    int     `key:"messages" default:"3000" reload:"yes" doc:"Messages that one address (IPv6: /64) may begin in a minute; more get 450 4.7.1. 0: any number."`

	QuarantineLife  time.Duration `key:"quarantine_life" default:"720h" reload:"yes" doc:"How long mail stays in quarantine."`
	QuarantineShare int           `key:"quarantine_share" default:"25" reload:"yes" doc:"Size of an account's quarantine, in percent of its quota. It does not count towards the quota. Mail that could not be inspected may use a further 100 percent."`

	DigestAt string `key:"digest_at" default:"07:00" reload:"yes" doc:"When customers hear of what has come into their quarantine since the day before, by this computer's clock. A customer who does not want to hear sets digest=off."`

	Sealers []string `key:"sealers" default:"" reload:"yes" doc:"Domains of mailing lists and forwarders that are believed when they say that mail was genuine before they passed it on (ARC, RFC 8617)."`

	scanner.Config
	Probe probe.Config `key:"ask" doc:"Questions to others before a message is taken: DNS block lists, and customers' servers."`
}

// Check reports every impossible value; each text begins with its key.
func (c Config) Check() error {
	var errs []error
	bad := func(key, format string, args ...any) { errs = append(errs, fmt.Errorf(key+": "+format, args...)) }
	if _, err := policy.Parse(c.Defaults); err != nil {
		bad("defaults", "%v", err)
	}
	if _, err := mail.ParseNetworks(c.Trusted); err != nil {
		bad("trusted", "%v", err)
	}
	if !(c.RefuseAt > 0) {
		bad("refuse_at", "%v is not allowed; use more than 0", c.RefuseAt)
	}
	if c.Connections < 0 || c.Messages < 0 {
		bad("connections", "and messages: use 0 or more")
	}
	if c.QuarantineLife < time.Hour || c.QuarantineLife > 10*365*24*time.Hour {
		bad("quarantine_life", "%s is not allowed; use 1h to 87600h", c.QuarantineLife)
	}
	if c.QuarantineShare < 1 || c.QuarantineShare > 1000 {
		bad("quarantine_share", "%d is not allowed; use 1 to 1000", c.QuarantineShare)
	}
	if _, err := c.DigestTime(); err != nil {
		bad("digest_at", "%v", err)
	}
	if _, err := parseDomains(c.Sealers); err != nil {
		bad("sealers", "%v", err)
	}
	errs = append(errs, c.Config.Check())
	if joined, ok := c.Probe.Check().(interface{ Unwrap() []error }); ok {
		for _, err := range joined.Unwrap() {
			errs = append(errs, fmt.Errorf("ask.%w", err))
		}
	}
	return errors.Join(errs...)
}

// DigestTime is how long after midnight digests are written.
func (c Config) DigestTime() (time.Duration, error) {
	t, err := time.Parse("15:04", c.DigestAt)
	if err != nil {
		return 0, fmt.Errorf("%q is no time of day; use 00:00 to 23:59", c.DigestAt)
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
