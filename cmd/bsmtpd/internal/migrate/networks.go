package migrate

import (
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
)

// The accounts on whose behalf the clients in mynetworks send mail. A wider network may hold customers, so only single
// hosts may send as every hosted domain.
const (
	hostsLogin    mail.Login = "mynetworks"
	networksLogin mail.Login = "mynetworks-wide"
)

// networkPlanner finds the clients that may relay without a login.
type networkPlanner struct {
	cfg             *postfix.Config
	restrictions    map[string][]restriction // by parameter
	outboundWaits   bool                     // see outbound.isWithheld
	hosts, networks []netip.Prefix           // as in Plan
	hasClients      bool                     // other hosts may relay in Postfix, even if the plan leaves them out
}

// planNetworks translates mynetworks. It grants no more than Postfix did, unless the operator accepts that.
func (n *networkPlanner) planNetworks() {
	at := n.cfg.Position("mynetworks")
	if !n.cfg.IsSet("mynetworks") {
		const text = `mynetworks is not set, so Postfix relays for its own %s; in a copy of main.cf, add the output of "postconf mynetworks"`
		if style := n.cfg.Value("mynetworks_style"); style != "host" && n.cfg.IsSet("mynetworks_style") {
			n.cfg.Problemf(n.cfg.Position("mynetworks_style"), "mynetworks_style", text, style)
		} else if style != "host" {
			n.cfg.Notef(at, text, style)
		}
		return
	}
	checks, refusing := n.clientChecks()
	if refusing != "" {
		n.cfg.Notef(at, "mynetworks is not translated, because %s does not let it relay", refusing)
		return
	}
	n.readNetworks()
	n.hasClients = len(n.hosts)+len(n.networks) > 0
	for _, r := range checks {
		n.applyClientCheck(r)
	}
	if len(n.hosts)+len(n.networks) > 0 && (!n.checkListeners() || n.outboundWaits) {
		n.cfg.Notef(at, "mynetworks is left out until the problems that concern relay networks are resolved")
		n.hosts, n.networks = nil, nil
	}
	slices.SortFunc(n.hosts, netip.Prefix.Compare)
	n.hosts = slices.Compact(n.hosts)
}

// checkListeners reports the settings of port 25 that change who may relay. It returns false if one is not accepted.
func (n *networkPlanner) checkListeners() (ok bool) {
	ok = !slices.Contains([]string{"loopback-only", "localhost"}, n.cfg.Value("inet_interfaces")) ||
		n.cfg.Problemf(n.cfg.Position("inet_interfaces"), "relay:inet_interfaces", "other hosts cannot connect to Postfix, so mynetworks may relay only if you accept this problem")
	for _, s := range n.cfg.Services() {
		for _, name := range s.Names() {
			if roleOf(s) == mxListener && decidesRelaying(name) && s.Value(name) != n.cfg.Value(name) {
				ok = n.cfg.Problemf(s.Position(name), "relay:"+name, "%s is translated only from main.cf, not as an option of listener %s; "+
					"move it there in the copied files, or accept this problem to get the relay networks of main.cf", name, s.Name) && ok
			}
		}
	}
	return ok
}

// readNetworks sets hosts and networks to the clients that match mynetworks.
func (n *networkPlanner) readNetworks() {
	var excluded []netip.Prefix
	for _, item := range n.cfg.List("mynetworks").Items {
		network, ok := parseNetwork(item.Pattern)
		name := problemName("mynetworks", item.Pattern)
		switch {
		case !ok && item.Excluded:
			n.cfg.Problemf(item.Position, name, "mynetworks: this exclusion is not an IP address or network, so it and all later networks are not translated")
			return
		case item.Pattern == "": // already reported
		case !ok && (item.Table == nil || strings.Trim(item.Pattern, "0123456789.") != ""):
			n.cfg.Problemf(item.Position, name, "mynetworks: %s is not translated; relay permission needs an IP address or network", item.Pattern)
		case !ok, item.Table != nil && item.Table.Type != "cidr" && item.Pattern != network.Addr().String():
			n.cfg.Notef(item.Position, "mynetworks: %s is not translated, because Postfix looks up only the client's own address in this table", item.Pattern)
		case !item.Excluded && (network.Addr().IsLinkLocalUnicast() || network.Addr().IsLoopback() && (network.Addr().Is6() || network.Contains(netip.AddrFrom4([4]byte{127, 0, 0, 1})))):
			n.cfg.Notef(item.Position, "mynetworks: loopback and link-local networks are not translated, because they mean the old server itself and its links")
		case item.Table == nil && (network != network.Masked() || strings.Contains(item.Pattern, ":") && item.Pattern[0] != '['):
			n.cfg.Problemf(item.Position, name, "mynetworks: Postfix fails at %s, which has host bits set or lacks brackets, so it and all later networks are not translated", item.Pattern)
			return
		case item.Excluded:
			excluded = append(excluded, network)
		default:
			if err := n.grant(network, excluded); err != nil {
				n.cfg.Problemf(item.Position, name, "mynetworks: %s is not translated: %v", item.Pattern, err)
			}
		}
	}
}

// grant adds what the exclusions leave of a network. The number of hosts is limited later, by limitHosts.
func (n *networkPlanner) grant(network netip.Prefix, excluded []netip.Prefix) error {
	if network.IsSingleIP() {
		host, err := directory.CheckRelayNetworks(subtract(network, excluded))
		n.hosts = append(n.hosts, host...)
		return err
	}
	all, err := directory.CheckRelayNetworks(slices.Concat(n.networks, subtract(network, excluded)))
	if err == nil {
		n.networks = all
	}
	return err
}

// limitHosts leaves out the hosts that do not fit in their shared account. Its existing hosts come first.
func (n *networkPlanner) limitHosts(server *Server, routes map[netip.Addr]hostRoutes) {
	isStored := func(host netip.Prefix) bool { return server.sharedAccountOf(host.Addr()) == hostsLogin }
	added := slices.DeleteFunc(slices.Clone(n.hosts), isStored)
	n.hosts = slices.DeleteFunc(n.hosts, func(host netip.Prefix) bool { return !isStored(host) })
	for _, host := range added {
		if len(n.hosts) < directory.MaxRelayNetworks {
			n.hosts = append(n.hosts, host)
			continue
		}
		addr := host.Addr()
		n.cfg.Problemf(n.cfg.Position("mynetworks"), "mynetworks:"+addr.String(),
			"mynetworks: %s is not translated, because account %s is full with %d hosts and %s; run %s",
			addr, hostsLogin, len(n.hosts), routes[addr].whyShared(), adviseServer("LOGIN", addr, ""))
	}
}

// applyClientCheck leaves out the networks with clients that a table may refuse before permit_mynetworks.
func (n *networkPlanner) applyClientCheck(r restriction) {
	refused := n.refusedClients(r)
	isWithheld := func(network netip.Prefix) bool {
		return slices.ContainsFunc(refused, network.Overlaps) && !n.cfg.Problemf(r.Position, "relay:"+network.String(),
			"%s may refuse clients in %s, so that network may relay only if you accept this problem; in a copy of main.cf, exclude such clients in mynetworks with !", r.name, network)
	}
	n.hosts, n.networks = slices.DeleteFunc(n.hosts, isWithheld), slices.DeleteFunc(n.networks, isWithheld)
}

// separateHosts takes the single hosts out of the wider networks, because two accounts cannot share an address. A host
// stays in its network if the rest would have too many parts.
func (n *networkPlanner) separateHosts() {
	n.hosts = slices.DeleteFunc(n.hosts, func(host netip.Prefix) bool {
		var rest []netip.Prefix
		for _, network := range n.networks {
			rest = append(rest, subtract(network, []netip.Prefix{host})...)
		}
		if len(rest) > directory.MaxRelayNetworks {
			n.cfg.Problemf(n.cfg.Position("mynetworks"), "mynetworks:"+host.Addr().String(), "mynetworks: %s cannot be separated from its network, so it may not send as the hosted domains", host.Addr())
			return true
		}
		n.networks = rest
		return false
	})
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
