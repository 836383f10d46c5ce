// Package ippool chooses the source IP for outbound mail from a node's IP pool.
//
// A Selector picks an Address according to its weight, Purpose, warm-up and Fault. Status reports the state of an
// address. The package does no I/O: the caller supplies the state of the addresses and the time.
package ippool

import (
	"math"
	"net/netip"
	"slices"
	"time"
)

// Purpose is the kind of mail that is sent from an address. Forwarded mail includes undetected spam, which harms
// the reputation of its source IP, so customers' own mail should use another one.
type Purpose string

// Values of Purpose.
const (
	PurposeBoth     Purpose = "both"
	PurposeOwn      Purpose = "own"      // mail submitted by customers, and generated mail
	PurposeForwards Purpose = "forwards" // inbound mail that customers forward
)

// allows reports whether p includes forwarded mail or, if forwarded is false, customers' own mail.
func (p Purpose) allows(forwarded bool) bool {
	return p == PurposeBoth || p == "" || (p == PurposeForwards) == forwarded
}

// Fault is a reason not to use an address. If several apply, the highest value is used.
type Fault uint8

// Values of Fault, from least to most severe.
const (
	Clean         Fault = iota
	Unchecked           // reverse DNS has not been checked yet
	Blocklisted         // listed on a DNSBL
	BadReverseDNS       // the configured name and the DNS records do not match
	Blocked             // a large provider rejects all mail from it
	NotLocal            // not configured on this host
)

// Address is a source IP with its settings and current state.
type Address struct {
	Addr        netip.Addr
	Name        string // EHLO hostname
	Weight      float64
	Purpose     Purpose
	WarmUpStart time.Time // when the address started sending; zero for no warm-up
	Fault       Fault
}

// WarmUp is how long a new address takes to reach its full weight. Receivers distrust an IP that sends a large
// volume on its first day.
const WarmUp = 28 * 24 * time.Hour

// warmUpDoublings is how often the weight doubles during WarmUp. It starts at 1/128.
const warmUpDoublings = 7

// effectiveWeight returns the weight of the address, reduced during warm-up. It changes only once a day, because
// each change moves some mail to another IP, which may be greylisted again.
func (a *Address) effectiveWeight(now time.Time) float64 {
	age := now.Sub(a.WarmUpStart).Truncate(24 * time.Hour)
	if a.WarmUpStart.IsZero() || age >= WarmUp {
		return a.Weight
	}
	return a.Weight * math.Exp2(warmUpDoublings*(max(0, age).Hours()/WarmUp.Hours()-1))
}

// Selector chooses source IPs based on a snapshot of the pool.
type Selector struct {
	candidates map[class][]candidate
}

// class is a kind of mail in one address family.
type class struct{ forwarded, is6 bool }

// candidate is a usable address with its effective weight.
type candidate struct {
	*Address
	weight float64
}

// minHealthyShare is the fraction of the total weight that must remain after excluding faulty addresses. Otherwise
// they stay in use, because receivers would immediately throttle a little-used IP that suddenly carried all mail.
const minHealthyShare = 0.25

// NewSelector returns a Selector for addrs at the given time. It excludes faulty addresses, but never all
// addresses.
func NewSelector(now time.Time, addrs []Address) *Selector {
	all := map[class][]candidate{}
	for i := range addrs {
		a := &addrs[i]
		for _, forwarded := range []bool{false, true} {
			if c := (class{forwarded, a.Addr.Unmap().Is6()}); a.Purpose.allows(forwarded) {
				all[c] = append(all[c], candidate{a, a.effectiveWeight(now)})
			}
		}
	}
	s := &Selector{map[class][]candidate{}}
	for c, candidates := range all { //deterministic: each class is independent
		// Nearly every server is reachable over IPv4, and large providers permanently reject mail from a faulty
		// IPv6 address. If the pool has IPv4, it is better to delay mail than to use such an address.
		s.candidates[c] = excludeFaulty(candidates, c.is6 && all[class{c.forwarded, false}] != nil)
	}
	return s
}

// excludeFaulty returns the candidates without a fault. Unless strict is set, it adds faulty ones, least severe
// fault first, until minHealthyShare is reached.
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

// Pick returns the IPv4 and IPv6 source addresses for a sender's mail to a domain. Either is nil if the family has
// no usable address. The result is the same for every attempt, because greylisting identifies clients by IP.
// Different senders to one domain are spread over all addresses, so that a new address warms up at every receiver.
func (s *Selector) Pick(domain, sender string, forwarded bool) (v4, v6 *Address) {
	v4 = pick(s.candidates[class{forwarded, false}], domain, sender)
	if v4 != nil { // pair each IPv4 address with one IPv6 address, because each pair needs its own connection
		sender = v4.Addr.String()
	}
	return v4, pick(s.candidates[class{forwarded, true}], domain, sender)
}

// pick chooses a candidate by weighted rendezvous hashing. Mail moves to another address only if its address loses
// weight or the other one gains weight.
func pick(candidates []candidate, domain, sender string) (best *Address) {
	bestScore := math.Inf(-1)
	for _, c := range candidates {
		if score := c.weight / -math.Log(hashUniform(c.Addr, domain, sender)); score > bestScore {
			best, bestScore = c.Address, score
		}
	}
	return best
}

// Share returns the fraction of own or forwarded mail that a carries within its address family.
func (s *Selector) Share(a netip.Addr, forwarded bool) float64 {
	total, weight := 0.0, 0.0
	for _, c := range s.candidates[class{forwarded, a.Unmap().Is6()}] {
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
