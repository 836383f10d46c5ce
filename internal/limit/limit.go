// Package limit protects a node from clients that use too much of it. Buckets limits rates, Counter limits concurrent
// work, and Conns limits a server's connections. Their state is in memory and local to the node.
package limit

import (
	"net"
	"net/netip"
)

// Network returns the address range that one subscriber typically controls: an IPv4 address or an IPv6 /64. All
// invalid addresses share the zero prefix.
func Network(a netip.Addr) netip.Prefix {
	a = a.Unmap().WithZone("")
	prefix, _ := a.Prefix(min(a.BitLen(), 64))
	return prefix
}

// NetworkOf returns the Network of a connection's address, or the zero prefix for a Unix domain socket.
func NetworkOf(a net.Addr) netip.Prefix {
	addrPort, _ := netip.ParseAddrPort(a.String())
	return Network(addrPort.Addr())
}
