// Package probe queries external systems before a message is accepted. DNSBL looks up the client in DNS blocklists
// (dnsbl.go), DomainLists does the same for the domains in a message (domainlist.go), and Verifier verifies
// recipients with the customer's own server (callout.go). A missing answer never causes mail to be
// rejected.
package probe

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// Config holds the DNSBL, resolver and callout settings.
type Config struct {
	DNSBL    []DNSBLConfig      `key:"dnsbl" reload:"yes" doc:"DNS blocklists (DNSBL, RBL) to query for each client. The filter acts on the total weight of the lists that match; see filter.dnsbl_threshold. Empty: none."`
	Domains  []DomainListConfig `key:"dnsbl_domains" reload:"yes" doc:"DNS blocklists of domains (Spamhaus DBL, SURBL, URIBL) to query for the links and senders of inbound mail. A listing adds to the spam score. Empty: none."`
	Resolver []string           `key:"resolver" default:"" reload:"yes" doc:"DNS resolvers for DNSBL and sender lookups, as IP addresses with an optional port. Many DNSBLs block large public resolvers, so run your own. Empty: use delivery.resolver, or else the system resolvers."`
	Callouts CalloutConfig      `key:"callouts" doc:"Recipient verification callouts to customer servers."`
}

// DNSBLConfig configures one DNS blocklist.
type DNSBLConfig struct {
	Zone        string   `key:"zone" secret:"yes" default:"" doc:"DNS zone of the list, for example zen.spamhaus.org. The zone of a paid list contains the access key."`
	ZoneFile    string   `key:"zone_file" path:"read" default:"" doc:"File containing the zone. Alternative to zone."`
	Name        string   `key:"name" default:"" doc:"Display name of the list in SMTP replies, logs, metrics and notices: up to 64 letters, digits, dots, hyphens and underscores. Empty: the zone without the labels that could be a key, such as zen.dq.spamhaus.net for KEY.zen.dq.spamhaus.net."`
	Weight      float64  `key:"weight" default:"1" doc:"Weight of a listing: greater than 0, at most 100."`
	ReturnCodes []string `key:"return_codes" default:"" doc:"Return codes that count as a listing, as addresses or networks within 127.0.0.0/8, for example 127.0.0.2 or 127.0.0.0/28. See the list's documentation. Empty: all except 127.0.0.1 and 127.255.255.0/24, which are always treated as errors."`

	PolicyReturnCodes []string `key:"policy_return_codes" default:"" doc:"Return codes that only mark an access line or dynamic range, written like return_codes, or none. They count against inbound clients, but not against a customer's server. Empty: chosen by zone, usually 127.0.0.10 and 127.0.0.11 (Spamhaus PBL). Abusix has .11 and .12, and SpamRATS .36 and .37. Mailspike, DroneBL and blocklist.de have none. All codes are policy codes for UCEPROTECT levels 2 and 3, and for zones with a label such as pbl, dul or dynamic."`

	OpenRelay bool `key:"open_relay" default:"false" doc:"Whether a listing means that the address is an open relay. Customers' addresses are then looked up in this list, and a new entry opens an abuse case, which blocks the customer. For a combined list, also set return_codes. See doc/howto/port25.md."`
}

// CalloutConfig holds the settings for recipient verification callouts.
type CalloutConfig struct {
	Wait      time.Duration `key:"wait" default:"5s" reload:"yes" doc:"How long the sender waits for a callout. After that the recipient is deferred, and the callout continues in the background."`
	PerMinute int           `key:"per_minute" default:"30" reload:"yes" doc:"Maximum callouts per minute to one server, 1 to 6000. Further recipients are accepted unverified, or deferred if many in their domain are unknown. Half of the limit is then reserved for retries and other domains."`
}

// Check reports all invalid values. Each error starts with the setting's key.
func (c Config) Check() error {
	var errs []error
	seen := map[string]bool{}
	for i, l := range c.DNSBL {
		if err := l.check(); err != nil {
			errs = append(errs, fmt.Errorf("dnsbl[%d].%w", i, err))
		} else if z, _ := mail.ParseDomain(l.Zone); seen[string(z)] {
			errs = append(errs, fmt.Errorf("dnsbl[%d].zone: duplicate zone %s", i, PublicName(l.Zone)))
		} else if l.Name != "" && slices.ContainsFunc(c.DNSBL[:i], func(o DNSBLConfig) bool { return o.Name == l.Name }) {
			errs = append(errs, fmt.Errorf("dnsbl[%d].name: duplicate name %s; give each list its own name", i, l.Name))
		} else {
			seen[string(z)] = true
		}
	}
	errs = append(errs, c.checkDomainLists()...)
	if _, err := c.resolverAddrs(); err != nil {
		errs = append(errs, err)
	}
	if c.Callouts.Wait < time.Second || c.Callouts.Wait > time.Minute {
		errs = append(errs, fmt.Errorf("callouts.wait: %s is not allowed; use 1s to 1m", c.Callouts.Wait))
	}
	if c.Callouts.PerMinute < 1 || c.Callouts.PerMinute > 6000 {
		errs = append(errs, fmt.Errorf("callouts.per_minute: %d is not allowed; use 1 to 6000", c.Callouts.PerMinute))
	}
	return errors.Join(errs...)
}

func (c *DNSBLConfig) check() error {
	if z, err := mail.ParseDomain(c.Zone); err != nil || !strings.Contains(string(z), ".") {
		return errors.New("zone: not a valid DNSBL zone; use a name such as zen.spamhaus.org")
	}
	if err := c.checkName(); err != nil {
		return err
	}
	if !(c.Weight > 0 && c.Weight <= 100) {
		return fmt.Errorf("weight: %v is not allowed; use a value greater than 0 and at most 100", c.Weight)
	}
	if _, err := c.policyCodes(); err != nil {
		return err
	}
	_, err := c.returnCodes()
	return err
}

// returnCodes parses Answers. An empty result means that any non-error answer counts as a listing.
func (c *DNSBLConfig) returnCodes() ([]netip.Prefix, error) {
	return parseReturnCodes("return_codes", c.ReturnCodes)
}

// parseReturnCodes parses the value of the setting key.
func parseReturnCodes(key string, answers []string) (out []netip.Prefix, err error) {
	for _, text := range answers {
		p, err := netip.ParsePrefix(text)
		if a, aerr := netip.ParseAddr(text); aerr == nil {
			p, err = netip.PrefixFrom(a, a.BitLen()), nil
		}
		if err != nil || !loopback.Contains(p.Addr()) || p.Bits() < loopback.Bits() {
			return nil, fmt.Errorf("%s: %q is not a DNSBL return code; use a value such as 127.0.0.2 or 127.0.0.0/28", key, text)
		}
		out = append(out, p)
	}
	return out, nil
}

// DNS returns the resolver for DNSBL and sender checks: c.Resolver if set, or else fallback.
func (c *Config) DNS(fallback host.DNS) (host.DNS, error) {
	servers, err := c.resolverAddrs()
	if len(servers) == 0 || err != nil {
		return fallback, err
	}
	return host.NewDNS(servers), nil
}

// resolverAddrs parses c.Resolver. The default port is 53.
func (c *Config) resolverAddrs() (out []netip.AddrPort, err error) {
	for _, text := range c.Resolver {
		ap, err := netip.ParseAddrPort(text)
		if a, aerr := netip.ParseAddr(strings.Trim(text, "[]")); aerr == nil {
			ap, err = netip.AddrPortFrom(a, 53), nil
		}
		if err != nil || ap.Port() == 0 {
			return nil, fmt.Errorf("resolver: %q is not a valid resolver address; use a value such as 127.0.0.1 or 127.0.0.1:5353", text)
		}
		out = append(out, ap)
	}
	return out, nil
}
