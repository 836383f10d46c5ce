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

// environment is what all looks of some moments stand on.
type environment struct {
	settings          *settings
	created           time.Time
	resolvers         []host.Resolver // that can be believed
	mxAddrs           []netip.Addr    // of the MX hosts
	sources           []netip.Addr    // that SPF records must allow; none: these are not looked at
	sourcesIncomplete bool            // a node's are missing, so no record can be judged
	include           mail.Domain
	includeVerdict    findings.Verdict // of the provider's own record; Right also where there is none to judge
	problem           string           // why nothing can be said of any domain
	problemSince      time.Time        // since when
}

func (w *Watcher) resolvers(cfg *settings) []host.Resolver {
	dns := w.deps.DNS
	if configured, _ := cfg.parseResolvers(); len(configured) > 0 { // Check has seen them
		dns = host.NewDNS(configured)
	}
	multi, ok := dns.(host.MultiResolver)
	if !ok {
		return nil
	}
	resolvers := multi.Resolvers()
	return resolvers[:min(len(resolvers), maxResolvers)]
}

// maxSources are judged by an SPF record.
const maxSources = 64

// currentEnv gives the ground of this moment.
func (w *Watcher) currentEnv(ctx context.Context) *environment {
	cfg, last := w.settings.Load(), w.env.Load()
	if last != nil && last.settings == cfg && time.Since(last.created) < cfg.pollInterval() {
		return last
	}
	env := &environment{settings: cfg, includeVerdict: findings.OK}
	env.probeResolvers(ctx, w.resolvers(cfg))
	if env.problemSince = time.Now(); last != nil && last.problem != "" {
		env.problemSince = last.problemSince
	}
	if enabled, include := w.deps.SPF(); enabled {
		addrs, complete := w.deps.Sources(ctx)
		if !complete && last != nil { // a node that is down mends nobody's record
			addrs = slices.Concat(addrs, last.sources)
		}
		env.sourcesIncomplete = !complete && (last == nil || last.sourcesIncomplete || len(last.sources) == 0)
		addrs = slices.Compact(slices.SortedFunc(slices.Values(addrs), netip.Addr.Compare))
		env.sources, env.include = addrs[:min(len(addrs), maxSources)], include
		env.includeVerdict = env.evaluateInclude(ctx)
	}
	if env.created = time.Now(); ctx.Err() == nil { // a caller in a hurry says nothing about resolvers
		w.env.Store(env)
	}
	return env
}

// probeTimeout is for a resolver to show that it works. What it is asked it has been asked a minute ago.
const probeTimeout = 3 * time.Second

// probeResolvers takes the resolvers that know all of the provider's own MX hosts: so neither one that denies
// everything nor a typing error in api.mx_hosts makes a domain wrong.
func (env *environment) probeResolvers(ctx context.Context, resolvers []host.Resolver) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	answers := make([]answer[[]netip.Addr], len(resolvers))
	var wg sync.WaitGroup
	for i, r := range resolvers {
		wg.Go(func() { answers[i].records, answers[i].err = resolveHosts(ctx, r, env.settings.mxHosts) })
	}
	wg.Wait()
	var failures []string
	for i, a := range answers {
		if a.err != nil {
			failures = append(failures, fmt.Sprintf("resolver %s: %v", resolvers[i].Address, a.err))
		} else {
			env.resolvers, env.mxAddrs = append(env.resolvers, resolvers[i]), append(env.mxAddrs, a.records...)
		}
	}
	if len(env.resolvers) < 2 {
		env.problem = fmt.Sprintf("at least two resolvers must resolve the hosts in api.mx_hosts (%s); check that setting and dnswatch.resolvers", strings.Join(failures, "; "))
	}
}

// resolveHosts gives those of all these hosts; each must have one.
func resolveHosts(ctx context.Context, dns host.DNS, hosts []string) (out []netip.Addr, err error) {
	for _, h := range hosts {
		addrs, _, err := dns.Addrs(ctx, h)
		if err != nil {
			return nil, err
		}
		out = append(out, addrs...)
	}
	return out, nil
}

// ResolverProblem says why this node can say nothing of any domain just now; empty: it can.
func (w *Watcher) ResolverProblem(ctx context.Context) string { return w.currentEnv(ctx).problem }

// outageThreshold is trouble that is more than the restart of a resolver.
const outageThreshold = time.Hour

// IsMonitoring reports that customers hear from here of their records: the watch is on, and in no lasting trouble.
func (w *Watcher) IsMonitoring() bool {
	env := w.env.Load()
	return w.DisabledReason() == "" && (env == nil || env.problem == "" || env.created.Sub(env.problemSince) < outageThreshold)
}
