// Package monitor looks after the addresses from which a node's mail to the world leaves: whether
// their names are right (names.go), and whether somebody blocks them (troubles.go). Which of them a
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

// lookEvery is how often it is looked at what is to be done.
const lookEvery = time.Minute

// Deps are what a Keeper works with.
type Deps struct {
	Host host.Host
	Dir  string          // of the node's data
	DNS  func() host.DNS // that is asked about names

	// Lists gives the DNS block lists that have an address; certain: all have answered.
	Lists func(ctx context.Context, a netip.Addr) (lists []string, certain bool)
	// Plain gives the addresses that mail leaves from where there is no pool; nil: nobody knows.
	Plain func() []netip.Addr
	// Tell writes to the operator that an address is blocked.
	Tell func(context.Context, ippool.Status) error

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Keeper is a node's. Make it with New, then Run it.
type Keeper struct {
	deps  Deps
	inUse *prometheus.GaugeVec
	wake  chan struct{} // 1 deep: there are new addresses
	plain []*exit       // those of Deps.Plain; Run's alone

	mu       sync.Mutex // guards the rest; nobody is asked under it
	all      []*exit
	troubles map[netip.Addr]*trouble // also of addresses that are not in the pool
	unkept   bool                    // they have changed since they were written down
	mute     bool                    // the log knows that the operator cannot be told now
}

// exit is an address, and what was found out about it.
type exit struct {
	ippool.Address
	name  naming
	asked time.Time // when the lists were; Run's alone
}

// New makes a keeper. c must have passed Check.
func New(c PoolConfig, d Deps) *Keeper {
	k := &Keeper{deps: d, wake: make(chan struct{}, 1),
		inUse: d.Metrics.GaugeVec("relay_exit_in_use", "1 if this relay.pool address is available for outbound mail, 0 if it is excluded. \"bsmtpd relay pool\" shows the reason.", "address")}
	k.recall()
	k.SetConfig(c)
	return k
}

// SetConfig takes other addresses. What is known of those that stay is kept.
func (k *Keeper) SetConfig(c PoolConfig) {
	list, _ := c.addresses() // Check has refused what is none
	k.mu.Lock()
	var all []*exit
	for _, a := range list {
		e := &exit{Address: a}
		e.Fault = ippool.Untried
		if i := slices.IndexFunc(k.all, func(o *exit) bool { return o.Addr == a.Addr && o.Name == a.Name }); i >= 0 {
			*e = *k.all[i]
			e.Address, e.Fault = a, k.all[i].Fault
		}
		all = append(all, e)
	}
	k.all = all
	k.judge()
	k.mu.Unlock()
	k.inUse.Reset()
	k.show()
	k.poke()
}

// poke lets Run look at once.
func (k *Keeper) poke() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// Run looks after the addresses until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	t := time.NewTicker(lookEvery)
	defer t.Stop()
	for {
		k.look(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-k.wake:
		case <-t.C:
		}
	}
}

// look does what is due.
func (k *Keeper) look(ctx context.Context) {
	k.mu.Lock()
	all := slices.Clone(k.all)
	k.mu.Unlock()
	for _, e := range all {
		if ctx.Err() == nil {
			k.checkName(ctx, e)
			k.checkLists(ctx, e)
		}
	}
	if len(all) == 0 {
		k.lookAtPlain(ctx)
	}
	k.tidy()
	k.mu.Lock()
	k.judge()
	k.mu.Unlock()
	k.show()
	k.tell(ctx)
	k.keep()
}

// lookAtPlain asks the block lists about the addresses of a node without a pool. Nothing can rest there, but the
// operator hears of it. Addresses within a network are on no list.
func (k *Keeper) lookAtPlain(ctx context.Context) {
	if k.deps.Plain == nil {
		return
	}
	was := k.plain
	k.plain = nil
	for _, a := range k.deps.Plain() {
		a = a.Unmap().WithZone("")
		if !a.IsGlobalUnicast() || a.IsPrivate() || len(k.plain) == MaxPool {
			continue
		}
		e := &exit{Address: ippool.Address{Addr: a}}
		if i := slices.IndexFunc(was, func(o *exit) bool { return o.Addr == a }); i >= 0 {
			e = was[i]
		}
		k.plain = append(k.plain, e)
		if ctx.Err() == nil {
			k.checkLists(ctx, e)
		}
	}
}

// judge puts together what speaks against each address; k.mu is held.
func (k *Keeper) judge() {
	for _, e := range k.all {
		e.Fault = e.name.fault()
		if t := k.troubles[e.Addr]; t != nil {
			e.Fault = max(e.Fault, t.fault())
		}
	}
}

// choose is from where mail leaves now; k.mu is held.
func (k *Keeper) choose() *ippool.Choice {
	all := make([]ippool.Address, len(k.all))
	for i, e := range k.all {
		all[i] = e.Address
	}
	return ippool.Choose(time.Now(), all)
}

// Exits is a delivery.SourceIPFunc. One choice holds for a whole session: what was sent once must not seem
// to go another way in the middle of it.
func (k *Keeper) Exits(to mail.Domain) func(*spool.Sender) smtpclient.SourceIP {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.all) == 0 {
		return nil
	}
	choice := k.choose()
	return func(s *spool.Sender) smtpclient.SourceIP {
		var who spool.Sender
		if s != nil {
			who = *s
		}
		v4, v6 := choice.Pick(string(to), string(who.Login), who.Forwarded)
		return smtpclient.SourceIP{V4: source(v4), V6: source(v6)}
	}
}

func source(a *ippool.Address) smtpclient.Source {
	if a == nil {
		return smtpclient.Source{}
	}
	return smtpclient.Source{Addr: a.Addr, Name: a.Name}
}

// Addresses tells how they are, in the order of the configuration.
func (k *Keeper) Addresses() []ippool.Status {
	k.mu.Lock()
	defer k.mu.Unlock()
	choice := k.choose()
	out := []ippool.Status{}
	for _, e := range k.all {
		s := ippool.Status{Address: e.Addr, Name: e.Name, For: e.For, Weight: e.Weight, Since: e.Since,
			Own: choice.Share(e.Addr, false), Forwards: choice.Share(e.Addr, true), Fault: e.Fault.String()}
		if e.name.wrong != "" {
			s.Why = append(s.Why, e.name.wrong)
		}
		if t := k.troubles[e.Addr]; t != nil {
			s.Why, s.Lists = append(s.Why, t.why()...), t.Lists
		}
		out = append(out, s)
	}
	return out
}

// status is Addresses, and those outside of the pool that somebody blocks.
func (k *Keeper) status() []ippool.Status {
	out := k.Addresses()
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, a := range slices.SortedFunc(maps.Keys(k.troubles), netip.Addr.Compare) {
		if t := k.troubles[a]; t.fault() != ippool.Clean && !slices.ContainsFunc(out, func(s ippool.Status) bool { return s.Address == a }) {
			out = append(out, ippool.Status{Address: a, Own: 1, Forwards: 1, Fault: t.fault().String(), Why: t.why(), Lists: t.Lists})
		}
	}
	return out
}

// Warnings are what an operator must look at.
func (k *Keeper) Warnings() (out []string) {
	for _, s := range k.status() {
		if len(s.Why) == 0 {
			continue
		}
		out = append(out, fmt.Sprintf("source IP %s: %s; %s", s.Address, strings.Join(s.Why, "; "), s.Use()))
	}
	return out
}

// show moves the metric.
func (k *Keeper) show() {
	for _, s := range k.Addresses() {
		in := 0.0
		if s.Own+s.Forwards > 0 {
			in = 1
		}
		k.inUse.WithLabelValues(s.Address.String()).Set(in)
	}
}
