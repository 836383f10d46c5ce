package migrate

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// networksRequest adds relay networks to an account, and the account itself if it is new.
type networksRequest struct {
	login    mail.Login
	networks []string
	sendAs   []string // nil for no change
}

// compareNetworks adds the hosts and networks in mynetworks that may not relay yet.
func (c *Changes) compareNetworks() {
	at := c.plan.config.Position("mynetworks")
	old := c.server.accounts[hostsLogin]
	hosts := networksRequest{login: hostsLogin, networks: uncovered(c.hostsOutsideWideNetworks(), old.RelayNetworks)}
	switch current, _ := directory.ParseRelayNetworks(old.RelayNetworks); {
	case len(c.plan.Hosts) == 0 || slices.Contains(old.SendAs, directory.SendAsAny):
	case slices.ContainsFunc(current, func(n netip.Prefix) bool { return !n.IsSingleIP() }):
		c.plan.config.Notef(at, "the single hosts in mynetworks may not send as the hosted domains, because account %s also has wider networks; "+
			"remove each with \"bsmtpd account set %[1]s --remove-relay-network NETWORK\", and repeat this command with --overwrite", hostsLogin)
	case old.Login == "" || c.mayReplace("account "+string(hostsLogin), at, "send as", strings.Join(old.SendAs, " "), directory.SendAsAny):
		hosts.sendAs = []string{directory.SendAsAny}
	}
	if !c.compareRelayAccount(hosts) {
		hosts.networks = nil
	}
	c.reportSharedHosts(hosts.networks)
	c.reportExtraNetworks()

	var taken []string // an operator may have given a network to its customer
	for _, a := range c.server.accounts {
		if a.Login != networksLogin {
			taken = append(taken, a.RelayNetworks...)
		}
	}
	wide := c.withoutServers(uncovered(c.plan.Networks, taken))
	stored := c.server.accounts[networksLogin].RelayNetworks
	missing := c.withoutServers(uncovered(c.plan.Networks, slices.Concat(taken, stored)))
	hasWide := len(wide) > 0 && len(stored) > 0
	if c.compareRelayAccount(networksRequest{login: networksLogin, networks: missing}) || hasWide {
		c.plan.config.Problemf(at, string(networksLogin), "mynetworks: %s may hold customers, so its clients relay as account %s, "+
			"which may not send as the hosted domains (%s); in a copy of main.cf, list your own servers as single hosts, "+
			"and accept this problem", strings.Join(wide, " "), networksLogin, foreignSenderEffect)
	}
}

// hostsOutsideWideNetworks returns the planned single hosts. It omits and reports a host that an earlier run has
// included in a wider network, because the server would refuse it.
func (c *Changes) hostsOutsideWideNetworks() []netip.Prefix {
	wide, _ := directory.ParseRelayNetworks(c.server.accounts[networksLogin].RelayNetworks) // the server has validated them
	return slices.DeleteFunc(slices.Clone(c.plan.Hosts), func(host netip.Prefix) bool {
		i := slices.IndexFunc(wide, host.Overlaps)
		if i >= 0 {
			c.plan.config.Problemf(c.plan.config.Position("mynetworks"), "mynetworks:"+host.Addr().String(),
				`mynetworks: %s already relays as account %s; to separate it, run "bsmtpd account set %[2]s --remove-relay-network %s" `+
					"and repeat this command with --overwrite; that network cannot relay in between", host.Addr(), networksLogin, wide[i])
		}
		return i >= 0
	})
}

// withoutServers removes the networks that consist only of sending servers. A server may lie within another account's
// network, but cannot be equal to it.
func (c *Changes) withoutServers(networks []string) []string {
	servers := slices.Concat(hostPrefixes(c.plan.SendingServers), hostPrefixes(c.server.sendingServers))
	return slices.DeleteFunc(networks, func(text string) bool {
		network, _ := parseNetwork(text)
		return len(subtract(network, servers)) == 0
	})
}

// hostPrefixes returns the keys of a map as networks, in order.
func hostPrefixes[V any](hosts map[netip.Addr]V) (networks []netip.Prefix) {
	for _, addr := range slices.SortedFunc(maps.Keys(hosts), netip.Addr.Compare) {
		networks = append(networks, hostPrefix(addr))
	}
	return networks
}

// reportExtraNetworks reports the clients that an earlier run has allowed to relay, and this plan does not.
func (c *Changes) reportExtraNetworks() {
	cfg := c.plan.config
	planned := slices.Concat(c.plan.Hosts, c.plan.Networks, hostPrefixes(c.plan.SendingServers))
	check := func(network netip.Prefix, command string) {
		if cfg.IsSet("mynetworks") && len(subtract(network, planned)) > 0 {
			cfg.Problemf(cfg.Position("mynetworks"), "relay:"+network.String(),
				"%s may relay in bsmtpd, but is not part of this plan; to remove it, run: %s", network, command)
		}
	}
	for _, login := range []mail.Login{hostsLogin, networksLogin} {
		stored, _ := directory.ParseRelayNetworks(c.server.accounts[login].RelayNetworks) // the server has validated them
		for _, network := range stored {
			check(network, fmt.Sprintf("bsmtpd account set %s --remove-relay-network %s", login, network))
		}
	}
	for _, host := range hostPrefixes(c.server.sendingServers) {
		if s := c.server.sendingServers[host.Addr()]; isMigrated(s) && c.plan.Accounts[s.Account] != nil {
			check(host, fmt.Sprintf("bsmtpd relay server remove %s %s", s.Account, s.Server))
		}
	}
}

// compareRelayAccount plans r, and reports whether it adds networks.
func (c *Changes) compareRelayAccount(r networksRequest) bool {
	object, at := "account "+string(r.login), c.plan.config.Position("mynetworks")
	switch old, exists := c.server.accounts[r.login]; {
	case !exists && (len(r.networks) == 0 || c.wasRemoved("account/"+string(r.login), object, at)):
		return false
	case !exists:
		c.note(Add, object, at, "plan paid%s, relay networks %s", describeMailbox(nil, r.sendAs), strings.Join(r.networks, " "))
	case len(r.networks) > 0 && !c.mayReplace(object, at, "relay networks", strings.Join(old.RelayNetworks, " "), strings.Join(slices.Concat(old.RelayNetworks, r.networks), " ")):
		c.plan.config.Notef(at, "%s may not relay; to allow it, run for each: bsmtpd account set %s --add-relay-network NETWORK", strings.Join(r.networks, " "), r.login)
		r.networks = nil
	}
	if len(r.networks)+len(r.sendAs) > 0 {
		c.networks = append(c.networks, r)
	}
	return len(r.networks) > 0
}

// uncovered returns the parts of networks that are outside all of the stored relay networks.
func uncovered(networks []netip.Prefix, stored []string) (out []string) {
	var covered []netip.Prefix
	for _, text := range stored {
		if network, ok := parseNetwork(text); ok {
			covered = append(covered, network)
		}
	}
	for _, network := range networks {
		out = append(out, directory.FormatRelayNetworks(subtract(network, covered))...)
	}
	return out
}
