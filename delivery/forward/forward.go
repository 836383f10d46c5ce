// Package forward sends the mail of customers on to other places, and brings notifications about it
// back. Where it goes is in the rows of package relay; here it gets its envelope.
package forward

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/srs"
)

// Config are the settings of forwarding, under the key relay.
type Config struct {
	SRSDomain   mail.Domain `key:"srs_domain" default:"" reload:"yes" doc:"Domain for the rewritten envelope senders of forwarded mail (SRS). It receives bounces, so its MX records must point to this cluster, and its SPF record must authorize the sending servers. Use a separate organizational domain, such as provider-mail.example for provider.example: it is also used when a customer does not own the sender address, and must not align with the From domain. If empty, the first of node.provider_domains is used, or else the hostname."`
	MaxForwards int         `key:"max_forwards" default:"100" reload:"yes" doc:"Maximum number of forwarded addresses and domains per customer."`
}

// Check reports every impossible value; each text begins with its key.
func (c Config) Check() error {
	var errs []error
	if _, err := mail.ParseDomain(string(c.SRSDomain)); err != nil && c.SRSDomain != "" {
		errs = append(errs, fmt.Errorf("srs_domain: %w", err))
	}
	if c.MaxForwards < 1 || c.MaxForwards > relay.MaxForwards {
		errs = append(errs, fmt.Errorf("max_forwards: use 1 to %d", relay.MaxForwards))
	}
	return errors.Join(errs...)
}

// Deps are what a Desk works with.
type Deps struct {
	Hostname  string
	Relay     relay.Reader
	Directory directory.Reader
	Now       func() mail.Time // the spool's

	// Sealer gives the key of a domain of the provider; nil: there is none. May itself be nil.
	Sealer func(context.Context, mail.Domain) (*policy.Sealer, error)
}

// Forwarder is a node's. Make it with New.
type Forwarder struct {
	deps  Deps
	cfg   atomic.Pointer[Config]
	names atomic.Pointer[Names]

	lastNoSender atomic.Pointer[noSenderEvent] // the latest one; nil if there was none
}

// New makes a desk.
func New(c Config, deps Deps) *Forwarder {
	f := &Forwarder{deps: deps}
	f.SetConfig(c)
	f.SetNames(Names{})
	return f
}

// SetConfig takes new settings for messages that come from now on.
func (f *Forwarder) SetConfig(c Config) { f.cfg.Store(&c) }

// MaxForwards is how many forwards a customer may have.
func (f *Forwarder) MaxForwards() int { return f.cfg.Load().MaxForwards }

// SRSDomain is that of the senders of forwarded mail.
func (f *Forwarder) SRSDomain() mail.Domain {
	switch cfg := f.cfg.Load(); {
	case cfg.SRSDomain != "":
		return mail.Domain(strings.ToLower(string(cfg.SRSDomain)))
	case len(f.deps.Directory.ProviderDomains) > 0:
		return f.deps.Directory.ProviderDomains[0]
	}
	return mail.Domain(strings.ToLower(f.deps.Hostname))
}

// Expand says where mail for an address goes; nil: it stays. whose is the customer it is for.
func (f *Forwarder) Expand(to mail.Address, dest directory.Destination) (*relay.Expansion, error) {
	return f.deps.Relay.Expand(f.deps.Directory, to, dest)
}

// ReverseSRS says to whom a notification for an address goes. The error is *policy.Rejection where it is
// none that leads back, though it looks like one; empty without an error: it is an address like
// others.
func (f *Forwarder) ReverseSRS(to mail.Address) (mail.Address, error) {
	if !srs.IsAddress(to) {
		return "", nil
	}
	origin, err := f.deps.Relay.ReverseSRS(to, f.deps.Now())
	switch {
	case err == nil:
		return origin, nil
	case !errors.Is(err, srs.ErrNotSRS) && !errors.Is(err, srs.ErrForged) && !errors.Is(err, srs.ErrExpired):
		return "", err
	}
	if local := to.Domain() == f.SRSDomain() || strings.EqualFold(string(to.Domain()), f.deps.Hostname) || slices.Contains(f.deps.Directory.ProviderDomains, to.Domain()); !local {
		return "", nil
	}
	return "", &policy.Rejection{Reply: mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: fmt.Sprintf("<%s>: %v", to, err)}, Reason: "forwarded"}
}

// DeliveredTo gives the addresses by whose forwards a message has come before. Each stands in a field that
// other servers know as well.
func (f *Forwarder) DeliveredTo(data policy.Message) []mail.Address {
	h := mimeparse.Open(data.Open(), mimeparse.Primary).Header
	var deliveredTo []mail.Address
	for _, a := range h.Addresses("Delivered-To") {
		if to, err := mail.ParseAddress(a.Addr); err == nil {
			deliveredTo = append(deliveredTo, relay.NormalizeAddress(to))
		}
	}
	return deliveredTo
}

// Sealer is who seals forwarded mail: the domain in whose name it leaves, if it has a key that is in
// DNS.
func (f *Forwarder) Sealer(ctx context.Context) (*policy.Sealer, error) {
	if f.deps.Sealer == nil {
		return nil, nil
	}
	return f.deps.Sealer(ctx, f.SRSDomain())
}
