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
	fixed  = "fixed"
	adsl   = "adsl"   // a new session each night
	isdn   = "isdn"   // dials every few hours
	dialup = "dialup" // twice a day
)

// customer is one of thirty, with a server at an address of his own.
type customer struct {
	login  string
	addr   netip.Addr
	server string // its kind: a key of servers
	line   string
	sends  string // how he sends to the world: "", "address" or "password"
	plain  bool   // without the filter
	key    string // his password
	world  string // HOST:PORT to which his mail program hands what goes to the world; empty: to one of our nodes

	online   atomic.Bool
	sessions int
}

func (c *customer) domain() string { return c.login + ".example" }

// customers are all thirty. What differs between two neighbours is what matters between them.
func customers() (all []*customer) {
	for i, row := range [][4]string{
		{"jansen", "postfix", fixed, "server"}, {"devries", "postfix", adsl, "server"},
		{"vandijk", "exim", fixed, "server"}, {"bakker", "exim", isdn, ""},
		{"visser", "modern", fixed, "address"}, {"smit", "modern", fixed, "address"}, {"meijer", "modern", adsl, "password"},
		{"mulder", "modern", adsl, "password"}, {"dekker", "modern", isdn, "password"}, {"brouwer", "modern", dialup, ""},
		{"dewit", "plain", fixed, "address"}, {"dijkstra", "plain", adsl, "password"}, {"smits", "plain", isdn, ""}, {"degraaf", "plain", dialup, ""},
		{"vandermeer", "old", fixed, "address"}, {"vanlinden", "old", isdn, ""}, {"kok", "old", dialup, ""},
		{"jacobs", "slow", fixed, ""}, {"vermeer", "slow", isdn, ""},
		{"vandenberg", "strict", fixed, "address"}, {"schouten", "strict", adsl, ""}, {"willems", "strict", isdn, ""},
		{"hoekstra", "full", fixed, ""}, {"koster", "full", adsl, ""},
		{"prins", "greylists", fixed, ""}, {"blom", "greylists", isdn, ""},
		{"huisman", "misconfigured", fixed, ""}, {"peeters", "misconfigured", adsl, ""},
		{"postma", "moody", fixed, ""}, {"kuipers", "moody", dialup, ""},
	} {
		all = append(all, &customer{login: row[0], server: row[1], line: row[2], sends: row[3], plain: i%6 == 5,
			addr: netip.AddrFrom4([4]byte{10, 77, 1, byte(10 + i)})})
	}
	return all
}

// live lets the customer's line come and go until stop is closed.
func (c *customer) live(p pace, r *rand.Rand, stop <-chan struct{}, set func(c *customer, up bool)) {
	set(c, true)
	up, down := map[string][2]time.Duration{
		adsl:   {23*time.Hour + 50*time.Minute, 10 * time.Minute},
		isdn:   {20 * time.Minute, 3 * time.Hour},
		dialup: {30 * time.Minute, 11 * time.Hour},
	}[c.line], false
	if c.line == fixed {
		return
	}
	for at := p.now(); ; {
		d := up[0]
		if down {
			d = up[1]
		}
		// In a short week no line is up for less than it takes to say something.
		at += max(time.Duration(float64(d)*(0.8+0.4*r.Float64())), p.long(time.Second))
		if p.sleep(at, stop) {
			return
		}
		set(c, down)
		down = !down
	}
}

func (c *customer) String() string { return fmt.Sprintf("%s (%s, %s)", c.login, c.server, c.line) }
