package auth

import (
	"fmt"
	"net/netip"
	"sync"
	"time"

	"bsmtpd/mail"
)

// guesses makes those wait who try passwords. Each address has a bucket into which its wrong
// passwords fall, and which runs empty within an hour; so has each account, for those who try it from
// many addresses. While a bucket is full, nothing is looked at but one further try whenever there is
// room again.
//
// A customer must not be locked out by others, nor by a device of his that has an old password:
//   - the same wrong password counts once (memory.note);
//   - a password that is remembered as right is not held up where the customer has logged in before;
//   - where he has logged in before, his account's bucket does not count, and the address has ten
//     times the room.
type guesses struct {
	alarm func(by, what string)

	mu      sync.Mutex // guards the rest
	buckets map[string]*bucket
	homes   map[home]time.Time // from where an account has logged in, and when

	reserved map[string]int // attempts in progress, by bucket key
	released chan struct{}  // closed and replaced when one of them ends
}

type bucket struct {
	level float64 // wrong passwords that have not run out
	at    time.Time
	full  bool // and somebody was told
}

type home struct {
	login mail.Login
	from  netip.Prefix
	main  bool // the login did not use a sending account, whose secret a partner may know
}

const (
	window     = time.Hour
	homeLife   = 30 * 24 * time.Hour
	more       = 10 // times as many for an account, and for an address where the customer is at home
	maxBuckets = 50_000
	maxHomes   = 100_000
)

func (g *guesses) init(alarm func(by, what string)) {
	g.alarm, g.buckets, g.homes = alarm, map[string]*bucket{}, map[home]time.Time{}
	g.reserved, g.released = map[string]int{}, make(chan struct{})
}

// networkOf is what one customer has: an IPv4 address, or the /64 of his line.
func networkOf(a netip.Addr) netip.Prefix {
	a = a.Unmap().WithZone("")
	bits := 32
	if a.Is6() {
		bits = 64
	}
	p, _ := a.Prefix(bits) // of an invalid address: one that all such share
	return p
}

// bounds are the buckets that a try falls into, by key, with their room.
func (g *guesses) bounds(set *settings, who *client, from netip.Addr) map[string]float64 {
	for _, p := range set.trusted {
		if p.Contains(from.Unmap()) {
			return nil
		}
	}
	n := networkOf(from)
	if who.account != nil && g.atHome(home{who.Login, n, who.Server == ""}) {
		return map[string]float64{"address " + n.String(): float64(set.Guesses) * more}
	}
	out := map[string]float64{"address " + n.String(): float64(set.Guesses)}
	if who.account != nil {
		out["account "+string(who.Login)] = float64(set.Guesses) * more
	}
	return out
}

// atHome reports whether an account has logged in from there lately: g.mu is held.
func (g *guesses) atHome(h home) bool {
	if last, here := g.homes[h]; here && time.Since(last) < homeLife {
		return true
	}
	return !h.main && g.atHome(home{h.login, h.from, true}) // the main password counts for the sending accounts too
}

// drain lets a bucket run empty until now.
func (b *bucket) drain(room float64) {
	now := time.Now()
	b.level = max(0, b.level-room*float64(now.Sub(b.at))/float64(window))
	b.at = now
	b.full = b.full && b.level > room/2
}

// TooManyWrong begins what somebody is told who has to wait.
const TooManyWrong = "too many wrong passwords"

// may refuses a try while a bucket is full.
func (g *guesses) may(set *settings, who *client, from netip.Addr) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.refusal(set, who, from)
}

// refusal is may for callers that hold g.mu.
func (g *guesses) refusal(set *settings, who *client, from netip.Addr) error {
	var wait time.Duration
	for key, room := range g.bounds(set, who, from) {
		if b := g.buckets[key]; b != nil {
			b.drain(room)
			if b.level > room-1 {
				wait = max(wait, time.Duration((b.level-room+1)/room*float64(window)))
			}
		}
	}
	if wait == 0 {
		return nil
	}
	return mail.Fail(mail.Limit, fmt.Sprintf(TooManyWrong+"; try again in %s", max(wait, time.Second).Round(time.Second)))
}

// left is how many more wrong passwords are looked at, and when there is another try after them.
func (g *guesses) left(set *settings, who *client, from netip.Addr) (n int, wait time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	n = -1
	for key, room := range g.bounds(set, who, from) {
		level := 0.0
		if b := g.buckets[key]; b != nil {
			b.drain(room)
			level = b.level
		}
		free := max(0, int(room-level))
		if n < 0 || free < n {
			n, wait = free, time.Duration(float64(window)/room)
		}
		if free == 0 {
			wait = max(wait, time.Duration((level-room+1)/room*float64(window)))
		}
	}
	return n, wait
}

// wrong counts a new wrong password.
func (g *guesses) wrong(set *settings, who *client, from netip.Addr) {
	var full []string
	g.mu.Lock()
	for key, room := range g.bounds(set, who, from) {
		b := g.buckets[key]
		if b == nil {
			g.makeRoom()
			b = &bucket{at: time.Now()}
			g.buckets[key] = b
		}
		b.drain(room)
		if b.level++; b.level > room-1 && !b.full {
			b.full = true
			full = append(full, key)
		}
	}
	g.mu.Unlock()
	for _, key := range full {
		by, what, _ := cutLast(key, " ")
		g.alarm(by, what)
	}
}

// makeRoom forgets what has run empty, or else anybody: g.mu is held.
func (g *guesses) makeRoom() {
	if len(g.buckets) < maxBuckets {
		return
	}
	for key, b := range g.buckets {
		if time.Since(b.at) > window || len(g.buckets) > maxBuckets*3/4 && !b.full {
			delete(g.buckets, key)
		}
	}
	if len(g.buckets) >= maxBuckets {
		clear(g.buckets)
	}
}

// right notes where a customer is at home.
func (g *guesses) right(who *client, from netip.Addr) {
	if who.revoked {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.homes) >= maxHomes {
		for h, at := range g.homes {
			if time.Since(at) > homeLife || len(g.homes) > maxHomes*3/4 {
				delete(g.homes, h)
			}
		}
	}
	g.homes[home{who.Login, networkOf(from), who.Server == ""}] = time.Now()
}
