package simnet

import (
	"math/rand/v2"
	"net/netip"
	"time"
)

// Link describes the speed of a simulated network link.
type Link struct {
	Latency time.Duration // one-way delay
	Rate    int           // bytes per second in each direction; 0 for unlimited

	// Window is the number of unread bytes at which the writer blocks. Zero means windowBytes. Between nodes it
	// must exceed the HTTP/2 flow control window (1 MiB), because the net/http client holds a mutex while it
	// writes, and blocking with a mutex held can hang a synctest bubble.
	Window int
}

// defaultLink applies to addresses for which SetLink was not called.
var defaultLink = Link{Latency: 2 * time.Millisecond}

// SetLink sets the link of an address. Existing connections are not affected.
func (n *Net) SetLink(a netip.Addr, l Link) { n.update(func() { n.links[a] = l }) }

// SetLinkBetween sets the link between two addresses, overriding their individual links.
func (n *Net) SetLinkBetween(a, b netip.Addr, l Link) {
	n.update(func() { n.pairLinks[Direction{a, b}], n.pairLinks[Direction{b, a}] = l, l })
}

// linkBetween returns the link set for the pair a and b, or else the slower combination of their individual links.
func (n *Net) linkBetween(a, b netip.Addr) Link {
	if l, ok := n.pairLinks[Direction{a, b}]; ok {
		return l
	}
	get := func(a netip.Addr) Link {
		if l, ok := n.links[a]; ok {
			return l
		}
		return defaultLink
	}
	x, y := get(a), get(b)
	l := Link{Latency: max(x.Latency, y.Latency), Rate: x.Rate, Window: max(x.Window, y.Window)}
	if l.Rate == 0 || y.Rate > 0 && y.Rate < l.Rate {
		l.Rate = y.Rate
	}
	return l
}

// UsesOnly reports whether l is the link between a and b, both for new connections and for the open ones.
func (n *Net) UsesOnly(a, b netip.Addr, l Link) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.local.Addr() == a && c.remote.Addr() == b && c.out.link != l {
			return false
		}
	}
	return n.linkBetween(a, b) == l
}

// Loss describes the packet loss on a link.
type Loss struct {
	Share float64 // of the packets in each direction, from 0 to 1
	Seed  uint64
}

// SetLoss sets the loss between two addresses, also for existing connections. It only affects TCP, as a delay.
func (n *Net) SetLoss(a, b netip.Addr, l Loss) {
	n.update(func() {
		n.losses[Direction{a, b}] = l
		n.losses[Direction{b, a}] = l
		for c := range n.conns {
			n.applyLoss(c)
		}
	})
}

// applyLoss sets the loss of the data that c sends. The caller must hold n.mu.
func (n *Net) applyLoss(c *conn) {
	l := n.losses[Direction{c.local.Addr(), c.remote.Addr()}]
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	if l.Share != c.out.lossShare {
		c.out.lossShare = l.Share
		c.out.lossRand = rand.New(rand.NewPCG(l.Seed, uint64(c.local.Port())<<16|uint64(c.remote.Port())))
	}
}

// Direction identifies the traffic from one address to another.
type Direction struct{ From, To netip.Addr }

func (n *Net) isBlocked(from, to netip.Addr) bool {
	return n.blackholed[from] || n.blackholed[to] || n.blocked[Direction{from, to}] || n.partitioned[Direction{from, to}]
}

// SetBlackhole sets whether all traffic to and from an address is dropped, as if its link were down.
func (n *Net) SetBlackhole(a netip.Addr, on bool) { n.update(func() { n.blackholed[a] = on }) }

// IsBlackholed reports whether SetBlackhole is in effect for an address.
func (n *Net) IsBlackholed(a netip.Addr) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.blackholed[a]
}

// SetRefusing sets whether an address refuses new connections, even if it has a listener.
func (n *Net) SetRefusing(a netip.Addr, on bool) { n.update(func() { n.refusing[a] = on }) }

// SetFirewalled sets whether TCP traffic to a port is dropped, also on existing connections. The connections that its
// machine opens are not affected.
func (n *Net) SetFirewalled(a netip.AddrPort, on bool) { n.update(func() { n.firewalled[a] = on }) }

// SetBlocked sets whether traffic in one direction is dropped.
func (n *Net) SetBlocked(from, to netip.Addr, on bool) {
	n.update(func() { n.blocked[Direction{from, to}] = on })
}

// Partition drops traffic in the given directions. It replaces the previous partition.
func (n *Net) Partition(blocked ...Direction) {
	n.update(func() {
		clear(n.partitioned)
		for _, dir := range blocked {
			n.partitioned[dir] = true
		}
	})
}

// BlackholeConns silently and permanently drops all traffic on an address's existing connections, as when a dial-up
// customer's router has rebooted.
func (n *Net) BlackholeConns(a netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := time.Now()
	for c := range n.conns {
		if c.local.Addr() == a || c.remote.Addr() == a {
			c.out.block(now)
			c.out.update(func() { c.out.blackholed = true })
		}
	}
}

// Reset resets all connections of an address.
func (n *Net) Reset(a netip.Addr) {
	n.reset(func(c *conn) bool { return c.local.Addr() == a || c.remote.Addr() == a })
}

// ResetBetween resets all connections between two addresses.
func (n *Net) ResetBetween(a, b netip.Addr) {
	n.reset(func(c *conn) bool {
		return c.local.Addr() == a && c.remote.Addr() == b || c.local.Addr() == b && c.remote.Addr() == a
	})
}

func (n *Net) reset(match func(*conn) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := time.Now()
	for c := range n.conns {
		if match(c) {
			c.in.update(func() { c.in.reset(now) })
			c.out.update(func() { c.out.reset(now) })
		}
	}
}

// Heal undoes SetBlackhole, SetRefusing, SetFirewalled, SetBlocked and Partition for all addresses.
func (n *Net) Heal() {
	n.update(func() {
		clear(n.blackholed)
		clear(n.refusing)
		clear(n.firewalled)
		clear(n.blocked)
		clear(n.partitioned)
	})
}
