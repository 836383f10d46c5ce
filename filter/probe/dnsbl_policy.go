package probe

import (
	"net/netip"
	"slices"
	"strings"
)

// A policy listing says that an address should not send mail directly, for example because it belongs to an access
// line. It covers whole networks, so it says nothing about what the address has sent.

// policyLabels are the zone labels of lists that hold only policy listings. UCEPROTECT's levels 2 and 3 list whole
// networks and providers.
const policyLabels = "pbl dul duhl dyna dynamic dynip dialup dialups noptr dnsbl-2 dnsbl-3"

// noPolicyAnswers is the value of policy_return_codes for a list without policy listings.
const noPolicyAnswers = "none"

// policyCodes returns the return codes that denote a policy listing.
func (c *DNSBLConfig) policyCodes() ([]netip.Prefix, error) {
	answers := c.PolicyReturnCodes
	switch {
	case len(answers) == 0:
		answers = defaultPolicyAnswers(c.Zone)
	case slices.Equal(answers, []string{noPolicyAnswers}):
		answers = nil
	}
	return parseReturnCodes("policy_return_codes", answers)
}

// defaultPolicyAnswers returns the policy codes of well-known lists. Any other zone gets those of the Spamhaus PBL,
// because it may be a local mirror.
func defaultPolicyAnswers(zone string) []string {
	zone = strings.ToLower(zone)
	labels := strings.Split(zone, ".")
	hasLabel := func(words string) bool {
		return slices.ContainsFunc(strings.Fields(words), func(w string) bool { return slices.Contains(labels, w) })
	}
	switch {
	case hasLabel(policyLabels):
		return []string{loopback.String()}
	case hasLabel("abusix"): // generic or missing reverse DNS
		return []string{"127.0.0.11", "127.0.0.12"}
	case hasLabel("spamrats"): // RATS-Dyna and RATS-NoPtr
		return []string{"127.0.0.36", "127.0.0.37"}
	case hasLabel("mailspike dronebl") || strings.HasSuffix(strings.TrimSuffix(zone, "."), ".blocklist.de"): // they use the PBL's codes for abuse
		return nil
	}
	return []string{"127.0.0.10", "127.0.0.11"}
}

// isAbuseListing reports whether any of the answers that list an address is not a policy listing.
func (l *blockList) isAbuseListing(answers []netip.Addr) bool {
	return slices.ContainsFunc(answers, func(a netip.Addr) bool { return !matchesCode(l.policyCodes, a) })
}
