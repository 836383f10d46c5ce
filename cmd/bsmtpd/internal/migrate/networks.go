package migrate

import (
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// NetworksLogin is the account on whose behalf the clients in mynetworks send mail.
const NetworksLogin mail.Login = "mynetworks"

// planNetworks translates mynetworks. It never grants more than Postfix did.
func (p *planner) planNetworks() {
	if !p.cfg.IsSet("mynetworks") {
		if style := p.cfg.Value("mynetworks_style"); style != "host" {
			p.cfg.Notef(p.cfg.Position("mynetworks_style"), `mynetworks is not set, so Postfix relays for its own %s; in a copy of main.cf, add the output of "postconf mynetworks"`, style)
		}
		return
	}
	for _, param := range []string{"smtpd_relay_restrictions", "smtpd_recipient_restrictions"} {
		words := p.cfg.Words(param)
		if i := slices.IndexFunc(words, func(w string) bool {
			return w == "permit_mynetworks" || w == "reject" || strings.HasSuffix(w, "_unauth_destination")
		}); i >= 0 && words[i] != "permit_mynetworks" {
			p.cfg.Notef(p.cfg.Position("mynetworks"), "mynetworks is not translated, because %s does not let it relay", param)
			return
		}
	}
	var granted, excluded []netip.Prefix
	for _, item := range p.cfg.List("mynetworks").Items {
		network, ok := parseNetwork(item.Pattern)
		switch {
		case !ok && item.Excluded:
			p.cfg.Problemf(item.Position, "mynetworks: this exclusion is not an IP address or network, so it and all later networks are not translated")
			p.Networks = directory.FormatRelayNetworks(granted)
			return
		case item.Pattern == "": // already reported
		case !ok:
			p.cfg.Problemf(item.Position, "mynetworks: %s is not translated; relay permission needs an IP address or network", item.Pattern)
		case item.Excluded:
			excluded = append(excluded, network)
		case network.Addr().IsLoopback() && (network.Addr().Is6() || network.Contains(netip.AddrFrom4([4]byte{127, 0, 0, 1}))):
			p.cfg.Notef(item.Position, "mynetworks: loopback networks are not translated, because they mean the old server itself")
		default:
			more, err := directory.CheckRelayNetworks(slices.Concat(granted, subtract(network, excluded)))
			if err != nil {
				p.cfg.Problemf(item.Position, "mynetworks: %s is not translated: %v", item.Pattern, err)
				continue
			}
			granted = more
		}
	}
	p.Networks = directory.FormatRelayNetworks(granted)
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
