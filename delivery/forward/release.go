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

// Release says where a message goes that was kept from one address and is let out of the quarantine.
// Without targets it goes to the customer, as it does when it has been here before. own is what his
// copy has, if he keeps one.
//
// Who has sent it is no longer known for certain, so the customer hears of a failure.
func (d *Desk) Release(msg *spool.Message, r *spool.Recipient, whose directory.Destination, own spool.Copy, text policy.Message) (targets []spool.Target, copies []spool.Copy, passed history.Forward, err error) {
	way, err := d.Way(r.Address, whose)
	if way == nil || err != nil {
		return nil, nil, passed, err
	}
	if been := d.Been(text); slices.ContainsFunc(way.Via, func(a mail.Address) bool { return slices.Contains(been, a) }) {
		return nil, nil, passed, nil
	}
	login, authors := whose.Account.Login, ownership.ReadAuthors(text.Open())
	if slices.ContainsFunc(way.Targets, func(end relay.Target) bool { return maySpoof(login, authors, end) }) {
		return nil, nil, passed, nil
	}
	var from relay.ForwardSender
	if way.HasRemoteTarget() {
		if from, err = d.Sender(ownership.Origin{From: msg.From, Login: login, UnverifiedAuthors: authors}); err != nil || from.NoSender {
			return nil, nil, passed, err
		}
	}
	passed.Login, passed.From = login, r.Address
	original := r.Original
	if original == "" { // see smtpd
		original = "rfc822;" + string(r.Address)
	}
	for _, end := range way.Targets {
		to, c := mail.Recipient{Address: end.To, Original: original, Notify: r.Notify}, spool.Copy{}
		var queue spool.QueueName
		if end.Destination.Kind == directory.Unknown {
			queue, to.Notify = spool.OutboundQueue(end.To.Domain()), from.Notify(r.Notify)
			c = spool.Copy{PrependHeaders: way.DeliveredToHeaders(), From: from.From, OriginalFrom: from.Original, Sender: &spool.Sender{Login: login, Forwarded: true}}
		} else {
			queue = spool.InboundQueue(end.Destination.Account.Login, end.Destination.InMailbox())
		}
		if queue.Login() == login {
			c = own
		}
		if end.To == r.Address {
			passed.KeepCopy = true
		} else {
			passed.To = append(passed.To, end.To)
		}
		if i := slices.IndexFunc(targets, func(t spool.Target) bool { return t.Queue == queue }); i >= 0 {
			targets[i].To = append(targets[i].To, to)
			continue
		}
		targets, copies = append(targets, spool.Target{Queue: queue, To: []mail.Recipient{to}}), append(copies, c)
	}
	return targets, copies, passed, nil
}

// maySpoof reports whether a message could fail the spoofing check of another customer at the end of
// login's forward. The check itself cannot run, because a quarantined message has lost its SPF result.
func maySpoof(login mail.Login, authors ownership.Authors, end relay.Target) bool {
	if a := end.Destination.Account; a == nil || a.Login == login || !a.Filtered {
		return false
	}
	return authors.Incomplete || authors.Primary == "" || // without an author, mail clients show the Sender header
		slices.ContainsFunc(authors.Addresses, func(a mail.Address) bool { return a.Domain() == end.To.Domain() })
}
