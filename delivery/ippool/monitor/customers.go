package monitor

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Customers' servers are asked about slowly: lists count the questions, and the customers are many.
const (
	customerScanInterval = 6 * time.Hour
	customerLookupDelay  = 2 * time.Second
)

// CustomerDeps are what Customers work with.
type CustomerDeps struct {
	Relay          relay.Reader
	Blocklists     func(ctx context.Context, a netip.Addr) (lists []string, complete bool) // see Deps
	RecordAbuse    func(relay.Evidence)
	RecordListings func(ctx context.Context, c relay.Client, lists []string) error // mail.NotFound: it is known
	Now            func() mail.Time
	Log            *slog.Logger
	Clustered      bool // there are other nodes: nobody is asked before Lead(true)
}

// CustomerMonitor finds out whose server is on block lists: it has sent spam, or soon nobody takes its
// mail. Only the leader's works.
type CustomerMonitor struct {
	deps   CustomerDeps
	leader atomic.Bool
}

// NewCustomerMonitor makes them.
func NewCustomerMonitor(d CustomerDeps) *CustomerMonitor {
	c := &CustomerMonitor{deps: d}
	c.leader.Store(!d.Clustered)
	return c
}

// SetLeader says whether this node is the one that asks.
func (c *CustomerMonitor) SetLeader(on bool) { c.leader.Store(on) }

// Run asks about all servers again and again, until ctx ends. The first round waits a little: the
// block lists must have passed their test.
func (c *CustomerMonitor) Run(ctx context.Context) error {
	wait := time.Minute
	for host.Sleep(ctx, wait) == nil {
		wait = time.Minute
		if c.leader.Load() {
			c.scan(ctx)
			wait = customerScanInterval
		}
	}
	return nil
}

func (c *CustomerMonitor) scan(ctx context.Context) {
	type server struct {
		relay.Client
		addr netip.Addr
	}
	var servers []server
	var err error
	for a, client := range c.deps.Relay.Addresses(&err) {
		servers = append(servers, server{client, a})
	}
	if err != nil {
		c.deps.Log.Error("cannot read customer servers; skipping DNSBL check", "error", err)
	}
	for _, s := range servers {
		if host.Sleep(ctx, customerLookupDelay) != nil || !c.leader.Load() {
			return
		}
		c.checkServer(ctx, s.Client, s.addr)
	}
}

// checkServer finds out about one server.
func (c *CustomerMonitor) checkServer(ctx context.Context, client relay.Client, a netip.Addr) {
	lookupCtx, cancel := context.WithTimeout(ctx, dnsblTimeout)
	lists, complete := c.deps.Blocklists(lookupCtx, a)
	cancel()
	if ctx.Err() != nil || !complete && len(lists) == 0 {
		return
	}
	if len(lists) > 0 {
		c.deps.RecordAbuse(relay.Evidence{Client: client, Kind: relay.Blocklisted, Detail: fmt.Sprintf("%s is listed on %s", a, strings.Join(lists, ", "))})
	}
	prev, err := c.deps.Relay.Listing(client)
	if err == nil {
		changed, _ := prev.Diff(lists, c.deps.Now())
		if !changed {
			return
		}
		err = c.deps.RecordListings(ctx, client, lists)
	}
	switch {
	case err == nil:
		c.deps.Log.Info("DNSBL status of customer server changed", "account", client.Login, "server", client.Server, "lists", lists)
	case mail.KindOf(err) != mail.NotFound:
		c.deps.Log.Warn("cannot record DNSBL status of customer server; will retry at the next check", "account", client.Login, "server", client.Server, "error", err)
	}
}
