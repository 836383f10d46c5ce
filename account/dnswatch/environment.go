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

// environment is the provider-side data that domain checks share. It is rebuilt after each poll interval.
type environment struct {
	settings          *settings
	created           time.Time
	resolvers         []host.Resolver // resolvers that passed probeResolvers
	mxAddrs           []netip.Addr    // addresses of the provider's MX hosts
	sources           []netip.Addr    // source IPs that SPF records must authorize; if empty, SPF is not checked
	sourcesIncomplete bool            // some node's source IPs are unknown, so SPF cannot be evaluated
	include           mail.Domain
	includeVerdict    findings.Verdict // verdict on the provider's SPF record; OK if there is none
	problem           string           // why no domain can be checked; empty if checks work
	problemSince      time.Time        // when the problem began
}

func (w *Watcher) resolvers(cfg *settings) []host.Resolver {
	dns := w.deps.DNS
	if configured, _ := cfg.parseResolvers(); len(configured) > 0 { // validated by Config.Check
		dns = host.NewDNS(configured)
	}
	multi, ok := dns.(host.MultiResolver)
	if !ok {
		return nil
	}
	resolvers := multi.Resolvers()
	return resolvers[:min(len(resolvers), maxResolvers)]
}

// maxSources limits the source IPs that are evaluated against an SPF record.
const maxSources = 64

// currentEnv returns the cached environment, or builds a new one if it has expired or the settings have changed.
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
		if !complete && last != nil { // keep a down node's addresses, or faulty SPF records would appear fixed
			addrs = slices.Concat(addrs, last.sources)
		}
		env.sourcesIncomplete = !complete && (last == nil || last.sourcesIncomplete || len(last.sources) == 0)
		addrs = slices.Compact(slices.SortedFunc(slices.Values(addrs), netip.Addr.Compare))
		env.sources, env.include = addrs[:min(len(addrs), maxSources)], include
		env.includeVerdict = env.evaluateInclude(ctx)
	}
	if env.created = time.Now(); ctx.Err() == nil { // a canceled probe does not show that the resolvers failed
		w.env.Store(env)
	}
	return env
}

// probeTimeout limits the resolver health check. It can be short, because the same queries were sent a minute
// earlier.
const probeTimeout = 3 * time.Second

// probeResolvers selects the resolvers that can resolve all of the provider's MX hosts. This keeps a resolver that
// denies every name, or a typo in api.mx_hosts, from marking domains as faulty.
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

// resolveHosts returns the addresses of all hosts. It fails if any host has none.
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

// ResolverProblem returns why this node cannot check domains at the moment, or "" if it can.
func (w *Watcher) ResolverProblem(ctx context.Context) string { return w.currentEnv(ctx).problem }

// outageThreshold is how long a resolver problem must last to count as an outage rather than a restart.
const outageThreshold = time.Hour

// IsMonitoring reports whether the Watcher is notifying customers of DNS problems: it is enabled and its resolvers
// have no outage.
func (w *Watcher) IsMonitoring() bool {
	env := w.env.Load()
	return w.DisabledReason() == "" && (env == nil || env.problem == "" || env.created.Sub(env.problemSince) < outageThreshold)
}
