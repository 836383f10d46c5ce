package delivery

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/session"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Whose servers a domain of the world uses is looked up before its queue gets in line, for the
// planner counts connections to a set of servers and not to a domain. The session looks again,
// and finds the answer with the name server that was just asked.

const (
	sightWait  = 250 * time.Millisecond // then the domain stands for its servers
	sightLife  = time.Hour              // a domain may move
	sightsMost = 200                    // questions at one time
	knownSites = 50_000                 // domains or sets of servers that are remembered, twice
	namedHosts = 5                      // of a set that make its name
)

// sights is what is known of domains. It belongs to the loop.
type sights struct {
	known recent[mail.Domain, sight]
	asked map[spool.QueueName]item // whose domains are being looked up
	line  []spool.QueueName        // of them, those whose turn to be looked up has not come
	busy  int                      // questions under way
}

// sight is the answer to one question.
type sight struct {
	queue spool.QueueName
	hosts string // empty: nobody has answered in time
	at    time.Time
	term  uint64
}

func newSights() sights {
	return sights{known: newRecent[mail.Domain, sight](knownSites), asked: map[spool.QueueName]item{}}
}

// site is where the servers of a queue stand, as far as that is known. To a smarthost goes as
// much as there is.
func (p *Pusher) site(q spool.QueueName) (s Site, known bool) {
	if !q.IsOutbound() {
		return Site{Network: networkOf(p.Directory, q)}, true
	}
	if p.conf.Load().Smarthost != "" {
		return Site{}, true
	}
	seen, ok := p.sights.known.get(q.Domain())
	return Site{Hosts: seen.hosts}, ok && time.Since(seen.at) < sightLife
}

// look lets a queue get in line when its servers are known; false: too many are in front of it.
func (p *Pusher) look(it item) bool {
	v := &p.sights
	if before, ok := v.asked[it.Queue]; ok {
		before.Cause, before.At = moreUrgent(before.Cause, it.Cause), min(before.At, it.At)
		v.asked[it.Queue] = before
		return true
	}
	if len(v.asked)+len(p.plan.waiting) >= p.plan.limits.MaxWaiting {
		return false
	}
	v.asked[it.Queue] = it
	v.line = append(v.line, it.Queue)
	p.lookOn()
	return true
}

// lookOn asks the next questions.
func (p *Pusher) lookOn() {
	v := &p.sights
	for ; v.busy < sightsMost && len(v.line) > 0; v.line = v.line[1:] {
		q, term, ctx := v.line[0], p.term, p.calls
		v.busy++
		p.wg.Go(func() {
			s := sight{queue: q, hosts: p.serversOf(ctx, q.Domain()), at: time.Now(), term: term}
			select {
			case p.seen <- s:
			case <-ctx.Done():
			}
		})
	}
}

// serversOf names the set of servers that a domain uses; empty: that is not known.
func (p *Pusher) serversOf(ctx context.Context, d mail.Domain) string {
	ctx, cancel := context.WithTimeout(ctx, sightWait)
	defer cancel()
	if strings.HasPrefix(string(d), "[") {
		return string(d)
	}
	mxs, _, err := p.Host.DNS.MX(ctx, string(d))
	switch {
	case len(mxs) > 0:
		best := slices.MinFunc(mxs, func(a, b *net.MX) int { return cmp.Compare(a.Pref, b.Pref) })
		if r := p.conf.Load().replies.Receiver(best.Host); r != "" {
			return largeReceiver + r
		}
		return nameOf(mxs)
	case ctx.Err() != nil || err != nil && !host.IsNotFound(err):
		return ""
	}
	return string(d)
}

// nameOf makes one name of a set of servers, whatever their order.
func nameOf(mxs []*net.MX) string {
	mxs = slices.Clone(mxs)
	slices.SortFunc(mxs, func(a, b *net.MX) int {
		return cmp.Or(cmp.Compare(a.Pref, b.Pref), strings.Compare(strings.ToLower(a.Host), strings.ToLower(b.Host)))
	})
	var names []string
	for _, m := range mxs[:min(len(mxs), namedHosts)] {
		names = append(names, strings.TrimSuffix(strings.ToLower(m.Host), "."))
	}
	return strings.Join(names, " ")
}

// saw lets a queue get in line whose servers are known now.
func (p *Pusher) saw(s sight) {
	v := &p.sights
	if s.term != p.term {
		return
	}
	v.busy--
	it, ok := v.asked[s.queue]
	delete(v.asked, s.queue)
	if s.hosts != "" {
		v.known.put(s.queue.Domain(), s)
	}
	if ok {
		it.Site.Hosts = cmp.Or(s.hosts, string(s.queue.Domain()))
		p.join(p.Now(), it)
	}
	p.lookOn()
}

// network is the network whose sessions are counted together: /24 or /64.
func network(a netip.Addr) netip.Prefix {
	a = a.Unmap()
	bits := 24
	if a.Is6() {
		bits = 64
	}
	p, err := a.Prefix(bits)
	if err != nil {
		return netip.Prefix{}
	}
	return p
}

// networkOf is the network of an account's own route, where that is an address.
func networkOf(dir session.Directory, q spool.QueueName) netip.Prefix {
	if !q.IsAccount() {
		return netip.Prefix{}
	}
	a, err := dir.Account(q.Login())
	if err != nil || a == nil {
		return netip.Prefix{} // the session will say what is wrong
	}
	addr, err := netip.ParseAddr(directory.RouteOf(a, nil).Host)
	if err != nil {
		return netip.Prefix{}
	}
	return network(addr)
}
