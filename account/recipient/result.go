package recipient

import (
	"cmp"
	"maps"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Result is the outcome of resolving one address.
type Result struct {
	Address mail.Address // the address itself, the postmaster's, or the original sender of an SRS address
	directory.Destination

	Expansion *relay.Expansion // nil unless Address is forwarded
	NoMembers bool             // Address is forwarded, but no destination can receive mail; accepted mail goes to Address itself
	Returned  bool             // the address was an SRS address, which is only for bounces

	ForPostmaster bool // the address is one of this server's own, and leads to the postmaster
}

// Exists reports whether the address is one of an account's.
func (r *Result) Exists() bool {
	if r.NoMembers {
		return false
	}
	return r.Account != nil && (r.ForPostmaster || r.Configured && r.Kind == directory.Customer || r.Accepts(r.Address))
}

// IsDisabled reports whether the address leads only to a disabled account or mailbox.
func (r *Result) IsDisabled() bool {
	return r.Account != nil && r.Expansion == nil && r.Holder().Inactive != ""
}

// Queue returns the queue of the address itself, without regard to forwards.
func (r *Result) Queue() spool.QueueName { return QueueOf(r.Address, r.Destination) }

// QueueOf returns the queue for an address with destination d. The address must not be a directory.NoSuchMailbox.
func QueueOf(a mail.Address, d directory.Destination) spool.QueueName {
	if d.Account == nil {
		return spool.OutboundQueue(a.Domain())
	}
	return spool.InboundQueue(d.Holder().Login, d.InMailbox())
}

// Delivery is a final recipient in its queue.
type Delivery struct {
	Queue       spool.QueueName
	To          mail.Recipient
	Destination directory.Destination
}

// Deliveries returns the final recipients, of which there is at least one. They inherit the DSN parameters of rcpt, the
// recipient that was resolved. Other addresses do not inherit NOTIFY=SUCCESS, because the DSN would reveal them.
func (r *Result) Deliveries(rcpt mail.Recipient) []Delivery {
	if r.Expansion == nil {
		return []Delivery{{r.Queue(), redirect(rcpt, r.Address), r.Destination}}
	}
	if rcpt.Original == "" { // DSNs must name the address that the sender used (RFC 3461 section 5.2.4)
		rcpt.Original = r.Address.Typed()
	}
	out := make([]Delivery, len(r.Expansion.Targets))
	for i, t := range r.Expansion.Targets {
		out[i] = Delivery{QueueOf(t.To, t.Destination), redirect(rcpt, t.To), t.Destination}
		if t.Source.Login != "" {
			out[i].To.Forwarding = r.forwarding(rcpt, t)
		}
	}
	return out
}

// forwarding describes the target t of the recipient rcpt. If rcpt has been forwarded before, the addresses that the
// sender used remain.
func (r *Result) forwarding(rcpt mail.Recipient, t relay.Target) *mail.Forwarding {
	f := mail.Forwarding{Rcpts: []mail.ForwardedRcpt{{Address: cmp.Or(rcpt.Address, r.Address), Copies: 1}}}
	if rcpt.Forwarding != nil {
		f = *rcpt.Forwarding
		f.Rcpts = slices.Clone(f.Rcpts)
	}
	for i := range f.Rcpts {
		f.Rcpts[i].Copies += len(r.Expansion.Targets) - 1
	}
	f.ForwardSource = t.Source
	f.KeptFor = t.KeptFor
	f.OtherSources = nil
	for _, source := range t.OtherSources {
		f.AddSource(source)
	}
	return &f
}

// redirect returns rcpt with its final address.
func redirect(rcpt mail.Recipient, to mail.Address) mail.Recipient {
	if rcpt.Notify.OnSuccess() && to != rcpt.Address {
		rcpt.Notify = cmp.Or(rcpt.Notify&^mail.NotifySuccess, mail.NotifyNever)
	}
	rcpt.Address = to
	return rcpt
}

// Only returns the result with just the forwarding targets that keep accepts, and the others as skipped. If it accepts
// none, the mail goes to the address itself, so it is never lost.
func (r Result) Only(keep func(relay.Target) bool) Result {
	if r.Expansion == nil {
		return r
	}
	x := &relay.Expansion{Via: r.Expansion.Via, Steps: r.Expansion.Steps, Users: r.Expansion.Users, Skipped: slices.Clip(r.Expansion.Skipped)}
	x.SkippedVia = maps.Clone(r.Expansion.SkippedVia)
	for _, t := range r.Expansion.Targets {
		if keep(t) {
			x.Targets = append(x.Targets, t)
		} else {
			x.Skip(t.To, t.Via)
		}
	}
	r.Expansion = x
	if !slices.ContainsFunc(x.Targets, func(t relay.Target) bool { return t.To != r.Address }) {
		r.Expansion = nil
	}
	return r
}

// IsOwn reports whether a destination belongs to the same customer as the resolved address.
func (r *Result) IsOwn(d directory.Destination) bool {
	return r.Account != nil && d.Account != nil && d.Account.Login == r.Account.Login
}

// WithinAccount returns the result for a message that must not leave the customer, such as suspected spam. If a target
// is left out, the users who forward their mail get it in their mailboxes instead.
func (r *Result) WithinAccount() Result {
	res := *r
	isOwn := func(t relay.Target) bool { return r.IsOwn(t.Destination) }
	if x := r.Expansion; x != nil && slices.ContainsFunc(x.Targets, func(t relay.Target) bool { return !isOwn(t) }) {
		users := slices.DeleteFunc(slices.Clone(x.Users), func(t relay.Target) bool { return x.Includes(t.To) })
		withUsers := *x
		withUsers.Targets = slices.Concat(x.Targets, users)
		res.Expansion = &withUsers
	}
	return res.Only(isOwn)
}

// forwardScope returns the scope of an address that has an expansion. A remote target counts as another person, unless
// the address is a mailbox's own and keeps a copy.
func (r *Result) forwardScope() *directory.ForwardScope {
	var holders []mail.Login
	within := r.WithinAccount()
	for _, d := range within.Deliveries(mail.Recipient{}) {
		if login := d.Queue.Login(); !slices.Contains(holders, login) {
			holders = append(holders, login)
		}
	}
	keepsOwnCopy := (r.User != nil || r.Kind == directory.Mailbox) && r.Expansion.Includes(r.Address)
	shared := slices.ContainsFunc(r.Expansion.Targets, func(t relay.Target) bool {
		if t.Destination.Account == nil {
			return !keepsOwnCopy
		}
		return !r.IsOwn(t.Destination) || !t.Destination.InMailbox()
	})
	outside := slices.ContainsFunc(r.Expansion.Targets, func(t relay.Target) bool { return !r.IsOwn(t.Destination) })
	return &directory.ForwardScope{Holders: holders, Private: len(holders) == 1 && !shared, Outside: outside}
}

// WithoutLoops returns the result for a message with these Delivered-To addresses. A forward that the message has
// already passed does not lead out of the account again.
func (r Result) WithoutLoops(deliveredTo []mail.Address) Result {
	return r.WithoutOutside(func(t relay.Target) bool {
		return slices.ContainsFunc(t.Via, func(a mail.Address) bool { return slices.Contains(deliveredTo, a) })
	})
}

// WithoutOutside returns the result without the targets outside the account that match. A user whose forward leads to
// one gets the mail in their mailbox instead.
func (r Result) WithoutOutside(match func(relay.Target) bool) Result {
	isDropped := func(t relay.Target) bool { return !r.IsOwn(t.Destination) && match(t) }
	if r.Expansion == nil || !slices.ContainsFunc(r.Expansion.Targets, isDropped) {
		return r
	}
	x := *r.Expansion
	for _, user := range x.Users {
		isTheirs := func(t relay.Target) bool { return t.Forwarder == user.Destination.User.Login && isDropped(t) }
		if slices.ContainsFunc(x.Targets, isTheirs) && !x.Includes(user.To) {
			x.Targets = append(slices.Clip(x.Targets), user)
		}
	}
	r.Expansion = &x
	return r.Only(func(t relay.Target) bool { return !isDropped(t) })
}

// aliasTarget returns the Destination.Alias of an address that has an expansion.
func (r *Result) aliasTarget() *directory.AliasTarget {
	t := r.Expansion.Targets[0]
	if !r.Expansion.IsAlias || !r.IsOwn(t.Destination) {
		return nil
	}
	return &directory.AliasTarget{Address: t.To, Destination: t.Destination}
}

// AddTo adds the recipient to the target of its queue, unless it is already there, and appends that target if it is
// new. It returns the targets and the index of that one.
func (d Delivery) AddTo(targets []spool.Target) ([]spool.Target, int) {
	i := slices.IndexFunc(targets, func(t spool.Target) bool { return t.Queue == d.Queue })
	if i < 0 {
		i, targets = len(targets), append(targets, spool.Target{Queue: d.Queue})
	}
	d.join(&targets[i])
	return targets, i
}

// Targets returns the targets of a message that this server generates for the address, which is never bounced.
func (r *Result) Targets() (targets []spool.Target) {
	for _, d := range r.Deliveries(mail.Recipient{Notify: mail.NotifyNever}) {
		targets, _ = d.AddTo(targets)
	}
	return targets
}

// Sender returns the party on whose behalf the mail is forwarded to remote targets.
func (r *Result) Sender() *spool.Sender {
	return &spool.Sender{Login: r.Account.Login, Forwarded: true}
}

// NeedsUTF8 reports whether a final recipient needs SMTPUTF8 (RFC 6531).
func (r *Result) NeedsUTF8() bool {
	return slices.ContainsFunc(r.Deliveries(mail.Recipient{}), func(d Delivery) bool { return d.To.Address.NeedsUTF8() })
}
