package migrate

import (
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// The accounts on whose behalf the clients in mynetworks send mail. A wider network may hold customers, so only single
// hosts may send as every hosted domain.
const (
	hostsLogin    mail.Login = "mynetworks"
	networksLogin mail.Login = "mynetworks-wide"
)

// planNetworks translates mynetworks. It grants no more than Postfix did, unless the operator accepts that.
func (p *planner) planNetworks() {
	at := p.cfg.Position("mynetworks")
	if !p.cfg.IsSet("mynetworks") {
		const text = `mynetworks is not set, so Postfix relays for its own %s; in a copy of main.cf, add the output of "postconf mynetworks"`
		if style := p.cfg.Value("mynetworks_style"); style != "host" && p.cfg.IsSet("mynetworks_style") {
			p.cfg.Problemf(p.cfg.Position("mynetworks_style"), "mynetworks_style", text, style)
		} else if style != "host" {
			p.cfg.Notef(at, text, style)
		}
		return
	}
	checks, refusing := p.clientChecks()
	if refusing != "" {
		p.cfg.Notef(at, "mynetworks is not translated, because %s does not let it relay", refusing)
		return
	}
	p.readNetworks()
	for _, r := range checks {
		p.applyClientCheck(r)
	}
	if hasNetworks := len(p.Hosts)+len(p.Networks) > 0; hasNetworks && (!p.checkListeners() || p.outbound.isWithheld()) {
		p.cfg.Notef(at, "mynetworks is left out until the problems that concern relay networks are resolved")
		p.Hosts, p.Networks = nil, nil
	}
	p.separateHosts()
}

// checkListeners reports the settings of port 25 that change who may relay. It returns false if one is not accepted.
func (p *planner) checkListeners() (ok bool) {
	ok = !slices.Contains([]string{"loopback-only", "localhost"}, p.cfg.Value("inet_interfaces")) ||
		p.cfg.Problemf(p.cfg.Position("inet_interfaces"), "relay:inet_interfaces", "other hosts cannot connect to Postfix, so mynetworks may relay only if you accept this problem")
	for _, s := range p.cfg.Services() {
		for _, name := range s.Names() {
			if roleOf(s) == mxListener && decidesRelaying(name) && s.Value(name) != p.cfg.Value(name) {
				ok = p.cfg.Problemf(s.Position(name), "relay:"+name, "%s is translated only from main.cf, not as an option of listener %s; "+
					"move it there in the copied files, or accept this problem to get the relay networks of main.cf", name, s.Name) && ok
			}
		}
	}
	return ok
}

// readNetworks sets Hosts and Networks to the clients that match mynetworks.
func (p *planner) readNetworks() {
	var excluded []netip.Prefix
	for _, item := range p.cfg.List("mynetworks").Items {
		network, ok := parseNetwork(item.Pattern)
		name := problemName("mynetworks", item.Pattern)
		switch {
		case !ok && item.Excluded:
			p.cfg.Problemf(item.Position, name, "mynetworks: this exclusion is not an IP address or network, so it and all later networks are not translated")
			return
		case item.Pattern == "": // already reported
		case !ok:
			p.cfg.Problemf(item.Position, name, "mynetworks: %s is not translated; relay permission needs an IP address or network", item.Pattern)
		case item.Table != nil && item.Table.Type != "cidr" && item.Pattern != network.Addr().String():
			p.cfg.Notef(item.Position, "mynetworks: %s is not translated, because Postfix looks up only the client's own address in this table", item.Pattern)
		case !item.Excluded && (network.Addr().IsLinkLocalUnicast() || network.Addr().IsLoopback() && (network.Addr().Is6() || network.Contains(netip.AddrFrom4([4]byte{127, 0, 0, 1})))):
			p.cfg.Notef(item.Position, "mynetworks: loopback and link-local networks are not translated, because they mean the old server itself and its links")
		case item.Table == nil && (network != network.Masked() || strings.Contains(item.Pattern, ":") && item.Pattern[0] != '['):
			p.cfg.Problemf(item.Position, name, "mynetworks: Postfix fails at %s, which has host bits set or lacks brackets, so it and all later networks are not translated", item.Pattern)
			return
		case item.Excluded:
			excluded = append(excluded, network)
		default:
			granted := &p.Networks
			if network.IsSingleIP() {
				granted = &p.Hosts
			}
			more, err := directory.CheckRelayNetworks(slices.Concat(*granted, subtract(network, excluded)))
			if err != nil {
				p.cfg.Problemf(item.Position, name, "mynetworks: %s is not translated: %v", item.Pattern, err)
				continue
			}
			*granted = more
		}
	}
}

// applyClientCheck leaves out the networks with clients that a table may refuse before permit_mynetworks.
func (p *planner) applyClientCheck(r restriction) {
	refused := p.refusedClients(r)
	isWithheld := func(network netip.Prefix) bool {
		return slices.ContainsFunc(refused, network.Overlaps) && !p.cfg.Problemf(r.Position, "relay:"+network.String(),
			"%s may refuse clients in %s, so that network may relay only if you accept this problem; in a copy of main.cf, exclude such clients in mynetworks with !", r.name, network)
	}
	p.Hosts, p.Networks = slices.DeleteFunc(p.Hosts, isWithheld), slices.DeleteFunc(p.Networks, isWithheld)
}

// separateHosts takes the single hosts out of the wider networks, because two accounts cannot share an address. A host
// stays in its network if the rest would have too many parts.
func (p *planner) separateHosts() {
	p.Hosts = slices.DeleteFunc(p.Hosts, func(host netip.Prefix) bool {
		var rest []netip.Prefix
		for _, network := range p.Networks {
			rest = append(rest, subtract(network, []netip.Prefix{host})...)
		}
		if len(rest) > directory.MaxRelayNetworks {
			p.cfg.Problemf(p.cfg.Position("mynetworks"), "mynetworks:"+host.Addr().String(), "mynetworks: %s cannot be separated from its network, so it may not send as the hosted domains", host.Addr())
			return true
		}
		p.Networks = rest
		return false
	})
}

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
		taken = append(taken, a.RelayNetworks...)
	}
	if wide := uncovered(c.plan.Networks, taken); c.compareRelayAccount(networksRequest{login: networksLogin, networks: wide}) {
		c.plan.config.Problemf(at, string(networksLogin), "mynetworks: %s may hold customers, so its clients relay as account %s, which may not send as the hosted domains; "+
			"in a copy of main.cf, list your own servers as single hosts", strings.Join(wide, " "), networksLogin)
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

// parseNetwork parses an address or network, in which an IPv6 address may be in brackets.
func parseNetwork(s string) (netip.Prefix, bool) {
	s = strings.NewReplacer("[", "", "]", "").Replace(s)
	network, err := netip.ParsePrefix(s)
	if addr, addrErr := netip.ParseAddr(s); addrErr == nil {
		network, err = addr.Prefix(addr.BitLen())
	}
	const mappedBits = 96
	if err == nil && network.Addr().Is4In6() && network.Bits() >= mappedBits {
		network = netip.PrefixFrom(network.Addr().Unmap(), network.Bits()-mappedBits)
	}
	return network, err == nil
}

// subtract returns the parts of network that are outside all of excluded.
func subtract(network netip.Prefix, excluded []netip.Prefix) []netip.Prefix {
	excluded = slices.DeleteFunc(slices.Clone(excluded), func(x netip.Prefix) bool { return !x.Overlaps(network) })
	if len(excluded) == 0 {
		return []netip.Prefix{network}
	}
	if slices.ContainsFunc(excluded, func(x netip.Prefix) bool { return x.Bits() <= network.Bits() }) {
		return nil
	}
	bits, upper := network.Bits(), network.Masked().Addr().AsSlice()
	upper[bits/8] |= 0x80 >> (bits % 8)
	upperAddr, _ := netip.AddrFromSlice(upper)
	return append(subtract(netip.PrefixFrom(network.Masked().Addr(), bits+1), excluded), subtract(netip.PrefixFrom(upperAddr, bits+1), excluded)...)
}
