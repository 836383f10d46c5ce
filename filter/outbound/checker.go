// Package outbound checks customers' outbound mail before it is accepted. A Checker applies the sending limits of
// package relay, scans the message, adds missing headers and signs it with DKIM. chain.go lists the steps in order.
// A FeedbackLoop traces later complaints about that mail.
package outbound

import (
	"context"
	"crypto"
	"errors"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/internal/lru"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/domaincheck"
	"bsmtpd/spool"
)

// Deps holds the dependencies of a Checker.
type Deps struct {
	Host     host.Host
	Hostname string // this server's name, used in generated Message-IDs

	Relay     relay.Reader
	Directory directory.Reader
	Spool     spool.Reader
	Now       func() mail.Time // the spool's clock

	// ReportAbuse receives evidence against a customer's server. It must not block.
	ReportAbuse func(relay.Evidence)

	// OutboundBlock returns the abuse case that bars a client from sending, if any. It may be nil.
	OutboundBlock func(mail.Login, netip.Addr) (*port25.Case, error)

	Protocol     func() (int, error)                         // returns the protocol version that the cluster may use
	MXHosts      func() []string                             // returns the names of the cluster's MX hosts
	OwnAddresses func(context.Context) ([]netip.Addr, error) // returns the known IP addresses of all nodes

	Confirmer *domaincheck.Confirmer // confirms negative DNS answers; nil on a standalone server

	Filter Filter // nil disables virus and spam scanning

	// ActivateDKIM activates a pending key once its DNS record has been published.
	ActivateDKIM func(context.Context, relay.ChangeDKIM) error

	// SourceIPs returns the source IPs of outbound mail. If it is nil or returns none, the system chooses.
	SourceIPs func() []netip.Addr

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Config holds the Checker's settings, under the configuration key "relay".
type Config struct {
	MaxServers        int  `key:"max_servers" default:"10" reload:"yes" doc:"Maximum number of servers and sending accounts per customer."`
	VerificationCodes bool `key:"verification_codes" default:"true" reload:"yes" doc:"Let a customer register a public IP address by sending a one-time code from it to the relay. If false, every address other than the customer's own fixed ones needs an operator's approval."`

	DKIM       SignConfig       `key:"dkim" doc:"DKIM signing of outbound mail."`
	Plans      Plans            `key:"plans" doc:"Sending limits. Mail over a limit is deferred with 450 4.7.1. See doc/howto/relay.md for how mail is counted."`
	Reputation ReputationConfig `key:"reputation" doc:"Reputation of customer servers."`
	Complaints ComplaintsConfig `key:"complaints" doc:"Spam complaints from the feedback loops (FBL) of mailbox providers."`
	SPF        SPFConfig        `key:"spf" doc:"SPF checks for customer domains."`
}

// Check reports all invalid values. Each error starts with the setting's key.
func (c Config) Check() error {
	var errs []error
	if c.MaxServers < 1 || c.MaxServers > relay.MaxServers {
		errs = append(errs, errors.New("max_servers: use 1 to 100"))
	}
	return errors.Join(append(errs, c.DKIM.check(), c.SPF.check(), runChecks(c.Plans.check, c.Reputation.check, c.Complaints.check))...)
}

// Checker applies sending limits, scanning and DKIM signing to outbound mail. Each node has one. Create it with
// New.
type Checker struct {
	deps   Deps
	config atomic.Pointer[Config]

	dns                  *dnsCache
	deniedSince          *lru.Cache[mail.Domain, time.Time] // see recordUnanswered
	signers              *lru.Cache[string, crypto.Signer]  // by encoded private key
	unknownAuthorSenders senderSet
}

// New returns a Checker with the given settings.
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
	checker := &Checker{deps: deps, dns: newDNSCache(), signers: lru.New[string, crypto.Signer](maxSigners)}
	checker.deniedSince = lru.New[mail.Domain, time.Time](maxCachedLookups)
	checker.SetConfig(cfg)
	return checker
}

// Run waits until ctx is done and then stops the background DNS lookups.
func (c *Checker) Run(ctx context.Context) error {
	<-ctx.Done()
	c.dns.close()
	return nil
}

// SetConfig replaces the settings. Checks in progress keep the old ones.
func (c *Checker) SetConfig(cfg Config) { c.config.Store(&cfg) }

// MaxServers returns the configured maximum number of servers per account.
func (c *Checker) MaxServers() int { return c.config.Load().MaxServers }

// ReportAbuse passes on evidence that other components have observed against a customer's server.
func (c *Checker) ReportAbuse(e relay.Evidence) { c.deps.ReportAbuse(e) }

// LookupClient returns the registered server or relay network client at an IP address, and whether there is one.
func (c *Checker) LookupClient(a netip.Addr) (relay.Client, bool, error) {
	return c.deps.Relay.ClientAt(a)
}

// LookupExclusiveClient is like LookupClient, but ignores an address that others may share.
func (c *Checker) LookupExclusiveClient(a netip.Addr) (relay.Client, bool, error) {
	return c.deps.Relay.ExclusiveClientAt(a)
}

// CheckSender runs the MAIL steps and returns an error if the sender is rejected. size is the declared message
// size, or 0.
func (c *Checker) CheckSender(ctx context.Context, env relay.Envelope, size int64) error {
	tx := &transaction{checker: c, config: c.config.Load(), env: env, size: size}
	for _, step := range mailSteps {
		if err := step.run(tx, ctx); err != nil {
			return err
		}
	}
	return nil
}

// CheckRecipient runs the RCPT steps for a remote recipient. env.To holds the remote recipients accepted so far.
func (c *Checker) CheckRecipient(ctx context.Context, env relay.Envelope, to mail.Address) error {
	tx := &transaction{checker: c, config: c.config.Load(), env: env}
	for _, step := range rcptSteps {
		if err := step.run(tx, ctx, to); err != nil {
			return err
		}
	}
	return nil
}
