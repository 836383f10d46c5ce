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
	mxLookupTimeout = 250 * time.Millisecond // then the domain stands for its servers
	mxCacheTTL      = time.Hour              // a domain may move
	maxMXLookups    = 200                    // questions at one time
	destCacheSize   = 50_000                 // domains or sets of servers that are remembered, twice
	maxMXSetHosts   = 5                      // of a set that make its name
)

// mxCache is what is known of domains. It belongs to the loop.
type mxCache struct {
	entries  genCache[mail.Domain, mxResult]
	pending  map[spool.QueueName]planItem // whose domains are being looked up
	queued   []spool.QueueName            // of them, those whose turn to be looked up has not come
	inFlight int                          // questions under way
}

// mxResult is the answer to one question.
type mxResult struct {
	queue spool.QueueName
	mxSet string // empty: nobody has answered in time
	at    time.Time
	term  uint64
}

func newMXCache() mxCache {
	return mxCache{entries: newGenCache[mail.Domain, mxResult](destCacheSize), pending: map[spool.QueueName]planItem{}}
}

// destination is where the servers of a queue stand, as far as that is known. To a smarthost goes as
// much as there is.
func (p *Pusher) destination(q spool.QueueName) (dest Destination, known bool) {
	if !q.IsOutbound() {
		return Destination{Network: routeNetwork(p.Directory, q)}, true
	}
	if p.conf.Load().Smarthost != "" {
		return Destination{}, true
	}
	entry, ok := p.mxCache.entries.get(q.Domain())
	return Destination{MXSet: entry.mxSet}, ok && time.Since(entry.at) < mxCacheTTL
}

// queueMXLookup lets a queue get in line when its servers are known; false: too many are in front of it.
func (p *Pusher) queueMXLookup(it planItem) bool {
	c := &p.mxCache
	if prev, ok := c.pending[it.Queue]; ok {
		prev.Cause, prev.At = moreUrgent(prev.Cause, it.Cause), min(prev.At, it.At)
		c.pending[it.Queue] = prev
		return true
	}
	if len(c.pending)+len(p.plan.waiting) >= p.plan.limits.MaxWaiting {
		return false
	}
	c.pending[it.Queue] = it
	c.queued = append(c.queued, it.Queue)
	p.startMXLookups()
	return true
}

// startMXLookups asks the next questions.
func (p *Pusher) startMXLookups() {
	c := &p.mxCache
	for ; c.inFlight < maxMXLookups && len(c.queued) > 0; c.queued = c.queued[1:] {
		q, term, ctx := c.queued[0], p.term, p.termCtx
		c.inFlight++
		p.wg.Go(func() {
			res := mxResult{queue: q, mxSet: p.lookupMXSet(ctx, q.Domain()), at: time.Now(), term: term}
			select {
			case p.mxResults <- res:
			case <-ctx.Done():
			}
		})
	}
}

// lookupMXSet names the set of servers that a domain uses; empty: that is not known.
func (p *Pusher) lookupMXSet(ctx context.Context, d mail.Domain) string {
	ctx, cancel := context.WithTimeout(ctx, mxLookupTimeout)
	defer cancel()
	if strings.HasPrefix(string(d), "[") {
		return string(d)
	}
	mxs, _, err := p.Host.DNS.MX(ctx, string(d))
	switch {
	case len(mxs) > 0:
		best := slices.MinFunc(mxs, func(a, b *net.MX) int { return cmp.Compare(a.Pref, b.Pref) })
		if r := p.conf.Load().replyRules.Receiver(best.Host); r != "" {
			return providerPrefix + r
		}
		return mxSetName(mxs)
	case ctx.Err() != nil || err != nil && !host.IsNotFound(err):
		return ""
	}
	return string(d)
}

// mxSetName makes one name of a set of servers, whatever their order.
func mxSetName(mxs []*net.MX) string {
	mxs = slices.Clone(mxs)
	slices.SortFunc(mxs, func(a, b *net.MX) int {
		return cmp.Or(cmp.Compare(a.Pref, b.Pref), strings.Compare(strings.ToLower(a.Host), strings.ToLower(b.Host)))
	})
	var names []string
	for _, m := range mxs[:min(len(mxs), maxMXSetHosts)] {
		names = append(names, strings.TrimSuffix(strings.ToLower(m.Host), "."))
	}
	return strings.Join(names, " ")
}

// handleMXResult lets a queue get in line whose servers are known now.
func (p *Pusher) handleMXResult(res mxResult) {
	c := &p.mxCache
	if res.term != p.term {
		return
	}
	c.inFlight--
	it, ok := c.pending[res.queue]
	delete(c.pending, res.queue)
	if res.mxSet != "" {
		c.entries.put(res.queue.Domain(), res)
	}
	if ok {
		it.Dest.MXSet = cmp.Or(res.mxSet, string(res.queue.Domain()))
		p.addToPlan(p.Now(), it)
	}
	p.startMXLookups()
}

// networkPrefix is the network whose sessions are counted together: /24 or /64.
func networkPrefix(a netip.Addr) netip.Prefix {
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

// routeNetwork is the network of an account's own route, where that is an address.
func routeNetwork(dir session.Directory, q spool.QueueName) netip.Prefix {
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
	return networkPrefix(addr)
}
