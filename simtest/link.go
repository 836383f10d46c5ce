package simtest

import (
	"net/netip"
	"time"
)

// Link is how an address is reached.
type Link struct {
	Latency time.Duration // one way
	Rate    int           // bytes per second each way; 0: no limit

	// Window is how much may be on the way and not read; then the writer waits.
	// 0: windowBytes. Between nodes it must be larger than what HTTP/2 lets be on the
	// way (1 MiB): net/http's client writes under a mutex, and in a bubble nobody may
	// wait under one.
	Window int
}

// defaultLink is a line that nobody has described.
var defaultLink = Link{Latency: 2 * time.Millisecond}

// SetLink describes the line of an address.
func (n *Net) SetLink(a netip.Addr, l Link) { n.update(func() { n.links[a] = l }) }

// SetLinkBetween describes the line between two addresses.
func (n *Net) SetLinkBetween(a, b netip.Addr, l Link) {
	n.update(func() { n.pairLinks[direction{a, b}], n.pairLinks[direction{b, a}] = l, l })
}

// linkBetween is the line between two addresses: their own, or the slower of their two.
func (n *Net) linkBetween(a, b netip.Addr) Link {
	if l, ok := n.pairLinks[direction{a, b}]; ok {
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

// direction is one direction between two addresses.
type direction struct{ from, to netip.Addr }

func (n *Net) isBlocked(from, to netip.Addr) bool {
	return n.blackholed[from] || n.blackholed[to] || n.blocked[direction{from, to}] || n.partitioned[direction{from, to}]
}

// SetBlackhole lets nothing pass to or from an address: a line that is down.
func (n *Net) SetBlackhole(a netip.Addr, on bool) { n.update(func() { n.blackholed[a] = on }) }

// SetRefusing lets an address refuse new connections, whoever listens there.
func (n *Net) SetRefusing(a netip.Addr, on bool) { n.update(func() { n.refusing[a] = on }) }

// SetBlocked lets nothing pass in one direction.
func (n *Net) SetBlocked(from, to netip.Addr, on bool) {
	n.update(func() { n.blocked[direction{from, to}] = on })
}

// Partition lets nothing pass on some ways, and ends the parting before it.
func (n *Net) Partition(blocked ...direction) {
	n.update(func() {
		clear(n.partitioned)
		for _, dir := range blocked {
			n.partitioned[dir] = true
		}
	})
}

// BlackholeConns lets nothing pass any more on the connections that an address has, and nobody says
// so, as when a router behind a dial-up line has started anew.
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

// Reset breaks all connections of an address.
func (n *Net) Reset(a netip.Addr) {
	n.reset(func(c *conn) bool { return c.local.Addr() == a || c.remote.Addr() == a })
}

// ResetBetween breaks the connections between two addresses.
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

// Heal ends all faults.
func (n *Net) Heal() {
	n.update(func() {
		clear(n.blackholed)
		clear(n.refusing)
		clear(n.blocked)
		clear(n.partitioned)
	})
}
