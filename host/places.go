package host

import (
	"net"
	"net/netip"
	"sync"
)

// Places are the connections that a listener has at one time. Where all are taken, one on
// which nobody is at work makes room for whoever comes: of the network that has the most
// of them the one that has waited longest. So who holds connections and does nothing with
// them keeps nobody out, whether he has one address or some.
type Places struct {
	all  int // may be taken at one time
	each int // of them those of one network on which nobody is at work; 0: all

	mu      sync.Mutex // guards the rest, and those of each Place; nothing is closed while it is held
	turn    uint64
	taken   map[*Place]struct{}
	waiting map[netip.Prefix]int
}

// NewPlaces gives so many places, and of them each to one network at most: 0 is no bound.
func NewPlaces(all, each int) *Places {
	return &Places{all: all, each: each, taken: map[*Place]struct{}{}, waiting: map[netip.Prefix]int{}}
}

// Place is that of one connection.
type Place struct {
	of      *Places
	network netip.Prefix
	drop    func()
	work    int    // how much of it is under way
	since   uint64 // it waits, in order
}

// Enter takes a place for a connection; nil: there is none. drop closes the connection,
// if it has to make room.
func (p *Places) Enter(from net.Addr, drop func()) *Place {
	c := &Place{of: p, network: networkOf(from), drop: drop}
	p.mu.Lock()
	var goes *Place
	if p.each > 0 && p.waiting[c.network] >= p.each {
		p.mu.Unlock()
		return nil
	}
	if len(p.taken) >= p.all {
		if goes = p.idlest(); goes == nil {
			p.mu.Unlock()
			return nil
		}
		p.remove(goes)
	}
	p.taken[c] = struct{}{}
	p.wait(c)
	p.mu.Unlock()
	if goes != nil {
		goes.drop()
	}
	return c
}

// idlest is who makes room; nil: somebody is at work on all connections.
func (p *Places) idlest() (goes *Place) {
	for c := range p.taken { //deterministic: no two have waited since the same turn
		if c.work > 0 {
			continue
		}
		if goes == nil {
			goes = c
		} else if more := p.waiting[c.network] - p.waiting[goes.network]; more > 0 || more == 0 && c.since < goes.since {
			goes = c
		}
	}
	return goes
}

func (p *Places) wait(c *Place) {
	p.turn++
	c.since = p.turn
	p.waiting[c.network]++
}

func (p *Places) waited(c *Place) {
	if p.waiting[c.network]--; p.waiting[c.network] == 0 {
		delete(p.waiting, c.network)
	}
}

func (p *Places) remove(c *Place) {
	if _, there := p.taken[c]; !there {
		return
	}
	delete(p.taken, c)
	if c.work == 0 {
		p.waited(c)
	}
}

// Leave gives the place back. It may be called more than once.
func (c *Place) Leave() {
	c.of.mu.Lock()
	defer c.of.mu.Unlock()
	c.of.remove(c)
}

// SetClient counts the connection as one of another client. A reverse proxy's connection uses it
// when the client behind the proxy becomes known. It does not enforce the limit for one network.
func (c *Place) SetClient(from net.Addr) {
	network := networkOf(from)
	c.of.mu.Lock()
	defer c.of.mu.Unlock()
	if _, there := c.of.taken[c]; there && c.work == 0 {
		c.of.waited(c)
		c.of.waiting[network]++
	}
	c.network = network
}

// Work keeps the place until done is called.
func (c *Place) Work() (done func()) {
	c.shift(1)
	return sync.OnceFunc(func() { c.shift(-1) })
}

func (c *Place) shift(by int) {
	c.of.mu.Lock()
	defer c.of.mu.Unlock()
	was := c.work
	c.work += by
	if _, there := c.of.taken[c]; !there {
		return
	}
	switch {
	case was == 0:
		c.of.waited(c)
	case c.work == 0:
		c.of.wait(c)
	}
}

// networkOf is what one customer of a provider has: an address of IPv4, or a /64.
func networkOf(from net.Addr) netip.Prefix {
	at, err := netip.ParseAddrPort(from.String())
	if err != nil { // a socket of this machine
		return netip.Prefix{}
	}
	a := at.Addr().Unmap().WithZone("")
	bits := a.BitLen()
	if a.Is6() {
		bits = 64
	}
	p, _ := a.Prefix(bits)
	return p
}
