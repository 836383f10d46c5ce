package soak

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync/atomic"
	"time"
)

// Lines of customers. Behind fixed ones a server is reached at all times.
const (
	accessFixed  = "fixed"
	accessADSL   = "adsl"   // a new session each night
	accessISDN   = "isdn"   // dials every few hours
	accessDialup = "dialup" // twice a day
)

// customer is one of thirty, with a server at an address of his own.
type customer struct {
	login      string
	addr       netip.Addr
	serverKind string // its kind: a key of servers
	access     string
	relayAuth  string // how he sends to the world: "", "address" or "password"
	unfiltered bool   // without the filter
	password   string // his password
	submitAddr string // HOST:PORT to which his mail program hands what goes to the world; empty: to one of our nodes

	online   atomic.Bool
	sessions int
}

func (c *customer) domain() string { return c.login + ".example" }

// newCustomers are all thirty. What differs between two neighbours is what matters between them.
func newCustomers() (all []*customer) {
	for i, row := range [][4]string{
		{"jansen", "postfix", accessFixed, "server"}, {"devries", "postfix", accessADSL, "server"},
		{"vandijk", "exim", accessFixed, "server"}, {"bakker", "exim", accessISDN, ""},
		{"visser", "modern", accessFixed, "address"}, {"smit", "modern", accessFixed, "address"}, {"meijer", "modern", accessADSL, "password"},
		{"mulder", "modern", accessADSL, "password"}, {"dekker", "modern", accessISDN, "password"}, {"brouwer", "modern", accessDialup, ""},
		{"dewit", "plain", accessFixed, "address"}, {"dijkstra", "plain", accessADSL, "password"}, {"smits", "plain", accessISDN, ""}, {"degraaf", "plain", accessDialup, ""},
		{"vandermeer", "old", accessFixed, "address"}, {"vanlinden", "old", accessISDN, ""}, {"kok", "old", accessDialup, ""},
		{"jacobs", "slow", accessFixed, ""}, {"vermeer", "slow", accessISDN, ""},
		{"vandenberg", "strict", accessFixed, "address"}, {"schouten", "strict", accessADSL, ""}, {"willems", "strict", accessISDN, ""},
		{"hoekstra", "full", accessFixed, ""}, {"koster", "full", accessADSL, ""},
		{"prins", "greylists", accessFixed, ""}, {"blom", "greylists", accessISDN, ""},
		{"huisman", "misconfigured", accessFixed, ""}, {"peeters", "misconfigured", accessADSL, ""},
		{"postma", "moody", accessFixed, ""}, {"kuipers", "moody", accessDialup, ""},
	} {
		all = append(all, &customer{login: row[0], serverKind: row[1], access: row[2], relayAuth: row[3], unfiltered: i%6 == 5,
			addr: netip.AddrFrom4([4]byte{10, 77, 1, byte(10 + i)})})
	}
	return all
}

// cycleLink lets the customer's line come and go until stop is closed.
func (c *customer) cycleLink(clock scaledClock, r *rand.Rand, stop <-chan struct{}, setLink func(c *customer, up bool)) {
	setLink(c, true)
	up, down := map[string][2]time.Duration{
		accessADSL:   {23*time.Hour + 50*time.Minute, 10 * time.Minute},
		accessISDN:   {20 * time.Minute, 3 * time.Hour},
		accessDialup: {30 * time.Minute, 11 * time.Hour},
	}[c.access], false
	if c.access == accessFixed {
		return
	}
	for at := clock.now(); ; {
		d := up[0]
		if down {
			d = up[1]
		}
		// In a short week no line is up for less than it takes to say something.
		at += max(time.Duration(float64(d)*(0.8+0.4*r.Float64())), clock.toSimulated(time.Second))
		if clock.sleepUntil(at, stop) {
			return
		}
		setLink(c, down)
		down = !down
	}
}

func (c *customer) String() string {
	return fmt.Sprintf("%s (%s, %s)", c.login, c.serverKind, c.access)
}
