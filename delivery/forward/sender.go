package forward

import (
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/ownership"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// Names are the provider's names that come from other sections of the configuration.
type Names struct {
	HELO       []mail.Domain // the HELO names of the source IPs, in addition to the hostname
	DKIMDomain mail.Domain   // the domain of the fallback DKIM signature; may be empty
}

// SetNames sets the names for messages that arrive from now on.
func (f *Forwarder) SetNames(n Names) { f.names.Store(&n) }

func (f *Forwarder) hostname() mail.Domain { return mail.Domain(strings.ToLower(f.Hostname)) }

func (f *Forwarder) heloNames() []mail.Domain {
	return append(slices.Clip(f.names.Load().HELO), f.hostname())
}

func (f *Forwarder) owners() ownership.Resolver {
	return ownership.Resolver{Directory: f.Directory, ProviderNames: append(f.heloNames(), f.SRSDomain(), f.names.Load().DKIMDomain)}
}

// SubmissionSender returns the envelope sender for a message that a customer submits for remote
// recipients. The result is zero if the sender stays unchanged. unreachable is set if the sender's
// domain does not exist, so that bounces must go to the customer.
func (f *Forwarder) SubmissionSender(from mail.Address, login mail.Login, unreachable bool, data policy.Message) (relay.ForwardSender, error) {
	owners, authors := f.owners(), ownership.ReadAuthors(data.Open())
	if len(authors.Addresses) == 0 && !from.IsNull() { // the sender may be added as the From header
		authors.Addresses = []mail.Address{from}
	}
	unowned, err := owners.Unowned(login, authors)
	if err != nil {
		return relay.ForwardSender{}, err
	}
	o := ownership.Origin{From: from, Login: login, Submitter: login, UnverifiedAuthors: unowned}
	if from.IsNull() || unreachable {
		return f.Sender(o)
	}
	forged, err := f.impersonates(o)
	if err != nil {
		return relay.ForwardSender{}, err
	}
	dest, err := f.Directory.Lookup(from)
	if err != nil || !forged && !isClosedLoginAddress(dest, from) {
		return relay.ForwardSender{}, err
	}
	o.SenderVerified = dest.Kind != directory.NoSuchMailbox
	return f.Sender(o)
}

// isClosedLoginAddress reports whether a is a login at a provider's domain that SMTP clients cannot reach. Its bounces
// arrive only through SRS.
func isClosedLoginAddress(dest directory.Destination, a mail.Address) bool {
	return dest.Kind == directory.Mailbox && !dest.Accepts(a)
}

// impersonates reports whether the unchanged envelope sender could pass SPF in the name of the
// provider or of an account other than the submitter.
func (f *Forwarder) impersonates(o ownership.Origin) (bool, error) {
	owners := f.owners()
	switch owner, _, err := owners.Owner(o.Submitter, o.From); {
	case err != nil:
		return false, err
	case owner == ownership.Own:
		return o.UnverifiedAuthors.Aligned(o.From.Domain()), nil
	case owner != ownership.Foreign:
		return true, nil
	}
	for _, a := range o.UnverifiedAuthors.Addresses { // a customer may have registered only a subdomain
		if ownership.Aligned(a.Domain(), o.From.Domain()) {
			if owner, _, err := owners.Owner(o.Submitter, a); owner != ownership.Foreign || err != nil {
				return true, err
			}
		}
	}
	return false, nil
}

// Sender returns the envelope sender for a message that leaves on behalf of a customer. Its domain
// is never aligned with an unproven author. If there is no such domain, the result is NoSender.
//
// Bounces go to the original sender if it is proven, so that a forged one gets no backscatter.
// Otherwise they go to the customer's contact or mailbox.
func (f *Forwarder) Sender(o ownership.Origin) (out relay.ForwardSender, err error) {
	if o.From.IsNull() {
		// SPF checks the HELO name of a null sender (RFC 7208 section 2.4).
		if !slices.ContainsFunc(f.heloNames(), o.UnverifiedAuthors.Aligned) {
			return out, nil
		}
		o.SenderVerified, out.SuppressDSN = false, true
	}
	out.Unverified = !o.SenderVerified
	sender, usable := o.From, false
	if o.SenderVerified {
		usable, err = f.isUsableSender(sender, o.Submitter)
	} else if sender, err = f.customerAddress(o.Login); sender == "" {
		sender, usable, out.SuppressDSN = mail.Address("postmaster@"+string(f.SRSDomain())), true, true
	} else {
		usable, err = f.isUsableSender(sender, o.Login)
	}
	if err != nil || usable && !o.UnverifiedAuthors.Aligned(sender.Domain()) {
		out.From = sender
		return out, err
	}
	domain, isProviders, err := f.unalignedDomain(o)
	if err != nil {
		return out, err
	}
	if !isProviders { // the SPF record of any other domain may not name this server
		f.recordNoSender(o)
	}
	if domain == "" {
		if o.SenderVerified { // a foreign sender can stay, although SPF may then fail
			if forged, err := f.impersonates(o); !forged || err != nil {
				return out, err
			}
		}
		return relay.ForwardSender{NoSender: true}, nil
	}
	out.From, out.Original, err = f.rewriteSRS(sender, domain)
	return out, err
}

// MayLackSender reports whether Sender has no domain for a login's forward if the author is from, and is unproven.
func (f *Forwarder) MayLackSender(from mail.Address, login mail.Login) bool {
	domain, _, err := f.unalignedDomain(ownership.Origin{Login: login, UnverifiedAuthors: ownership.Authors{Addresses: []mail.Address{from}}})
	return err == nil && domain == ""
}

// customerAddress returns the address at which an account or user mailbox receives bounces; empty if there is none.
func (f *Forwarder) customerAddress(login mail.Login) (mail.Address, error) {
	if login == "" {
		return "", nil
	}
	switch a, err := f.Directory.Account(login); {
	case err != nil:
		return "", err
	case a != nil && a.IsMailbox():
		return a.PrimaryAddress(), nil
	case a != nil && a.Contact != "":
		return a.Contact, nil
	}
	return f.Directory.LoginAddress(login), nil
}

// isUsableSender reports whether an address can be the envelope sender without SRS: its mail arrives here, and
// it belongs to the login. An external sender (no login) can prove a customer's domain, but not a
// mailbox, because all mailboxes share the provider's domain.
func (f *Forwarder) isUsableSender(a mail.Address, login mail.Login) (bool, error) {
	dest, err := f.Directory.Lookup(a)
	if login == "" {
		return dest.Kind == directory.Customer, err
	}
	if err != nil || dest.Account == nil || isClosedLoginAddress(dest, a) {
		return false, err
	}
	owner, _, err := f.owners().Owner(login, a)
	return owner == ownership.Own, err
}

// unalignedDomain returns a domain whose mail arrives here and that is not aligned with an unproven
// author; empty if there is none. It prefers the provider's domains to the customer's.
func (f *Forwarder) unalignedDomain(o ownership.Origin) (_ mail.Domain, isProviders bool, _ error) {
	for _, domain := range slices.Concat([]mail.Domain{f.SRSDomain()}, f.Directory.ProviderDomains, []mail.Domain{f.hostname()}) {
		if !o.UnverifiedAuthors.Aligned(domain) {
			return domain, true, nil
		}
	}
	if o.Login == "" {
		return "", false, nil
	}
	customer, err := f.Directory.Customer(o.Login)
	if err != nil {
		return "", false, err
	}
	domains, err := f.Directory.DomainsOf(customer)
	for _, domain := range domains {
		if !o.UnverifiedAuthors.Aligned(domain.Name) {
			return domain.Name, false, nil
		}
	}
	return "", false, err
}

// rewriteSRS returns the SRS address for a sender. If the sender is too long to be embedded in that address, it is
// returned as original and must be stored with the message.
func (f *Forwarder) rewriteSRS(sender mail.Address, domain mail.Domain) (address, original mail.Address, err error) {
	keys, err := f.Relay.SRSKeys()
	if err != nil {
		return "", "", err
	}
	if len(keys) == 0 {
		return "", "", mail.Fail(mail.Unavailable, "the SRS key for forwarded mail has not been created yet")
	}
	now := f.Now()
	if address, fits := keys.Forward(sender, domain, now); fits {
		return address, "", nil
	}
	address, _ = keys.ForwardToken(sender, domain, now)
	return address, sender, nil
}
