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

// Desk is a node's. Make it with New.
type Desk struct {
	deps  Deps
	set   atomic.Pointer[Config]
	names atomic.Pointer[Names]

	noSender atomic.Pointer[noSender] // the latest one; nil if there was none
}

// New makes a desk.
func New(c Config, deps Deps) *Desk {
	d := &Desk{deps: deps}
	d.SetConfig(c)
	d.SetNames(Names{})
	return d
}

// SetConfig takes new settings for messages that come from now on.
func (d *Desk) SetConfig(c Config) { d.set.Store(&c) }

// MaxForwards is how many forwards a customer may have.
func (d *Desk) MaxForwards() int { return d.set.Load().MaxForwards }

// Domain is that of the senders of forwarded mail.
func (d *Desk) Domain() mail.Domain {
	switch set := d.set.Load(); {
	case set.SRSDomain != "":
		return mail.Domain(strings.ToLower(string(set.SRSDomain)))
	case len(d.deps.Directory.ProviderDomains) > 0:
		return d.deps.Directory.ProviderDomains[0]
	}
	return mail.Domain(strings.ToLower(d.deps.Hostname))
}

// Way says where mail for an address goes; nil: it stays. whose is the customer it is for.
func (d *Desk) Way(to mail.Address, whose directory.Destination) (*relay.Expansion, error) {
	return d.deps.Relay.Expand(d.deps.Directory, to, whose)
}

// Back says to whom a notification for an address goes. The error is *policy.Rejection where it is
// none that leads back, though it looks like one; empty without an error: it is an address like
// others.
func (d *Desk) Back(to mail.Address) (mail.Address, error) {
	if !srs.IsAddress(to) {
		return "", nil
	}
	origin, err := d.deps.Relay.ReverseSRS(to, d.deps.Now())
	switch {
	case err == nil:
		return origin, nil
	case !errors.Is(err, srs.ErrNotSRS) && !errors.Is(err, srs.ErrForged) && !errors.Is(err, srs.ErrExpired):
		return "", err
	}
	if ours := to.Domain() == d.Domain() || strings.EqualFold(string(to.Domain()), d.deps.Hostname) || slices.Contains(d.deps.Directory.ProviderDomains, to.Domain()); !ours {
		return "", nil
	}
	return "", &policy.Rejection{Reply: mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: fmt.Sprintf("<%s>: %v", to, err)}, Reason: "forwarded"}
}

// Been gives the addresses by whose forwards a message has come before. Each stands in a field that
// other servers know as well.
func (d *Desk) Been(text policy.Message) []mail.Address {
	h := mimeparse.Open(text.Open(), mimeparse.Primary).Header
	var been []mail.Address
	for _, a := range h.Addresses("Delivered-To") {
		if to, err := mail.ParseAddress(a.Addr); err == nil {
			been = append(been, relay.NormalizeAddress(to))
		}
	}
	return been
}

// Sealer is who seals forwarded mail: the domain in whose name it leaves, if it has a key that is in
// DNS.
func (d *Desk) Sealer(ctx context.Context) (*policy.Sealer, error) {
	if d.deps.Sealer == nil {
		return nil, nil
	}
	return d.deps.Sealer(ctx, d.Domain())
}
