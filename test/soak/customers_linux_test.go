package soak

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync/atomic"
	"time"
)

// Customers' access types. A server on a fixed line is always reachable.
const (
	accessFixed  = "fixed"
	accessADSL   = "adsl"   // reconnects every night
	accessISDN   = "isdn"   // dials in every few hours
	accessDialup = "dialup" // dials in twice a day
)

// customer is a simulated customer, with a mail server at their own IP address.
type customer struct {
	login      string
	addr       netip.Addr
	serverKind string // "postfix", "exim" or a kind of newCustomerServer
	access     string
	relayAuth  string // "address", "server" or "password"; empty if the customer sends no mail
	unfiltered bool   // the filter is disabled
	password   string // for SMTP AUTH
	submitAddr string // HOST:PORT of the customer's own server for outbound mail; empty to submit to a node

	online   atomic.Bool
	sessions int
}

func (c *customer) domain() string { return c.login + ".example" }

// newCustomers returns the thirty customers. Adjacent entries differ only in properties worth comparing.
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

// cycleLink takes the customer's link up and down according to its access type, until stop is closed.
func (c *customer) cycleLink(clock scaledClock, r *rand.Rand, stop <-chan struct{}, setLink func(c *customer, phases bool)) {
	setLink(c, true)
	phases, down := map[string][2]time.Duration{
		accessADSL:   {23*time.Hour + 50*time.Minute, 10 * time.Minute},
		accessISDN:   {20 * time.Minute, 3 * time.Hour},
		accessDialup: {30 * time.Minute, 11 * time.Hour},
	}[c.access], false
	if c.access == accessFixed {
		return
	}
	for at := clock.now(); ; {
		d := phases[0]
		if down {
			d = phases[1]
		}
		// However short the week, each phase lasts at least one real second, so that a delivery is possible.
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
