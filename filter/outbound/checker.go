// Package outbound looks at what customers send to the world, before it is taken: chain.go has the
// order. What they may is decided by package relay; here is who asks, and what a message needs to
// be welcome elsewhere.
package outbound

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync/atomic"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// Deps are what a Desk works with.
type Deps struct {
	Host     host.Host
	Hostname string // of this server, for the identifiers of messages

	Relay     relay.Reader
	Directory directory.Reader
	Now       func() mail.Time // the spool's

	// ReportAbuse hears what speaks against a customer's server. It must not wait.
	ReportAbuse func(relay.Evidence)

	// OutboundBlock gives the case for which a client may not send; nil: nobody has any.
	OutboundBlock func(mail.Login, netip.Addr) (*port25.Case, error)

	Filter Filter // nil: nobody looks for viruses and spam

	// ActivateDKIM notes that the record of a key is in DNS, so that it signs from now on.
	ActivateDKIM func(context.Context, relay.ChangeDKIM) error

	// SourceIPs are the addresses from which mail leaves; nil or none: the system chooses.
	SourceIPs func() []netip.Addr

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Config are the settings of the desk, under the key relay.
type Config struct {
	MaxServers int `key:"max_servers" default:"10" reload:"yes" doc:"Maximum number of servers and sending accounts per customer."`

	Sign       SignConfig       `key:"sign" doc:"DKIM signing of outbound mail."`
	Plans      Plans            `key:"plans" doc:"Sending limits. Mail over a limit is deferred with 450 4.7.1. See doc/howto/relay.md for how mail is counted."`
	Reputation ReputationConfig `key:"trust" doc:"Reputation of customer servers."`
	SPF        SPFConfig        `key:"spf" doc:"SPF checks for customer domains."`
}

// Check reports every impossible value; each text begins with its key.
func (c Config) Check() error {
	var errs []error
	if c.MaxServers < 1 || c.MaxServers > relay.MaxServers {
		errs = append(errs, errors.New("max_servers: use 1 to 100"))
	}
	return errors.Join(append(errs, c.Sign.check(), c.SPF.check(), runChecks(c.Plans.check, c.Reputation.check))...)
}

// Checker is a node's. Make it with New.
type Checker struct {
	deps   Deps
	config atomic.Pointer[Config]

	dns           *dnsCache
	signers       signerCache
	maskedSenders senderSet
}

// New makes a desk.
func New(cfg Config, deps Deps) *Checker {
	if deps.ReportAbuse == nil {
		deps.ReportAbuse = func(relay.Evidence) {}
	}
	if deps.Filter == nil {
		deps.Filter = nopFilter{}
	}
	if deps.SourceIPs == nil {
		deps.SourceIPs = func() []netip.Addr { return nil }
	}
	checker := &Checker{deps: deps, dns: newDNSCache()}
	checker.SetConfig(cfg)
	return checker
}

// Run ends what goes on beside the mail when ctx ends.
func (c *Checker) Run(ctx context.Context) error {
	<-ctx.Done()
	c.dns.close()
	return nil
}

// SetConfig takes new settings. Messages that are on their way in keep the old ones.
func (c *Checker) SetConfig(cfg Config) { c.config.Store(&cfg) }

// MaxServers is how many servers a customer may have.
func (c *Checker) MaxServers() int { return c.config.Load().MaxServers }

// ReportAbuse hears what speaks against a customer's server from those who see it elsewhere.
func (c *Checker) ReportAbuse(e relay.Evidence) { c.deps.ReportAbuse(e) }

// LookupClient says whose registered server has an address.
func (c *Checker) LookupClient(a netip.Addr) (relay.Client, bool, error) {
	return c.deps.Relay.ByAddress(a)
}

// CheckSender may refuse a message for who sends it. size is what he says of it; 0: nothing.
func (c *Checker) CheckSender(ctx context.Context, env relay.Envelope, size int64) error {
	tx := &transaction{checker: c, config: c.config.Load(), env: env, size: size}
	for _, step := range mailSteps {
		if err := step.run(tx, ctx); err != nil {
			return err
		}
	}
	return nil
}

// CheckRecipient may refuse it for whom it is. l.To are those elsewhere who were named before.
func (c *Checker) CheckRecipient(ctx context.Context, env relay.Envelope, to mail.Address) error {
	tx := &transaction{checker: c, config: c.config.Load(), env: env}
	for _, step := range rcptSteps {
		if err := step.run(tx, ctx, to); err != nil {
			return err
		}
	}
	return nil
}
