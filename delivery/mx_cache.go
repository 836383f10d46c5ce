package delivery

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/session"
	"bsmtpd/host"
	"bsmtpd/internal/lru"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A remote domain's MX hosts are looked up before its queue enters the agenda, because connections are limited per
// set of MX hosts and not per domain. The session repeats the lookup, which the resolver then answers from its
// cache.

const (
	mxLookupTimeout = 250 * time.Millisecond // on timeout, the domain's name serves as its MX set
	mxCacheTTL      = time.Hour              // limited because MX records change
	maxMXLookups    = 200                    // concurrent lookups
	destCacheSize   = 50_000                 // domains or destinations per cache generation
	maxMXSetHosts   = 5                      // hostnames included in the name of an MX set
)

// mxCache maps remote domains to their MX sets. Only the scheduler loop uses it.
type mxCache struct {
	entries  *lru.Cache[mail.Domain, mxResult]
	pending  map[spool.QueueName]AgendaItem // queues that are waiting for a lookup result
	queued   []spool.QueueName              // pending queues whose lookup has not started
	inFlight int                            // number of lookups in progress
}

// mxResult is the result of one MX lookup.
type mxResult struct {
	mxSet   string   // empty if the lookup failed or timed out
	primary []string // see session.PrimaryMX
	at      time.Time
}

func newMXCache() mxCache {
	return mxCache{entries: lru.New[mail.Domain, mxResult](destCacheSize), pending: map[spool.QueueName]AgendaItem{}}
}

// itemFor returns an agenda item for q, with its destination as far as that is known.
func (sch *Scheduler) itemFor(q spool.QueueName, cause spool.Cause) AgendaItem {
	dest, _ := sch.destination(q)
	return AgendaItem{Queue: q, Cause: cause, Dest: dest}
}

// destination returns the destination of q. known is false if an MX lookup is needed.
func (sch *Scheduler) destination(q spool.QueueName) (dest Destination, known bool) {
	if q.IsAccount() {
		a, _ := sch.Directory.Account(q.Login())                   // the session reports a read error
		addr, _ := netip.ParseAddr(directory.RouteOf(a, nil).Host) // invalid for a hostname
		dest.Network = mail.Network(addr)
	}
	if !q.IsOutbound() {
		return dest, true
	}
	entry, _ := sch.mxCache.entries.Get(q.Domain())
	dest, usesMX := sch.outboundDestination(q.Domain(), entry)
	return dest, !usesMX || time.Since(entry.at) < mxCacheTTL
}

// outboundDestination returns the destination for mail to d, and whether it depends on the lookup result mx.
//
// If any of the mail can go directly, that is the MX set. A smarthost that a rule chooses for the whole domain is a
// destination of its own. Other smarthosts have the zero Destination, which has no connection limit.
func (sch *Scheduler) outboundDestination(d mail.Domain, mx mxResult) (dest Destination, usesMX bool) {
	rules := sch.conf.Load().smarthostRules.ForDomain(d, func() ([]string, error) {
		usesMX = true
		if mx.primary == nil {
			return nil, errMXUnknown
		}
		return mx.primary, nil
	})
	switch last := &rules[len(rules)-1]; {
	case rules.HasDirect(), last.Err != nil:
		return Destination{MXSet: mx.mxSet}, true
	case rules.IsSplit(), last.MatchesAllDomains():
		return Destination{}, usesMX
	default:
		return Destination{MXSet: smarthostPrefix + last.Server()}, usesMX
	}
}

var errMXUnknown = errors.New("the MX hosts are unknown")

// queueMXLookup requests an MX lookup, after which the queue is added to the agenda. It returns false if too many
// queues are waiting.
func (sch *Scheduler) queueMXLookup(it AgendaItem) bool {
	c := &sch.mxCache
	if prev, ok := c.pending[it.Queue]; ok {
		prev.Cause, prev.At = spool.MoreUrgent(prev.Cause, it.Cause), min(prev.At, it.At)
		c.pending[it.Queue] = prev
		return true
	}
	if len(c.pending)+len(sch.agenda.waiting) >= sch.agenda.limits.MaxWaiting {
		return false
	}
	c.pending[it.Queue] = it
	c.queued = append(c.queued, it.Queue)
	sch.startMXLookups()
	return true
}

// startMXLookups starts queued lookups, up to maxMXLookups at a time.
func (sch *Scheduler) startMXLookups() {
	c := &sch.mxCache
	for ; c.inFlight < maxMXLookups && len(c.queued) > 0; c.queued = c.queued[1:] {
		q := c.queued[0]
		c.inFlight++
		sch.goInTerm(func(ctx context.Context, inLoop func(func())) {
			mxSet, primary := sch.lookupMXSet(ctx, q.Domain())
			inLoop(func() { sch.handleMXResult(q, mxResult{mxSet, primary, time.Now()}) })
		})
	}
}

// lookupMXSet returns a name for the set of MX hosts of d and the most preferred hosts, or "" if the lookup fails.
// All domains of a known provider get the same name.
func (sch *Scheduler) lookupMXSet(ctx context.Context, d mail.Domain) (name string, primary []string) {
	ctx, cancel := context.WithTimeout(ctx, mxLookupTimeout)
	defer cancel()
	if strings.HasPrefix(string(d), "[") {
		return string(d), session.PrimaryMX(d, nil)
	}
	mxs, _, err := sch.Host.DNS.MX(ctx, string(d))
	switch {
	case len(mxs) > 0:
		primary = session.PrimaryMX(d, mxs)
		if r := sch.conf.Load().replyRules.Receiver(primary[0]); r != "" {
			return providerPrefix + r, primary
		}
		return mxSetName(mxs), primary
	case ctx.Err() != nil, err != nil && !host.IsNotFound(err):
		return "", nil
	}
	return string(d), session.PrimaryMX(d, nil)
}

// mxSetName returns a name for a set of MX records that is independent of their order.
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

// handleMXResult caches the result of a lookup and adds its queue to the agenda.
func (sch *Scheduler) handleMXResult(q spool.QueueName, res mxResult) {
	c := &sch.mxCache
	c.inFlight--
	it := c.pending[q]
	delete(c.pending, q)
	if res.mxSet != "" {
		c.entries.Put(q.Domain(), res)
	}
	res.mxSet = cmp.Or(res.mxSet, string(q.Domain()))
	it.Dest, _ = sch.outboundDestination(q.Domain(), res)
	sch.addToAgenda(sch.Now(), it)
	sch.startMXLookups()
}
