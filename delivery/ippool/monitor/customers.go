package monitor

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Customers' servers are checked slowly, because there are many of them and DNSBLs limit queries.
const (
	customerScanInterval = 6 * time.Hour
	customerLookupDelay  = 2 * time.Second
)

// CustomerMonitor checks customers' servers against DNSBLs. A listed server has sent spam, or will soon have its
// mail rejected. Only the leader runs the checks.
type CustomerMonitor struct {
	Relay       relay.Reader
	Blocklists  BlocklistFunc // like Deps.Blocklists, without policy listings
	RecordAbuse func(relay.Evidence)
	// RecordListings stores a server's listings. It returns mail.NotFound if they are already recorded.
	RecordListings func(ctx context.Context, c relay.Client, lists []string) error
	Now            func() mail.Time
	Log            *slog.Logger
	IsLeader       func() bool
}

// Run checks all servers periodically until ctx is done. The first scan is delayed, because the DNSBLs must pass
// their health check first.
func (c *CustomerMonitor) Run(ctx context.Context) error {
	wait := time.Minute
	for host.Sleep(ctx, wait) == nil {
		wait = time.Minute
		if c.IsLeader() {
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
	for a, client := range c.Relay.Addresses(&err) {
		servers = append(servers, server{client, a})
	}
	if err != nil {
		c.Log.Error("cannot read customer servers; skipping DNSBL check", "error", err)
	}
	for _, s := range servers {
		if host.Sleep(ctx, customerLookupDelay) != nil || !c.IsLeader() {
			return
		}
		c.checkServer(ctx, s.Client, s.addr)
	}
}

// checkServer queries the DNSBLs for one server. It records a listing as abuse evidence and stores any change.
func (c *CustomerMonitor) checkServer(ctx context.Context, client relay.Client, a netip.Addr) {
	lists, isConclusive := c.Blocklists.lookup(ctx, a)
	if !isConclusive {
		return
	}
	if len(lists) > 0 {
		c.RecordAbuse(relay.Evidence{Client: client, Kind: relay.Blocklisted, Detail: fmt.Sprintf("%s is listed on %s", a, strings.Join(lists, ", "))})
	}
	prev, err := c.Relay.Listing(client)
	if err == nil {
		changed, _ := prev.Diff(lists, c.Now())
		if !changed {
			return
		}
		err = c.RecordListings(ctx, client, lists)
	}
	switch {
	case err == nil:
		c.Log.Info("DNSBL status of customer server changed", "account", client.Login, "server", client.Server, "lists", lists)
	case mail.KindOf(err) != mail.NotFound:
		c.Log.Warn("cannot record DNSBL status of customer server; will retry at the next check", "account", client.Login, "server", client.Server, "error", err)
	}
}
