package host

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
)

// crowd are connections and who of them had to go.
type crowd struct {
	*Places
	gone []string
}

func (c *crowd) enter(from string) *Place {
	return c.Enter(net.TCPAddrFromAddrPort(netip.MustParseAddrPort(from)), func() { c.gone = append(c.gone, from) })
}

func (c *crowd) went(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(c.gone, want) {
		t.Errorf("gone are %v, want %v", c.gone, want)
	}
	c.gone = nil
}

func TestWhoWaitsMakesRoom(t *testing.T) {
	c := &crowd{Places: NewPlaces(4, 0)}
	hook := c.enter("192.0.2.1:1")
	first := c.enter("[2001:db8::1]:1")
	c.enter("[2001:db8::2]:1") // the same /64, and so the same customer
	c.enter("198.51.100.1:1")
	c.went(t)
	c.enter("203.0.113.1:1")
	c.went(t, "[2001:db8::1]:1")
	first.Leave() // the connection was closed, and its place is another's

	// All have one now: who has waited longest goes, unless he is at work.
	done := hook.Work()
	c.enter("203.0.113.2:1")
	c.went(t, "[2001:db8::2]:1")
	done()
	done()
	for i := range 4 { // the hook has waited since a moment ago
		c.enter(fmt.Sprint("203.0.113.3:", i))
	}
	c.went(t, "198.51.100.1:1", "203.0.113.1:1", "203.0.113.3:0", "203.0.113.3:1")
}

func TestWorkKeepsItsPlace(t *testing.T) {
	c := &crowd{Places: NewPlaces(2, 0)}
	one, two := c.enter("192.0.2.1:1"), c.enter("192.0.2.1:2")
	first, second, third := one.Work(), one.Work(), two.Work()
	first()
	if c.enter("192.0.2.2:1") != nil {
		t.Error("a place of somebody who is at work was taken")
	}
	second()
	if c.enter("192.0.2.2:1") == nil {
		t.Error("a place without work was not taken")
	}
	c.went(t, "192.0.2.1:1")
	third()
	two.Leave()
	if c.enter("192.0.2.2:2") == nil {
		t.Error("a place that became free was not given again")
	}
	c.went(t)
}

func TestOneNetworkHasAPartOfThePlaces(t *testing.T) {
	c := &crowd{Places: NewPlaces(8, 2)}
	a, b := c.enter("[2001:db8::1]:1"), c.enter("[2001:db8::2]:1")
	if a == nil || b == nil || c.enter("[2001:db8::3]:1") != nil {
		t.Error("a /64 has not two places")
	}
	a.Leave()
	if c.enter("[2001:db8::3]:1") == nil || c.enter("[2001:db8:0:1::3]:1") == nil {
		t.Error("others have none")
	}
	if local := (&crowd{Places: NewPlaces(1, 0)}).Enter(&net.UnixAddr{Name: "@"}, func() {}); local == nil {
		t.Error("a caller of this machine has no place")
	}
}

func TestProxyConnectionsCountAsThoseOfTheirClients(t *testing.T) {
	c := &crowd{Places: NewPlaces(3, 0)}
	for i, client := range []string{"198.51.100.1:0", "203.0.113.1:0", "203.0.113.1:0"} {
		c.enter(fmt.Sprint("192.0.2.1:", i)).SetClient(net.TCPAddrFromAddrPort(netip.MustParseAddrPort(client)))
	}
	c.enter("192.0.2.1:3")
	c.went(t, "192.0.2.1:1")
}
