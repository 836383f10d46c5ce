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
	roundEvery = 6 * time.Hour
	serverGap  = 2 * time.Second
)

// CustomerDeps are what Customers work with.
type CustomerDeps struct {
	Relay  relay.Reader
	Lists  func(ctx context.Context, a netip.Addr) (lists []string, certain bool) // see Deps
	Saw    func(relay.Evidence)
	Note   func(ctx context.Context, c relay.Client, lists []string) error // mail.NotFound: it is known
	Now    func() mail.Time
	Log    *slog.Logger
	Follow bool // there are other nodes: nobody is asked before Lead(true)
}

// Customers finds out whose server is on block lists: it has sent spam, or soon nobody takes its
// mail. Only the leader's works.
type Customers struct {
	d     CustomerDeps
	leads atomic.Bool
}

// NewCustomers makes them.
func NewCustomers(d CustomerDeps) *Customers {
	c := &Customers{d: d}
	c.leads.Store(!d.Follow)
	return c
}

// Lead says whether this node is the one that asks.
func (c *Customers) Lead(on bool) { c.leads.Store(on) }

// Run asks about all servers again and again, until ctx ends. The first round waits a little: the
// block lists must have passed their test.
func (c *Customers) Run(ctx context.Context) error {
	wait := time.Minute
	for host.Sleep(ctx, wait) == nil {
		wait = time.Minute
		if c.leads.Load() {
			c.round(ctx)
			wait = roundEvery
		}
	}
	return nil
}

func (c *Customers) round(ctx context.Context) {
	type server struct {
		relay.Client
		addr netip.Addr
	}
	var all []server
	var err error
	for a, who := range c.d.Relay.Addresses(&err) {
		all = append(all, server{who, a})
	}
	if err != nil {
		c.d.Log.Error("cannot read customer servers; skipping DNSBL check", "error", err)
	}
	for _, s := range all {
		if host.Sleep(ctx, serverGap) != nil || !c.leads.Load() {
			return
		}
		c.ask(ctx, s.Client, s.addr)
	}
}

// ask finds out about one server.
func (c *Customers) ask(ctx context.Context, who relay.Client, a netip.Addr) {
	actx, cancel := context.WithTimeout(ctx, listsTime)
	lists, certain := c.d.Lists(actx, a)
	cancel()
	if ctx.Err() != nil || !certain && len(lists) == 0 {
		return
	}
	if len(lists) > 0 {
		c.d.Saw(relay.Evidence{Client: who, Kind: relay.Blocklisted, Detail: fmt.Sprintf("%s is listed on %s", a, strings.Join(lists, ", "))})
	}
	was, err := c.d.Relay.Listing(who)
	if err == nil {
		news, _ := was.Diff(lists, c.d.Now())
		if !news {
			return
		}
		err = c.d.Note(ctx, who, lists)
	}
	switch {
	case err == nil:
		c.d.Log.Info("DNSBL status of customer server changed", "account", who.Login, "server", who.Server, "lists", lists)
	case mail.KindOf(err) != mail.NotFound:
		c.d.Log.Warn("cannot record DNSBL status of customer server; will retry at the next check", "account", who.Login, "server", who.Server, "error", err)
	}
}
