package dnswatch

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// ground is what all looks of some moments stand on.
type ground struct {
	set       *settings
	made      time.Time
	resolvers []host.Resolver // that can be believed
	ours      []netip.Addr    // of the MX hosts
	sources   []netip.Addr    // that SPF records must allow; none: these are not looked at
	partial   bool            // a node's are missing, so no record can be judged
	include   mail.Domain
	included  findings.Verdict // of the provider's own record; Right also where there is none to judge
	trouble   string           // why nothing can be said of any domain
	troubled  time.Time        // since when
}

func (w *Watcher) resolvers(set *settings) []host.Resolver {
	dns := w.d.DNS
	if own, _ := set.resolvers(); len(own) > 0 { // Check has seen them
		dns = host.DNSAt(own)
	}
	several, ok := dns.(host.Several)
	if !ok {
		return nil
	}
	all := several.Each()
	return all[:min(len(all), maxResolvers)]
}

// maxSources are judged by an SPF record.
const maxSources = 64

// stand gives the ground of this moment.
func (w *Watcher) stand(ctx context.Context) *ground {
	set, last := w.set.Load(), w.ground.Load()
	if last != nil && last.set == set && time.Since(last.made) < set.tick() {
		return last
	}
	g := &ground{set: set, included: findings.OK}
	g.believe(ctx, w.resolvers(set))
	if g.troubled = time.Now(); last != nil && last.trouble != "" {
		g.troubled = last.troubled
	}
	if watched, include := w.d.SPF(); watched {
		addrs, whole := w.d.Sources(ctx)
		if !whole && last != nil { // a node that is down mends nobody's record
			addrs = slices.Concat(addrs, last.sources)
		}
		g.partial = !whole && (last == nil || last.partial || len(last.sources) == 0)
		addrs = slices.Compact(slices.SortedFunc(slices.Values(addrs), netip.Addr.Compare))
		g.sources, g.include = addrs[:min(len(addrs), maxSources)], include
		g.included = g.judgeInclude(ctx)
	}
	if g.made = time.Now(); ctx.Err() == nil { // a caller in a hurry says nothing about resolvers
		w.ground.Store(g)
	}
	return g
}

// proofTime is for a resolver to show that it works. What it is asked it has been asked a minute ago.
const proofTime = 3 * time.Second

// believe takes the resolvers that know all of the provider's own MX hosts: so neither one that denies
// everything nor a typing error in api.mx_hosts makes a domain wrong.
func (g *ground) believe(ctx context.Context, all []host.Resolver) {
	ctx, cancel := context.WithTimeout(ctx, proofTime)
	defer cancel()
	answers := make([]answer[[]netip.Addr], len(all))
	var wg sync.WaitGroup
	for i, r := range all {
		wg.Go(func() { answers[i].records, answers[i].err = addressesOf(ctx, r, g.set.hosts) })
	}
	wg.Wait()
	var doubts []string
	for i, a := range answers {
		if a.err != nil {
			doubts = append(doubts, fmt.Sprintf("resolver %s: %v", all[i].Address, a.err))
		} else {
			g.resolvers, g.ours = append(g.resolvers, all[i]), append(g.ours, a.records...)
		}
	}
	if len(g.resolvers) < 2 {
		g.trouble = fmt.Sprintf("at least two resolvers must resolve the hosts in api.mx_hosts (%s); check that setting and dnswatch.resolvers", strings.Join(doubts, "; "))
	}
}

// addressesOf gives those of all these hosts; each must have one.
func addressesOf(ctx context.Context, dns host.DNS, hosts []string) (out []netip.Addr, err error) {
	for _, h := range hosts {
		addrs, _, err := dns.Addrs(ctx, h)
		if err != nil {
			return nil, err
		}
		out = append(out, addrs...)
	}
	return out, nil
}

// Trouble says why this node can say nothing of any domain just now; empty: it can.
func (w *Watcher) Trouble(ctx context.Context) string { return w.stand(ctx).trouble }

// lasting is trouble that is more than the restart of a resolver.
const lasting = time.Hour

// Watches reports that customers hear from here of their records: the watch is on, and in no lasting trouble.
func (w *Watcher) Watches() bool {
	g := w.ground.Load()
	return w.Off() == "" && (g == nil || g.trouble == "" || g.made.Sub(g.troubled) < lasting)
}
