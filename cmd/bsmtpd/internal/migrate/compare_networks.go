package migrate

import (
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
	hosts := networksRequest{login: hostsLogin, networks: uncovered(c.plan.Hosts, old.RelayNetworks)}
	switch current, _ := directory.ParseRelayNetworks(old.RelayNetworks); {
	case len(c.plan.Hosts) == 0 || slices.Contains(old.SendAs, directory.SendAsAny):
	case slices.ContainsFunc(current, func(n netip.Prefix) bool { return !n.IsSingleIP() }):
		c.plan.config.Notef(at, "the single hosts in mynetworks may not send as the hosted domains, because account %s also has wider networks; "+
			"remove each with \"bsmtpd account set %[1]s --remove-relay-network NETWORK\", and repeat this command with --overwrite", hostsLogin)
	case old.Login == "" || c.mayReplace("account "+string(hostsLogin), at, "send as", strings.Join(old.SendAs, " "), directory.SendAsAny):
		hosts.sendAs = []string{directory.SendAsAny}
	}
	c.compareRelayAccount(hosts)
	c.reportExtraNetworks()

	var taken []string // an operator may have given a network to its customer
	for _, a := range c.server.accounts {
		if a.Login != networksLogin {
			taken = append(taken, a.RelayNetworks...)
		}
	}
	wide := uncovered(c.plan.Networks, taken)
	stored := c.server.accounts[networksLogin].RelayNetworks
	if c.compareRelayAccount(networksRequest{login: networksLogin, networks: uncovered(c.plan.Networks, slices.Concat(taken, stored))}) || len(wide) > 0 && len(stored) > 0 {
		c.plan.config.Problemf(at, string(networksLogin), "mynetworks: %s may hold customers, so its clients relay as account %s, which may not send as the hosted domains; "+
			"in a copy of main.cf, list your own servers as single hosts, and accept this problem", strings.Join(wide, " "), networksLogin)
	}
}

// reportExtraNetworks reports the networks that an earlier run has allowed to relay, and this plan does not.
func (c *Changes) reportExtraNetworks() {
	planned := directory.FormatRelayNetworks(slices.Concat(c.plan.Hosts, c.plan.Networks))
	for _, login := range []mail.Login{hostsLogin, networksLogin} {
		stored, _ := directory.ParseRelayNetworks(c.server.accounts[login].RelayNetworks) // the server has validated them
		for _, network := range stored {
			if c.plan.config.IsSet("mynetworks") && len(uncovered([]netip.Prefix{network}, planned)) > 0 {
				c.plan.config.Problemf(c.plan.config.Position("mynetworks"), "relay:"+network.String(),
					"%s may relay in bsmtpd, but is not part of this plan; to remove it, run: bsmtpd account set %s --remove-relay-network %[1]s", network, login)
			}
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
