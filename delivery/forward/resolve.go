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
	r := recipient.Resolver{Directory: f.deps.Directory, Forwards: f, Hostname: f.deps.Hostname, PostmasterAccount: f.deps.PostmasterAccount, Local: true}
	if f.deps.Postmaster != nil {
		r.Postmaster = f.deps.Postmaster()
	}
	return r.Resolve(to)
}

// PrepareUnverified prepares the forwarding of a message whose authors cannot be verified. It returns the copy for the
// remote targets. If the message would loop or has no usable envelope sender, it limits res to the customer instead.
// Bounces go to the sender if bounceToSender is set, and otherwise to the customer.
func (f *Forwarder) PrepareUnverified(res *recipient.Result, from mail.Address, bounceToSender bool, data policy.Message) (spool.Copy, relay.ForwardSender, error) {
	if res.Loops(f.DeliveredTo(data)) {
		*res = res.WithinAccount()
	}
	if res.Expansion == nil || !res.Expansion.HasRemoteTarget() {
		return spool.Copy{}, relay.ForwardSender{}, nil
	}
	sender, err := f.Sender(ownership.Origin{From: from, Login: res.Holder().Login, SenderVerified: bounceToSender, UnverifiedAuthors: ownership.ReadAuthors(data.Open())})
	if err != nil || sender.NoSender {
		*res = res.WithinAccount()
		return spool.Copy{}, sender, err
	}
	return spool.Copy{PrependHeaders: res.Expansion.DeliveredToHeaders() + relay.CancelFeedbackIDs(data.Open()),
		From: sender.From, OriginalFrom: sender.Original, Sender: res.Sender()}, sender, nil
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
	remoteCopy, sender, err := f.prepareStored(&res, msg, data)
	if err != nil || res.Expansion == nil && res.Holder().Login == login {
		return nil, nil, record, err
	}
	targets, copies = storedTargets(&res, r, sender, remoteCopy.WithQueueIDOf(msg), localCopy, spool.Copy{}.WithQueueIDOf(msg))
	if res.Expansion != nil {
		record = res.Record()
	}
	return targets, copies, record, nil
}

// RerouteTargets returns the targets for one recipient of an outbound message whose domain has since become a
// customer's, or none if the address is not forwarded.
func (f *Forwarder) RerouteTargets(msg *spool.Message, r *spool.Recipient, data policy.Message) ([]spool.Target, []spool.Copy, error) {
	res, err := f.Resolve(r.Address)
	if err != nil || res.Expansion == nil {
		return nil, nil, err
	}
	remoteCopy, sender, err := f.prepareStored(&res, msg, data)
	if err != nil {
		return nil, nil, err
	}
	remoteCopy.TLS = msg.TLS
	targets, copies := storedTargets(&res, r, sender, remoteCopy, spool.Copy{}, spool.Copy{})
	return targets, copies, nil
}

// prepareStored is PrepareUnverified for a message that is already in the spool.
func (f *Forwarder) prepareStored(res *recipient.Result, msg *spool.Message, data policy.Message) (spool.Copy, relay.ForwardSender, error) {
	if slices.Contains(f.DeliveredTo(data), relay.NormalizeAddress(res.Address)) { // its forward has been expanded before
		res.Expansion = nil
	}
	authors := ownership.ReadAuthors(data.Open())
	if res.Expansion != nil && slices.ContainsFunc(res.Expansion.Targets, func(t relay.Target) bool { return !res.IsOwn(t.Destination) && maySpoof(authors, t) }) {
		*res = res.WithinAccount()
	}
	return f.PrepareUnverified(res, msg.From, false, data)
}

// storedTargets returns the targets of a stored message's recipient, each with the copy for remote domains, for the
// customer's own queues or for other customers.
func storedTargets(res *recipient.Result, r *spool.Recipient, sender relay.ForwardSender, remote, own, other spool.Copy) (targets []spool.Target, copies []spool.Copy) {
	for _, d := range res.Deliveries(mail.Recipient{Original: r.Original, Notify: r.Notify}) {
		c := other
		switch {
		case d.Queue.IsOutbound():
			c, d.To.Notify = remote, sender.Notify(r.Notify)
		case res.IsOwn(d.Destination):
			c = own
		}
		if targets, _ = d.AddTo(targets); len(targets) > len(copies) {
			copies = append(copies, c)
		}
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
