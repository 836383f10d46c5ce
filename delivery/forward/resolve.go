package forward

import (
	"slices"

	"bsmtpd/account/ownership"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Resolve returns where mail that originates on this server goes; see recipient.Resolver.
func (f *Forwarder) Resolve(to mail.Address) (recipient.Result, error) {
	r := f.resolver()
	r.Local = true
	r.PostmasterAccount = f.PostmasterAccount
	return r.Resolve(to)
}

// ResolveInbound returns where mail from an SMTP client goes. Unlike the MX listener, it never creates the postmaster's
// account.
func (f *Forwarder) ResolveInbound(to mail.Address) (recipient.Result, error) {
	return f.resolver().Resolve(to)
}

func (f *Forwarder) resolver() recipient.Resolver {
	r := recipient.Resolver{Directory: f.Directory, Forwards: f, Hostname: f.Hostname}
	if f.Postmaster != nil {
		r.Postmaster = f.Postmaster()
	}
	return r
}

// PrepareUnverified prepares the forwarding of a message whose authors cannot be verified. It returns the copies for the
// remote targets. It removes the targets from res that would loop, and limits res to the customer if the message has no
// usable envelope sender. Bounces go to the sender if bounceToSender is set, and otherwise to the customer.
func (f *Forwarder) PrepareUnverified(res *recipient.Result, from mail.Address, bounceToSender bool,
	data policy.Message) (recipient.RemoteCopies, error) {
	*res = res.WithoutLoops(f.DeliveredTo(data))
	if res.Expansion == nil || !res.Expansion.HasRemoteTarget() {
		return nil, nil
	}
	authors := ownership.ReadAuthors(data.Open())
	base := spool.Copy{PrependHeaders: relay.CancelFeedbackIDs(data.Open())}
	copies, err := res.RemoteCopies(base, func(login mail.Login) (relay.ForwardSender, error) {
		return f.Sender(ownership.Origin{From: from, Login: login, SenderVerified: bounceToSender, UnverifiedAuthors: authors})
	})
	if copies == nil {
		*res = res.WithinAccount()
	}
	return copies, err
}

// ReleaseTargets returns the targets for one recipient of a message that is released from quarantine, or none if the
// message just goes to the account or mailbox whose quarantine it is in. localCopy is used for the customer's own
// targets.
func (f *Forwarder) ReleaseTargets(msg *spool.Message, r *spool.Recipient, localCopy spool.Copy, data policy.Message) (targets []spool.Target, copies []spool.Copy, record history.Forward, err error) {
	res, err := f.Resolve(r.Address)
	login := msg.Queue.Login()
	if err != nil || res.Account == nil || res.Account.Login != login && res.Holder().Login != login { // the address has changed hands
		return nil, nil, record, err
	}
	remote, err := f.prepareStored(&res, msg, data)
	if err != nil || res.Expansion == nil && res.Holder().Login == login {
		return nil, nil, record, err
	}
	for to, c := range remote {
		c.Copy = c.Copy.WithQueueIDOf(msg)
		remote[to] = c
	}
	targets, copies = f.storedTargets(&res, r, remote, localCopy, spool.Copy{}.WithQueueIDOf(msg))
	if res.Expansion != nil {
		record = res.Record()
	}
	return targets, copies, record, nil
}

// RerouteTargets returns the targets for one recipient of an outbound message that is queued locally
// instead. res is the resolved recipient; the targets that must not get the message are removed from it.
func (f *Forwarder) RerouteTargets(res *recipient.Result, msg *spool.Message, r *spool.Recipient,
	data policy.Message) ([]spool.Target, []spool.Copy, error) {
	remote, err := f.prepareStored(res, msg, data)
	if err != nil {
		return nil, nil, err
	}
	for to, c := range remote {
		c.Copy.TLS = msg.TLS
		remote[to] = c
	}
	targets, copies := f.storedTargets(res, r, remote, spool.Copy{}, spool.Copy{})
	return targets, copies, nil
}

// prepareStored is PrepareUnverified for a message that is already in the spool.
func (f *Forwarder) prepareStored(res *recipient.Result, msg *spool.Message, data policy.Message) (recipient.RemoteCopies, error) {
	if slices.Contains(f.DeliveredTo(data), relay.NormalizeAddress(res.Address)) { // its forward has been expanded before
		res.Expansion = nil
	}
	authors := ownership.ReadAuthors(data.Open())
	*res = res.WithoutOutside(func(t relay.Target) bool { return maySpoof(authors, t) })
	return f.PrepareUnverified(res, msg.From, false, data)
}

// storedTargets returns the targets of a stored message's recipient, each with the copy for remote domains, for the
// customer's own queues or for other customers.
func (f *Forwarder) storedTargets(res *recipient.Result, r *spool.Recipient, remote recipient.RemoteCopies,
	own, other spool.Copy) (targets []spool.Target, copies []spool.Copy) {
	for _, d := range res.Deliveries(r.Envelope()) {
		c := other
		switch {
		case d.Queue.IsOutbound():
			c = remote[d.To.Address].Copy
			d.To = remote[d.To.Address].Recipient(d.To)
		case res.IsOwn(d.Destination):
			c = own
		}
		targets, copies = d.AddWithCopy(targets, copies, c)
	}
	return targets, copies
}

// maySpoof reports whether a message could fail the spoofing check of another customer at the end of a forward. The
// check itself cannot run, because a stored message has lost its SPF result.
func maySpoof(authors ownership.Authors, target relay.Target) bool {
	if a := target.Destination.Account; a == nil || !a.Filtered {
		return false
	}
	return authors.Incomplete || authors.Primary == "" || // without an author, mail clients show the Sender header
		slices.ContainsFunc(authors.Addresses, func(a mail.Address) bool { return a.Domain() == target.To.Domain() })
}
