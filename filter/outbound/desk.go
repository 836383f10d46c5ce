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

	// Saw hears what speaks against a customer's server. It must not wait.
	Saw func(relay.Evidence)

	// Denies gives the case for which a client may not send; nil: nobody has any.
	Denies func(mail.Login, netip.Addr) (*port25.Case, error)

	Filter Filter // nil: nobody looks for viruses and spam

	// Live notes that the record of a key is in DNS, so that it signs from now on.
	Live func(context.Context, relay.ChangeDKIM) error

	// Sources are the addresses from which mail leaves; nil or none: the system chooses.
	Sources func() []netip.Addr

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Config are the settings of the desk, under the key relay.
type Config struct {
	MaxServers int `key:"max_servers" default:"10" reload:"yes" doc:"Maximum number of servers and sending accounts per customer."`

	Sign  SignConfig `key:"sign" doc:"DKIM signing of outbound mail."`
	Plans Plans      `key:"plans" doc:"Sending limits. Mail over a limit is deferred with 450 4.7.1. See doc/howto/relay.md for how mail is counted."`
	Trust Trust      `key:"trust" doc:"Reputation of customer servers."`
	SPF   SPFConfig  `key:"spf" doc:"SPF checks for customer domains."`
}

// Check reports every impossible value; each text begins with its key.
func (c Config) Check() error {
	var errs []error
	if c.MaxServers < 1 || c.MaxServers > relay.MaxServers {
		errs = append(errs, errors.New("max_servers: use 1 to 100"))
	}
	return errors.Join(append(errs, c.Sign.check(), c.SPF.check(), checks(c.Plans.check, c.Trust.check))...)
}

// Desk is a node's. Make it with New.
type Desk struct {
	deps Deps
	set  atomic.Pointer[Config]

	dns     *asker
	signers signers
	masks   masks
}

// New makes a desk.
func New(c Config, d Deps) *Desk {
	if d.Saw == nil {
		d.Saw = func(relay.Evidence) {}
	}
	if d.Filter == nil {
		d.Filter = noFilter{}
	}
	if d.Sources == nil {
		d.Sources = func() []netip.Addr { return nil }
	}
	desk := &Desk{deps: d, dns: newAsker()}
	desk.SetConfig(c)
	return desk
}

// Run ends what goes on beside the mail when ctx ends.
func (d *Desk) Run(ctx context.Context) error {
	<-ctx.Done()
	d.dns.close()
	return nil
}

// SetConfig takes new settings. Messages that are on their way in keep the old ones.
func (d *Desk) SetConfig(c Config) { d.set.Store(&c) }

// MaxServers is how many servers a customer may have.
func (d *Desk) MaxServers() int { return d.set.Load().MaxServers }

// Saw hears what speaks against a customer's server from those who see it elsewhere.
func (d *Desk) Saw(e relay.Evidence) { d.deps.Saw(e) }

// Client says whose registered server has an address.
func (d *Desk) Client(a netip.Addr) (relay.Client, bool, error) { return d.deps.Relay.ByAddress(a) }

// Sender may refuse a message for who sends it. size is what he says of it; 0: nothing.
func (d *Desk) Sender(ctx context.Context, l relay.Envelope, size int64) error {
	v := &visit{desk: d, set: d.set.Load(), letter: l, size: size}
	for _, step := range atMail {
		if err := step.ask(v, ctx); err != nil {
			return err
		}
	}
	return nil
}

// Recipient may refuse it for whom it is. l.To are those elsewhere who were named before.
func (d *Desk) Recipient(ctx context.Context, l relay.Envelope, to mail.Address) error {
	v := &visit{desk: d, set: d.set.Load(), letter: l}
	for _, step := range atRcpt {
		if err := step.ask(v, ctx, to); err != nil {
			return err
		}
	}
	return nil
}
