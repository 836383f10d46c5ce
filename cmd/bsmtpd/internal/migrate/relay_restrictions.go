package migrate

import (
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/cmd/bsmtpd/internal/postfix"
)

// reportRelayPermissions reports the restrictions that let clients relay without mynetworks or a login. cfg is the
// configuration of a listener. Relaying needs the permission of both lists.
func (a *auditor) reportRelayPermissions(cfg *postfix.Config) {
	var granting []restriction
	for _, param := range []string{"smtpd_relay_restrictions", "smtpd_recipient_restrictions"} {
		list := readRestrictions(cfg, param)
		end := slices.IndexFunc(list, restriction.endsRelaying)
		if end < 0 {
			continue
		}
		list = slices.DeleteFunc(list[:end], func(r restriction) bool {
			return !strings.HasPrefix(r.name, "permit_tls_") && !(r.isAccessTable() && mayPermit(cfg.Peek(r.argument)))
		})
		if len(list) == 0 {
			return
		}
		granting = append(granting, list...)
	}
	for _, r := range granting {
		a.cfg.Problemf(r.Position, r.name, "%s can permit relaying, which is not translated; in a copy of main.cf, use mynetworks and permit_mynetworks for those clients, or add those domains to relay_domains", r.name)
	}
}

// clientChecks returns the client tables and policy servers that apply to mynetworks. refusing is a list that lets none of it relay, or "".
func (n *networkPlanner) clientChecks() (checks []restriction, refusing string) {
	for _, param := range restrictionLists() {
		for _, r := range n.restrictions[param] {
			if r.name == "permit_mynetworks" {
				break
			}
			if r.endsRelaying() {
				return nil, param
			}
			if r.name == "check_client_access" || r.name == "check_policy_service" && param == "smtpd_relay_restrictions" {
				checks = append(checks, r)
			}
		}
	}
	for _, word := range n.cfg.Words("postscreen_access_list") {
		if word == "permit_mynetworks" {
			break
		}
		if strings.Contains(word, ":") {
			checks = append(checks, restriction{n.cfg.Position("postscreen_access_list"), "postscreen_access_list", word})
		}
	}
	return checks, ""
}

// refusedClients returns the networks in which a client check may refuse mail.
func (n *networkPlanner) refusedClients(r restriction) (networks []netip.Prefix) {
	all := []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}
	results, complete := n.cfg.Peek(r.argument).Results() // a policy server is no table
	if !complete {
		return all
	}
	for _, e := range results {
		if alwaysPermits.MatchString(e.Value) || neutral.MatchString(e.Value) || rerouting.MatchString(e.Value) {
			continue
		}
		network, ok := parseAccessNetwork(e.Key)
		if !ok { // a host name, a regular expression or a static table
			return all
		}
		networks = append(networks, network)
	}
	return networks
}

// parseAccessNetwork is like parseNetwork, but also accepts the leading parts of an address, such as 192.0.2.
func parseAccessNetwork(key string) (netip.Prefix, bool) {
	if network, ok := parseNetwork(key); ok {
		return network, true
	}
	if octets := strings.Count(key, ".") + 1; octets < 4 {
		if addr, err := netip.ParseAddr(key + strings.Repeat(".0", 4-octets)); err == nil {
			return netip.PrefixFrom(addr, 8*octets), true
		}
	}
	addr, err := netip.ParseAddr(key + "::")
	return netip.PrefixFrom(addr, 16*(strings.Count(key, ":")+1)), err == nil
}
