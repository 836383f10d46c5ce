// Package monitor checks the health of a node's source IPs for outbound mail.
//
// Monitor verifies their reverse DNS (rdns.go) and tracks DNSBL listings and blocks by receivers (blocks.go).
// Package delivery/ippool uses the results to choose the address for a message. CustomerMonitor checks customers'
// servers against DNSBLs (customers.go).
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
	"bsmtpd/internal/concurrent"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// pollInterval is how often the Monitor runs the checks that are due.
const pollInterval = time.Minute

// Deps are the dependencies of a Monitor.
type Deps struct {
	Host host.Host
	Dir  string          // the node's data directory
	DNS  func() host.DNS // returns the resolver for reverse DNS checks

	Blocklists BlocklistFunc
	// DefaultAddrs returns the source IPs that are used if there is no pool.
	DefaultAddrs func() []netip.Addr
	// Notify sends the operator a notice about a listed or blocked address.
	Notify func(context.Context, ippool.Status) error

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Monitor tracks the health of one node's source IPs and provides the usable ones for delivery. Create it with New
// and then call Run.
type Monitor struct {
	Deps
	inUse *prometheus.GaugeVec
	wake  chan struct{} // capacity 1; signals new addresses or a new block

	// Only Run uses these.
	listsCheckedAt map[netip.Addr]time.Time // the DNSBL checks of the last dnsblInterval
	saved          string                   // the JSON of blocks that was last loaded or saved
	notifyFailing  bool                     // a failure to notify the operator has been logged

	mu     sync.Mutex                 // guards the following fields; never held during I/O
	pool   []*sourceIP                // SetConfig replaces the slice and its elements
	blocks map[netip.Addr]*blockState // includes addresses that are not in the pool
}

// sourceIP is an address with the results of its checks.
type sourceIP struct {
	ippool.Address // without its Fault; see Monitor.faultOf
	rdns           rdnsState
}

// New returns a Monitor with the saved block state. c must have passed Check.
func New(c PoolConfig, d Deps) *Monitor {
	m := &Monitor{Deps: d, wake: make(chan struct{}, 1), listsCheckedAt: map[netip.Addr]time.Time{},
		inUse: d.Metrics.GaugeVec("relay_source_ip_available", "1 if this relay.pool address is available for outbound mail, 0 if it is excluded. \"bsmtpd relay pool\" shows the reason.", "address")}
	m.load()
	m.SetConfig(c)
	return m
}

// SetConfig replaces the pool. Addresses whose IP and name are unchanged keep their check results.
func (m *Monitor) SetConfig(c PoolConfig) {
	list, _ := c.addresses() // validated by Check
	m.mu.Lock()
	var pool []*sourceIP
	for _, a := range list {
		ip := &sourceIP{Address: a}
		if i := slices.IndexFunc(m.pool, func(o *sourceIP) bool { return o.Addr == a.Addr && o.Name == a.Name }); i >= 0 {
			ip.rdns = m.pool[i].rdns
		}
		pool = append(pool, ip)
	}
	m.pool = pool
	m.mu.Unlock()
	m.inUse.Reset()
	m.updateMetrics()
	concurrent.Signal(m.wake)
}

// Run checks the addresses periodically until ctx is done.
func (m *Monitor) Run(ctx context.Context) error {
	concurrent.Poll(ctx, pollInterval, m.wake, m.poll)
	return nil
}

// poll runs the checks that are due, sends pending notices and saves the state.
func (m *Monitor) poll(ctx context.Context) {
	m.mu.Lock()
	pool := m.pool
	m.mu.Unlock()
	maps.DeleteFunc(m.listsCheckedAt, func(_ netip.Addr, at time.Time) bool { return time.Since(at) >= dnsblInterval })
	for _, ip := range pool {
		if ctx.Err() == nil {
			m.checkRDNS(ctx, ip)
			m.checkBlocklists(ctx, ip.Addr)
		}
	}
	if len(pool) == 0 {
		m.checkDefaultAddrs(ctx)
	}
	m.prune()
	m.updateMetrics()
	m.notifyOperator(ctx)
	m.save()
}

// checkDefaultAddrs queries the DNSBLs for the source IPs of a node without a pool. Such an address cannot be
// excluded, but the operator is notified. Private addresses are skipped, because they are never listed.
func (m *Monitor) checkDefaultAddrs(ctx context.Context) {
	checked := 0
	for _, a := range m.DefaultAddrs() {
		a = a.Unmap().WithZone("")
		isPublic := a.IsGlobalUnicast() && !a.IsPrivate()
		if isPublic && checked < MaxPoolSize && ctx.Err() == nil {
			checked++
			m.checkBlocklists(ctx, a)
		}
	}
}

// faultOf returns the most severe fault of an address. The caller must hold m.mu.
func (m *Monitor) faultOf(ip *sourceIP) ippool.Fault {
	if block := m.blocks[ip.Addr]; block != nil {
		return max(ip.rdns.fault(), block.fault())
	}
	return ip.rdns.fault()
}

// selector returns a Selector for the current state of the pool. The caller must hold m.mu.
func (m *Monitor) selector() *ippool.Selector {
	pool := make([]ippool.Address, len(m.pool))
	for i, ip := range m.pool {
		pool[i] = ip.Address
		pool[i].Fault = m.faultOf(ip)
	}
	return ippool.NewSelector(time.Now(), pool)
}

// SourceIPs is a delivery.SourceIPFunc. The returned function uses one snapshot of the pool for the whole session,
// so that a message that was already sent cannot be assigned to another source IP's pass.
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

// Addresses returns the status of the pool's addresses, in configuration order.
func (m *Monitor) Addresses() []ippool.Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	selector := m.selector()
	out := []ippool.Status{}
	for _, ip := range m.pool {
		s := ippool.Status{Address: ip.Addr, Name: ip.Name, Purpose: ip.Purpose, Weight: ip.Weight, WarmUpStart: ip.WarmUpStart,
			OwnShare: selector.Share(ip.Addr, false), ForwardShare: selector.Share(ip.Addr, true), Fault: m.faultOf(ip).String()}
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

// allStatuses is like Addresses, but adds listed or blocked addresses that are not in the pool.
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

// Warnings returns a warning for the operator about each source IP with a problem.
func (m *Monitor) Warnings() (out []string) {
	for _, s := range m.allStatuses() {
		if len(s.Reasons) == 0 {
			continue
		}
		out = append(out, fmt.Sprintf("source IP %s: %s; %s", s.Address, strings.Join(s.Reasons, "; "), s.DescribeUse()))
	}
	return out
}

// updateMetrics sets the in-use gauge of each pool address.
func (m *Monitor) updateMetrics() {
	for _, s := range m.Addresses() {
		inUse := 0.0
		if s.OwnShare+s.ForwardShare > 0 {
			inUse = 1
		}
		m.inUse.WithLabelValues(s.Address.String()).Set(inUse)
	}
}
