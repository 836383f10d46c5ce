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
	PurposeBoth     Purpose = "both"
	PurposeOwn      Purpose = "own"      // what customers send, and notifications
	PurposeForwards Purpose = "forwards" // what came for a customer, and is passed on
)

// allows reports whether an address has mail of one kind.
func (p Purpose) allows(forwarded bool) bool {
	return p == PurposeBoth || p == "" || (p == PurposeForwards) == forwarded
}

// Fault is what speaks against an address; the greatest counts.
type Fault uint8

// The faults.
const (
	Clean         Fault = iota
	Unchecked           // nobody has looked yet
	Blocklisted         // block lists have it
	BadReverseDNS       // its name and its PTR record do not fit together
	Blocked             // a large receiver has said that it takes nothing from it
	NotLocal            // this machine does not have it
)

// Address is one address, and what is known of it.
type Address struct {
	Addr        netip.Addr
	Name        string // by which it introduces itself
	Weight      float64
	Purpose     Purpose
	WarmUpStart time.Time // when it began to carry mail; zero: long ago
	Fault       Fault
}

// WarmUp is how long an address grows until it carries its whole share. Receivers distrust one
// that sends much on its first day.
const WarmUp = 28 * 24 * time.Hour

// warmUpDoublings is how often its share doubles in that time: it begins with a 128th.
const warmUpDoublings = 7

// effectiveWeight is what an address can carry now. It changes once a day: each change moves some mail to
// another address, where a greylisting server sees it for the first time.
func (a *Address) effectiveWeight(now time.Time) float64 {
	age := now.Sub(a.WarmUpStart).Truncate(24 * time.Hour)
	if a.WarmUpStart.IsZero() || age >= WarmUp {
		return a.Weight
	}
	return a.Weight * math.Exp2(warmUpDoublings*(max(0, age).Hours()/WarmUp.Hours()-1))
}

// Selector is from where mail leaves at one moment.
type Selector struct {
	candidates [2][2][]candidate // by kind (own, forwards) and family (IPv4, IPv6)
}

// candidate is an address that is in use.
type candidate struct {
	*Address
	weight float64
}

// minHealthyShare is the part of the strength of all addresses that those without a fault must have, or
// others stay in use: whoever sends everything from an address that has hardly carried anything
// is throttled there at once.
const minHealthyShare = 0.25

// NewSelector makes a Choice. An address with a fault is left out, but never the last one.
func NewSelector(now time.Time, addrs []Address) *Selector {
	s := &Selector{}
	for kind := range s.candidates {
		var byFamily [2][]candidate
		for i := range addrs {
			if a := &addrs[i]; a.Purpose.allows(kind == 1) {
				f := familyIndex(a.Addr)
				byFamily[f] = append(byFamily[f], candidate{a, a.effectiveWeight(now)})
			}
		}
		s.candidates[kind][0] = excludeFaulty(byFamily[0], false)
		// Nearly every server can be reached by IPv4. Large receivers refuse mail for good that
		// comes by IPv6 from an address with a fault, so it waits rather than leave from there.
		s.candidates[kind][1] = excludeFaulty(byFamily[1], len(byFamily[0]) > 0)
	}
	return s
}

func familyIndex(a netip.Addr) int {
	if a.Unmap().Is4() {
		return 0
	}
	return 1
}

// excludeFaulty leaves out those with a fault, as far as the others can do without them; strict: in any case.
func excludeFaulty(candidates []candidate, strict bool) (usable []candidate) {
	total := 0.0
	for _, c := range candidates {
		if c.Fault != NotLocal {
			total += c.weight
		}
	}
	for maxFault := Clean; maxFault <= NotLocal; maxFault++ {
		usable = slices.DeleteFunc(slices.Clone(candidates), func(c candidate) bool { return c.Fault > maxFault })
		sum := 0.0
		for _, c := range usable {
			sum += c.weight
		}
		if strict || len(usable) > 0 && sum >= minHealthyShare*total {
			break
		}
	}
	return usable
}

// Pick gives the addresses from which the mail of one sender to a domain leaves, one for each
// family; nil: none. It is the same at each attempt, for a greylisting server knows its visitors by
// their address. One sender's mail to a large domain leaves from one address, that of all senders
// from all of them: so what a new address carries grows at each receiver.
func (s *Selector) Pick(domain, sender string, forwarded bool) (v4, v6 *Address) {
	kind := 0
	if forwarded {
		kind = 1
	}
	v4 = pick(s.candidates[kind][0], domain, sender)
	if v4 != nil { // as many pairs as there are addresses, and no more: each costs a connection
		sender = v4.Addr.String()
	}
	return v4, pick(s.candidates[kind][1], domain, sender)
}

// pick is weighted rendezvous hashing: what leaves from an address goes elsewhere only if that
// address loses strength, or another one gains some.
func pick(candidates []candidate, domain, sender string) (best *Address) {
	bestScore := math.Inf(-1)
	for _, c := range candidates {
		if score := c.weight / -math.Log(hashUniform(c.Addr, domain, sender)); score > bestScore {
			best, bestScore = c.Address, score
		}
	}
	return best
}

// Share is the part of the mail of one kind, and of its family, that an address carries now.
func (s *Selector) Share(a netip.Addr, forwarded bool) float64 {
	kind := 0
	if forwarded {
		kind = 1
	}
	total, weight := 0.0, 0.0
	for _, c := range s.candidates[kind][familyIndex(a)] {
		total += c.weight
		if c.Addr == a {
			weight = c.weight
		}
	}
	if total == 0 {
		return 0
	}
	return weight / total
}
