// Package forward builds the envelopes of customers' forwarded mail and routes its bounces back, using the Sender
// Rewriting Scheme (SRS). The forwarding addresses themselves are stored by package relay.
//
// Forwarder resolves the recipients of local mail and chooses envelope senders. MXChecker verifies that bounces to the SRS domain reach
// this cluster.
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
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/srs"
	"bsmtpd/quota"
)

// Config holds the forwarding settings, in the relay section of the configuration.
type Config struct {
	SRSDomain   mail.Domain `key:"srs_domain" default:"" reload:"yes" doc:"Domain for the rewritten envelope senders of forwarded mail (SRS). It receives bounces, so its MX records must point to this cluster, and its SPF record must authorize the sending servers. Use a separate organizational domain, such as provider-mail.example for provider.example: it is also used when a customer does not own the sender address, and must not align with the From domain. If empty, the first of node.provider_domains is used, or else the hostname."`
	MaxForwards int         `key:"max_forwards" default:"100" range:"1..1000" reload:"yes" doc:"Maximum number of forwarded addresses and domains per customer."`
}

// Check validates the settings. Each error message starts with the key of the setting.
func (c Config) Check() error {
	if _, err := mail.ParseDomain(string(c.SRSDomain)); err != nil && c.SRSDomain != "" {
		return fmt.Errorf("srs_domain: %w", err)
	}
	return nil
}

// Deps are the dependencies of a Forwarder.
type Deps struct {
	Hostname  string
	Relay     relay.Reader
	Directory directory.Reader
	Now       func() mail.Time       // the spool's clock
	Quota     func(mail.Login) int64 // returns the quota of an account or user mailbox in bytes

	Postmaster        func() mail.Address                // returns smtpd.postmaster; may be nil
	PostmasterAccount func() (*directory.Account, error) // see recipient.Resolver

	// SealerFor returns the ARC sealer for one of the provider's domains, or nil if it has no key. The field may be
	// nil.
	SealerFor func(context.Context, mail.Domain) (*policy.Sealer, error)
}

// Forwarder expands forwarded addresses, and chooses and reverses the envelope senders of mail sent on customers'
// behalf. Each node has one. Create it with New.
type Forwarder struct {
	Deps
	cfg   atomic.Pointer[Config]
	names atomic.Pointer[Names]

	lastNoSender atomic.Pointer[noSenderEvent] // the latest one; nil if there was none
}

// New returns a Forwarder.
func New(c Config, deps Deps) *Forwarder {
	f := &Forwarder{Deps: deps}
	f.SetConfig(c)
	f.SetNames(Names{})
	return f
}

// SetConfig changes the settings for messages that arrive from now on.
func (f *Forwarder) SetConfig(c Config) { f.cfg.Store(&c) }

// MaxForwards returns the maximum number of forwards per customer.
func (f *Forwarder) MaxForwards() int { return f.cfg.Load().MaxForwards }

// SRSDomain returns the domain for rewritten envelope senders: the configured one, or else the first provider
// domain, or else the hostname.
func (f *Forwarder) SRSDomain() mail.Domain {
	switch cfg := f.cfg.Load(); {
	case cfg.SRSDomain != "":
		return mail.Domain(strings.ToLower(string(cfg.SRSDomain)))
	case len(f.Directory.ProviderDomains) > 0:
		return f.Directory.ProviderDomains[0]
	}
	return f.hostname()
}

// Expand returns the forwarding targets of an address, or nil if it is not forwarded. dest is the directory's
// lookup result for the address.
func (f *Forwarder) Expand(to mail.Address, dest directory.Destination) (*relay.Expansion, error) {
	x, err := f.Relay.Expand(f.Directory, to, dest)
	if err != nil || x == nil {
		return x, err
	}
	if err := f.checkSources(x); err != nil {
		return nil, err
	}
	if !x.IsAlias || dest.InMailbox() {
		return x, nil
	}
	// The addresses on an alias domain's own recipient list exist even if their targets do not.
	lists := learned.Reader{R: f.Directory.R, Delimiters: f.Directory.Delimiters}
	own, err := lists.Recipient(dest.Account.Login, to, f.Now())
	if err != nil {
		return nil, err
	}
	x.IsAlias = !own.Listed && !own.BaseListed
	if !x.IsAlias && len(x.Targets) == 0 {
		return nil, nil
	}
	return x, nil
}

// checkSources marks the targets of paused forwards.
func (f *Forwarder) checkSources(x *relay.Expansion) error {
	usage := quota.Reader{R: f.Directory.R}
	for _, targets := range [][]relay.Target{x.Targets, x.Users} {
		for i := range targets {
			t := &targets[i]
			if i > 0 && t.Source == targets[i-1].Source {
				t.IsPaused = targets[i-1].IsPaused
				continue
			}
			var err error
			if t.IsPaused, err = usage.IsPaused(t.Source, f.Quota); err != nil {
				return err
			}
		}
	}
	return nil
}

// ReverseSRS returns the original sender for one of this cluster's SRS addresses. It returns a *policy.Rejection
// for a malformed, forged or expired SRS address at one of the provider's domains. For any other address it returns
// "" and no error.
func (f *Forwarder) ReverseSRS(to mail.Address) (mail.Address, error) {
	if !srs.IsAddress(to) {
		return "", nil
	}
	origin, err := f.Relay.ReverseSRS(to, f.Now())
	switch {
	case err == nil:
		return origin, nil
	case !errors.Is(err, srs.ErrNotSRS) && !errors.Is(err, srs.ErrForged) && !errors.Is(err, srs.ErrExpired):
		return "", err
	}
	if local := to.Domain() == f.SRSDomain() || strings.EqualFold(string(to.Domain()), f.Hostname) || slices.Contains(f.Directory.ProviderDomains, to.Domain()); !local {
		return "", nil
	}
	reply := mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: fmt.Sprintf("<%s>: %v", to, err)}
	return "", &policy.Rejection{Reply: reply, Reason: "forwarded", Cause: policy.CauseUnknownUser}
}

// DeliveredTo returns the addresses through which a message has already been forwarded. They come from its
// Delivered-To headers, which other servers also use.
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

// Sealer returns the ARC sealer for forwarded mail, or nil if the SRS domain has no key published in DNS.
func (f *Forwarder) Sealer(ctx context.Context) (*policy.Sealer, error) {
	if f.SealerFor == nil {
		return nil, nil
	}
	return f.SealerFor(ctx, f.SRSDomain())
}
