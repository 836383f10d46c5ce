package probe

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// maxDomainLists is the maximum number of configured domain lists.
const maxDomainLists = 10

var (
	spamhausAddressZone = regexp.MustCompile(`(^|\.)(zen|sbl|xbl|pbl|sbl-xbl|authbl)(\.dq)?\.spamhaus\.(org|net)$`)
	dblRange            = netip.MustParsePrefix("127.0.1.0/24")
)

// DomainListConfig configures one DNS blocklist of domains.
type DomainListConfig struct {
	Zone        string   `key:"zone" secret:"yes" default:"" doc:"DNS zone of the list, for example dbl.spamhaus.org, multi.surbl.org or multi.uribl.com. The zone of a paid list contains the access key."`
	ZoneFile    string   `key:"zone_file" path:"read" default:"" doc:"File containing the zone. Alternative to zone."`
	Name        string   `key:"name" default:"" doc:"Display name of the list in reasons, logs and metrics: up to 64 letters, digits, dots, hyphens and underscores. Empty: the zone without the labels that could be a key."`
	Type        string   `key:"type" default:"" doc:"Meaning of the return codes: dbl, surbl, uribl, or generic, for which every code is a listing. Set it for a local mirror. Empty: chosen by zone."`
	Score       float64  `key:"score" default:"6" doc:"Spam score of a listing: greater than 0, at most 100. Weaker listings, such as abused legitimate sites, get a fraction of it."`
	ReturnCodes []string `key:"return_codes" default:"" doc:"Return codes that count as a listing, as addresses or networks within 127.0.0.0/8. Empty: all that the type defines."`
	Mask        int      `key:"mask" default:"0" doc:"For a list whose return code is a bitmask: the sum of the bits of the last octet that count as a listing, up to 255. 0: all that the type defines."`
}

// asDNSBL returns the settings that c has in common with a list of addresses.
func (c *DomainListConfig) asDNSBL() DNSBLConfig {
	return DNSBLConfig{Zone: c.Zone, Name: c.Name, ReturnCodes: c.ReturnCodes, Weight: 1}
}

// listType returns the configured type, or else the one that the zone implies.
func (c *DomainListConfig) listType() string {
	zone := "." + strings.TrimSuffix(strings.ToLower(c.Zone), ".")
	implied := typeGeneric
	switch {
	case strings.Contains(zone, ".dbl.") && strings.Contains(zone, ".spamhaus."):
		implied = typeDBL
	case strings.Contains(zone, ".surbl."):
		implied = typeSURBL
	case strings.HasSuffix(zone, ".uribl.com"):
		implied = typeURIBL
	}
	return cmp.Or(strings.ToLower(c.Type), implied)
}

func (c *DomainListConfig) check() error {
	common := c.asDNSBL()
	zone, err := mail.ParseDomain(c.Zone)
	switch {
	case err != nil || !strings.Contains(string(zone), "."):
		return errors.New("zone: not a valid zone; use a name such as dbl.spamhaus.org")
	case spamhausAddressZone.MatchString(string(zone)):
		return errors.New("zone: this list contains IP addresses; move it to filter.lookups.dnsbl, or use dbl.spamhaus.org for domains")
	case !slices.Contains([]string{typeDBL, typeSURBL, typeURIBL, typeGeneric}, c.listType()):
		return fmt.Errorf("type: %q is not a type of list; use dbl, surbl, uribl or generic", c.Type)
	case !(c.Score > 0 && c.Score <= 100):
		return fmt.Errorf("score: %v is not allowed; use a value greater than 0 and at most 100", c.Score)
	case c.Mask < 0 || c.Mask > 255:
		return fmt.Errorf("mask: %d is not allowed; use 0 to 255", c.Mask)
	}
	if codes, _ := common.returnCodes(); c.listType() == typeDBL && len(codes) > 0 && !slices.ContainsFunc(codes, dblRange.Overlaps) {
		return fmt.Errorf("return_codes: Spamhaus DBL returns only codes in %s; remove return_codes to count all of its listings", dblRange)
	}
	return common.check()
}

// checkDomainLists returns the errors in c.Domains.
func (c *Config) checkDomainLists() (errs []error) {
	if len(c.Domains) > maxDomainLists {
		return []error{fmt.Errorf("dnsbl_domains: %d lists are too many; use at most %d", len(c.Domains), maxDomainLists)}
	}
	for i, l := range c.Domains {
		sameZone := func(o DomainListConfig) bool {
			return strings.EqualFold(strings.TrimSuffix(o.Zone, "."), strings.TrimSuffix(l.Zone, "."))
		}
		if err := l.check(); err != nil {
			errs = append(errs, fmt.Errorf("dnsbl_domains[%d].%w", i, err))
		} else if slices.ContainsFunc(c.Domains[:i], sameZone) {
			errs = append(errs, fmt.Errorf("dnsbl_domains[%d].zone: duplicate zone %s", i, PublicName(l.Zone)))
		} else if l.Name != "" && slices.ContainsFunc(c.Domains[:i], func(o DomainListConfig) bool { return o.Name == l.Name }) {
			errs = append(errs, fmt.Errorf("dnsbl_domains[%d].name: duplicate name %s; give each list its own name", i, l.Name))
		}
	}
	return errs
}
