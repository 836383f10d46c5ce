package forward

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/ownership"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// ReleaseTargets returns the forwarding targets for one recipient of a message that is released from quarantine. If
// there are none, for example because the forward would loop, the message goes to the customer. localCopy is used
// for the customer's own copy, if they keep one.
//
// The sender can no longer be verified, so bounces go to the customer.
func (f *Forwarder) ReleaseTargets(msg *spool.Message, r *spool.Recipient, dest directory.Destination, localCopy spool.Copy, data policy.Message) (targets []spool.Target, copies []spool.Copy, record history.Forward, err error) {
	expansion, err := f.Expand(r.Address, dest)
	if expansion == nil || err != nil {
		return nil, nil, record, err
	}
	if deliveredTo := f.DeliveredTo(data); slices.ContainsFunc(expansion.Via, func(a mail.Address) bool { return slices.Contains(deliveredTo, a) }) {
		return nil, nil, record, nil
	}
	login, authors := dest.Account.Login, ownership.ReadAuthors(data.Open())
	if slices.ContainsFunc(expansion.Targets, func(target relay.Target) bool { return maySpoof(login, authors, target) }) {
		return nil, nil, record, nil
	}
	var from relay.ForwardSender
	if expansion.HasRemoteTarget() {
		if from, err = f.Sender(ownership.Origin{From: msg.From, Login: login, UnverifiedAuthors: authors}); err != nil || from.NoSender {
			return nil, nil, record, err
		}
	}
	record.Login, record.From = login, r.Address
	original := r.Original
	if original == "" { // set ORCPT, as smtpd does when forwarding
		original = "rfc822;" + string(r.Address)
	}
	for _, target := range expansion.Targets {
		to, c := mail.Recipient{Address: target.To, Original: original, Notify: r.Notify}, spool.Copy{}
		var queue spool.QueueName
		if target.Destination.Kind == directory.Unknown {
			queue, to.Notify = spool.OutboundQueue(target.To.Domain()), from.Notify(r.Notify)
			c = spool.Copy{PrependHeaders: expansion.DeliveredToHeaders() + relay.CancelFeedbackIDs(data.Open()), From: from.From, OriginalFrom: from.Original, Sender: &spool.Sender{Login: login, Forwarded: true}}
		} else {
			queue = spool.InboundQueue(target.Destination.Holder().Login, target.Destination.InMailbox())
		}
		if queue.Login() == login {
			c = localCopy
		} else {
			c = c.WithQueueIDOf(msg)
		}
		if target.To == r.Address {
			record.KeepCopy = true
		} else {
			record.To = append(record.To, target.To)
		}
		if i := slices.IndexFunc(targets, func(t spool.Target) bool { return t.Queue == queue }); i >= 0 {
			targets[i].To = append(targets[i].To, to)
			continue
		}
		targets, copies = append(targets, spool.Target{Queue: queue, To: []mail.Recipient{to}}), append(copies, c)
	}
	return targets, copies, record, nil
}

// maySpoof reports whether a message could fail the spoofing check of another customer at the end of
// login's forward. The check itself cannot run, because a quarantined message has lost its SPF result.
func maySpoof(login mail.Login, authors ownership.Authors, target relay.Target) bool {
	if a := target.Destination.Account; a == nil || a.Login == login || !a.Filtered {
		return false
	}
	return authors.Incomplete || authors.Primary == "" || // without an author, mail clients show the Sender header
		slices.ContainsFunc(authors.Addresses, func(a mail.Address) bool { return a.Domain() == target.To.Domain() })
}
