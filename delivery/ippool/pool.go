// Package ippool decides from which of a node's addresses mail to the world leaves.
//
// It is pure: what is known of the addresses, and the time, are given to it.
package ippool

import (
	"math"
	"net/netip"
	"slices"
	"time"
)

// Purpose is the mail that an address carries. Forwards bring spam that nobody has stopped, and
// ruin the name of the address that they come from: customers' own mail should not share it.
type Purpose string

// The purposes.
const (
	Both     Purpose = "both"
	Own      Purpose = "own"      // what customers send, and notifications
	Forwards Purpose = "forwards" // what came for a customer, and is passed on
)

// carries reports whether an address has mail of one kind.
func (p Purpose) carries(forward bool) bool {
	return p == Both || p == "" || (p == Forwards) == forward
}

// Fault is what speaks against an address; the greatest counts.
type Fault uint8

// The faults.
const (
	Clean    Fault = iota
	Untried        // nobody has looked yet
	Listed         // block lists have it
	Misnamed       // its name and its PTR record do not fit together
	Blocked        // a large receiver has said that it takes nothing from it
	Absent         // this machine does not have it
)

// Address is one address, and what is known of it.
type Address struct {
	Addr   netip.Addr
	Name   string // by which it introduces itself
	Weight float64
	For    Purpose
	Since  time.Time // when it began to carry mail; zero: long ago
	Fault  Fault
}

// WarmUp is how long an address grows until it carries its whole share. Receivers distrust one
// that sends much on its first day.
const WarmUp = 28 * 24 * time.Hour

// doublings is how often its share doubles in that time: it begins with a 128th.
const doublings = 7

// strength is what an address can carry now. It changes once a day: each change moves some mail to
// another address, where a greylisting server sees it for the first time.
func (a *Address) strength(now time.Time) float64 {
	age := now.Sub(a.Since).Truncate(24 * time.Hour)
	if a.Since.IsZero() || age >= WarmUp {
		return a.Weight
	}
	return a.Weight * math.Exp2(doublings*(max(0, age).Hours()/WarmUp.Hours()-1))
}

// Choice is from where mail leaves at one moment.
type Choice struct {
	ways [2][2][]way // by kind (own, forwards) and family (IPv4, IPv6)
}

// way is an address that is in use.
type way struct {
	*Address
	strength float64
}

// enough is the part of the strength of all addresses that those without a fault must have, or
// others stay in use: whoever sends everything from an address that has hardly carried anything
// is throttled there at once.
const enough = 0.25

// Choose makes a Choice. An address with a fault is left out, but never the last one.
func Choose(now time.Time, all []Address) *Choice {
	c := &Choice{}
	for kind := range c.ways {
		var of [2][]way
		for i := range all {
			if a := &all[i]; a.For.carries(kind == 1) {
				f := family(a.Addr)
				of[f] = append(of[f], way{a, a.strength(now)})
			}
		}
		c.ways[kind][0] = fit(of[0], false)
		// Nearly every server can be reached by IPv4. Large receivers refuse mail for good that
		// comes by IPv6 from an address with a fault, so it waits rather than leave from there.
		c.ways[kind][1] = fit(of[1], len(of[0]) > 0)
	}
	return c
}

func family(a netip.Addr) int {
	if a.Unmap().Is4() {
		return 0
	}
	return 1
}

// fit leaves out those with a fault, as far as the others can do without them; strict: in any case.
func fit(all []way, strict bool) (in []way) {
	total := 0.0
	for _, w := range all {
		if w.Fault != Absent {
			total += w.strength
		}
	}
	for worst := Clean; worst <= Absent; worst++ {
		in = slices.DeleteFunc(slices.Clone(all), func(w way) bool { return w.Fault > worst })
		sum := 0.0
		for _, w := range in {
			sum += w.strength
		}
		if strict || len(in) > 0 && sum >= enough*total {
			break
		}
	}
	return in
}

// Pick gives the addresses from which the mail of one sender to a domain leaves, one for each
// family; nil: none. It is the same at each attempt, for a greylisting server knows its visitors by
// their address. One sender's mail to a large domain leaves from one address, that of all senders
// from all of them: so what a new address carries grows at each receiver.
func (c *Choice) Pick(domain, sender string, forward bool) (v4, v6 *Address) {
	kind := 0
	if forward {
		kind = 1
	}
	v4 = pick(c.ways[kind][0], domain, sender)
	if v4 != nil { // as many pairs as there are addresses, and no more: each costs a connection
		sender = v4.Addr.String()
	}
	return v4, pick(c.ways[kind][1], domain, sender)
}

// pick is weighted rendezvous hashing: what leaves from an address goes elsewhere only if that
// address loses strength, or another one gains some.
func pick(ways []way, domain, sender string) (best *Address) {
	most := math.Inf(-1)
	for _, w := range ways {
		if score := w.strength / -math.Log(draw(w.Addr, domain, sender)); score > most {
			best, most = w.Address, score
		}
	}
	return best
}

// Share is the part of the mail of one kind, and of its family, that an address carries now.
func (c *Choice) Share(a netip.Addr, forward bool) float64 {
	kind := 0
	if forward {
		kind = 1
	}
	total, own := 0.0, 0.0
	for _, w := range c.ways[kind][family(a)] {
		total += w.strength
		if w.Addr == a {
			own = w.strength
		}
	}
	if total == 0 {
		return 0
	}
	return own / total
}
