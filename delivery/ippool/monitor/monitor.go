// Package monitor looks after the addresses from which a node's mail to the world leaves: whether
// their names are right (rdns.go), and whether somebody blocks them (blocks.go). Which of them a
// message takes is decided by delivery/ippool. It watches the addresses of customers' servers, too
// (customers.go).
package monitor

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/delivery/ippool"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// pollInterval is how often it is looked at what is to be done.
const pollInterval = time.Minute

// Deps are what a Keeper works with.
type Deps struct {
	Host host.Host
	Dir  string          // of the node's data
	DNS  func() host.DNS // that is asked about names

	// Blocklists gives the DNS block lists that have an address; certain: all have answered.
	Blocklists func(ctx context.Context, a netip.Addr) (lists []string, complete bool)
	// DefaultAddrs gives the addresses that mail leaves from where there is no pool; nil: nobody knows.
	DefaultAddrs func() []netip.Addr
	// Notify writes to the operator that an address is blocked.
	Notify func(context.Context, ippool.Status) error

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Monitor is a node's. Make it with New, then Run it.
type Monitor struct {
	deps     Deps
	inUse    *prometheus.GaugeVec
	wake     chan struct{} // 1 deep: there are new addresses
	defaults []*sourceIP   // those of Deps.Plain; Run's alone

	mu            sync.Mutex // guards the rest; nobody is asked under it
	pool          []*sourceIP
	blocks        map[netip.Addr]*blockState // also of addresses that are not in the pool
	dirty         bool                       // they have changed since they were written down
	notifyFailing bool                       // the log knows that the operator cannot be told now
}

// sourceIP is an address, and what was found out about it.
type sourceIP struct {
	ippool.Address
	rdns           rdnsState
	listsCheckedAt time.Time // when the lists were; Run's alone
}

// New makes a keeper. c must have passed Check.
func New(c PoolConfig, d Deps) *Monitor {
	m := &Monitor{deps: d, wake: make(chan struct{}, 1),
		inUse: d.Metrics.GaugeVec("relay_exit_in_use", "1 if this relay.pool address is available for outbound mail, 0 if it is excluded. \"bsmtpd relay pool\" shows the reason.", "address")}
	m.load()
	m.SetConfig(c)
	return m
}

// SetConfig takes other addresses. What is known of those that stay is kept.
func (m *Monitor) SetConfig(c PoolConfig) {
	list, _ := c.addresses() // Check has refused what is none
	m.mu.Lock()
	var pool []*sourceIP
	for _, a := range list {
		ip := &sourceIP{Address: a}
		ip.Fault = ippool.Unchecked
		if i := slices.IndexFunc(m.pool, func(o *sourceIP) bool { return o.Addr == a.Addr && o.Name == a.Name }); i >= 0 {
			*ip = *m.pool[i]
			ip.Address, ip.Fault = a, m.pool[i].Fault
		}
		pool = append(pool, ip)
	}
	m.pool = pool
	m.updateFaults()
	m.mu.Unlock()
	m.inUse.Reset()
	m.updateMetrics()
	m.signal()
}

// signal lets Run look at once.
func (m *Monitor) signal() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// Run looks after the addresses until ctx ends.
func (m *Monitor) Run(ctx context.Context) error {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		m.poll(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-m.wake:
		case <-ticker.C:
		}
	}
}

// poll does what is due.
func (m *Monitor) poll(ctx context.Context) {
	m.mu.Lock()
	pool := slices.Clone(m.pool)
	m.mu.Unlock()
	for _, ip := range pool {
		if ctx.Err() == nil {
			m.checkRDNS(ctx, ip)
			m.checkBlocklists(ctx, ip)
		}
	}
	if len(pool) == 0 {
		m.checkDefaultAddrs(ctx)
	}
	m.prune()
	m.mu.Lock()
	m.updateFaults()
	m.mu.Unlock()
	m.updateMetrics()
	m.notifyOperator(ctx)
	m.save()
}

// checkDefaultAddrs asks the block lists about the addresses of a node without a pool. Nothing can rest there, but the
// operator hears of it. Addresses within a network are on no list.
func (m *Monitor) checkDefaultAddrs(ctx context.Context) {
	if m.deps.DefaultAddrs == nil {
		return
	}
	prev := m.defaults
	m.defaults = nil
	for _, a := range m.deps.DefaultAddrs() {
		a = a.Unmap().WithZone("")
		if !a.IsGlobalUnicast() || a.IsPrivate() || len(m.defaults) == MaxPoolSize {
			continue
		}
		ip := &sourceIP{Address: ippool.Address{Addr: a}}
		if i := slices.IndexFunc(prev, func(o *sourceIP) bool { return o.Addr == a }); i >= 0 {
			ip = prev[i]
		}
		m.defaults = append(m.defaults, ip)
		if ctx.Err() == nil {
			m.checkBlocklists(ctx, ip)
		}
	}
}

// updateFaults puts together what speaks against each address; k.mu is held.
func (m *Monitor) updateFaults() {
	for _, ip := range m.pool {
		ip.Fault = ip.rdns.fault()
		if block := m.blocks[ip.Addr]; block != nil {
			ip.Fault = max(ip.Fault, block.fault())
		}
	}
}

// selector is from where mail leaves now; k.mu is held.
func (m *Monitor) selector() *ippool.Selector {
	pool := make([]ippool.Address, len(m.pool))
	for i, ip := range m.pool {
		pool[i] = ip.Address
	}
	return ippool.NewSelector(time.Now(), pool)
}

// SourceIPs is a delivery.SourceIPFunc. One choice holds for a whole session: what was sent once must not seem
// to go another way in the middle of it.
func (m *Monitor) SourceIPs(to mail.Domain) func(*spool.Sender) smtpclient.SourceIP {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.pool) == 0 {
		return nil
	}
	selector := m.selector()
	return func(s *spool.Sender) smtpclient.SourceIP {
		var sender spool.Sender
		if s != nil {
			sender = *s
		}
		v4, v6 := selector.Pick(string(to), string(sender.Login), sender.Forwarded)
		return smtpclient.SourceIP{V4: toSource(v4), V6: toSource(v6)}
	}
}

func toSource(a *ippool.Address) smtpclient.Source {
	if a == nil {
		return smtpclient.Source{}
	}
	return smtpclient.Source{Addr: a.Addr, Name: a.Name}
}

// Addresses tells how they are, in the order of the configuration.
func (m *Monitor) Addresses() []ippool.Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	selector := m.selector()
	out := []ippool.Status{}
	for _, ip := range m.pool {
		s := ippool.Status{Address: ip.Addr, Name: ip.Name, Purpose: ip.Purpose, Weight: ip.Weight, WarmUpStart: ip.WarmUpStart,
			OwnShare: selector.Share(ip.Addr, false), ForwardShare: selector.Share(ip.Addr, true), Fault: ip.Fault.String()}
		if ip.rdns.problem != "" {
			s.Reasons = append(s.Reasons, ip.rdns.problem)
		}
		if block := m.blocks[ip.Addr]; block != nil {
			s.Reasons, s.Blocklists = append(s.Reasons, block.reasons()...), block.Blocklists
		}
		out = append(out, s)
	}
	return out
}

// allStatuses is Addresses, and those outside of the pool that somebody blocks.
func (m *Monitor) allStatuses() []ippool.Status {
	out := m.Addresses()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, a := range slices.SortedFunc(maps.Keys(m.blocks), netip.Addr.Compare) {
		if block := m.blocks[a]; block.fault() != ippool.Clean && !slices.ContainsFunc(out, func(s ippool.Status) bool { return s.Address == a }) {
			out = append(out, ippool.Status{Address: a, OwnShare: 1, ForwardShare: 1, Fault: block.fault().String(), Reasons: block.reasons(), Blocklists: block.Blocklists})
		}
	}
	return out
}

// Warnings are what an operator must look at.
func (m *Monitor) Warnings() (out []string) {
	for _, s := range m.allStatuses() {
		if len(s.Reasons) == 0 {
			continue
		}
		out = append(out, fmt.Sprintf("source IP %s: %s; %s", s.Address, strings.Join(s.Reasons, "; "), s.DescribeUse()))
	}
	return out
}

// updateMetrics moves the metric.
func (m *Monitor) updateMetrics() {
	for _, s := range m.Addresses() {
		inUse := 0.0
		if s.OwnShare+s.ForwardShare > 0 {
			inUse = 1
		}
		m.inUse.WithLabelValues(s.Address.String()).Set(inUse)
	}
}
