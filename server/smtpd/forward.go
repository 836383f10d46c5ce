package smtpd

import (
	"context"
	"fmt"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/ownership"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Forwarding sends customers' mail on to other places; forward.Forwarder does. Its errors are
// *policy.Rejection, or else faults, for which the client is asked to come again.
type Forwarding interface {
	// Expand says where mail for an address goes; nil: it stays. d is the customer whose it is.
	Expand(to mail.Address, d directory.Destination) (*relay.Expansion, error)
	// ReverseSRS says to whom a notification for the sender of a forwarded message goes; empty: the
	// address is no such sender.
	ReverseSRS(to mail.Address) (mail.Address, error)
	// DeliveredTo gives the addresses by whose forwards a message has come before.
	DeliveredTo(text policy.Message) []mail.Address
	// Sealer is who seals what leaves; nil: there is no key.
	Sealer(ctx context.Context) (*policy.Sealer, error)
	// Sender returns the envelope sender for a forwarded message.
	Sender(ownership.Origin) (relay.ForwardSender, error)
	// SubmissionSender returns the envelope sender for a customer's outbound message; zero if it stays
	// unchanged. unreachable is set if the sender's domain does not exist.
	SubmissionSender(from mail.Address, login mail.Login, unreachable bool, text policy.Message) (relay.ForwardSender, error)
}

// stays is the Forwarding of a server that has none.
type stays struct{}

func (stays) Expand(mail.Address, directory.Destination) (*relay.Expansion, error) { return nil, nil }
func (stays) ReverseSRS(mail.Address) (mail.Address, error)                        { return "", nil }
func (stays) DeliveredTo(policy.Message) []mail.Address                            { return nil }
func (stays) Sealer(context.Context) (*policy.Sealer, error)                       { return nil, nil }
func (stays) Sender(ownership.Origin) (relay.ForwardSender, error)                 { return relay.ForwardSender{}, nil }
func (stays) SubmissionSender(mail.Address, mail.Login, bool, policy.Message) (relay.ForwardSender, error) {
	return relay.ForwardSender{}, nil
}

// onward is what becomes of a recipient whose mail does not stay with a customer as it is.
type onward struct {
	login mail.Login       // who has it forwarded
	way   *relay.Expansion // nil: it is a notification that goes back
	back  mail.Address

	leaves bool // it goes on: the filter has nothing against it, and it has not been here before
	copy   spool.Copy
	notify func(mail.Notify) mail.Notify

	spoofed map[mail.Address]policy.Outcome // the ends whose own spoofing check has failed
}

// keeps reports whether the customer gets the message himself, too.
func (o *onward) keeps() bool { return o.way.DeliversTo(o.login) }

// forwards finds out whether mail for a customer's address goes on. What does not fit into one
// command with what the message has already is for another one.
func (e edge) forwards(s *session, to mail.Address, d directory.Destination) (*onward, error) {
	delete(s.tx.onward, to)
	way, err := e.forwarding.Expand(to, d)
	if way == nil || err != nil {
		return nil, err
	}
	o := &onward{login: d.Account.Login, way: way}
	n := len(way.Targets)
	for _, other := range s.tx.onward {
		if other.way != nil {
			n += len(other.way.Targets)
		}
	}
	if n+len(s.tx.to) > spool.MaxRecipients {
		return nil, oneByOne()
	}
	for _, end := range way.Targets {
		if end.Destination.Kind == directory.Unknown && s.tx.taken(spool.OutboundQueue(end.To.Domain()), o.login) {
			return nil, oneByOne()
		}
	}
	s.tx.goesOn(to, o)
	return o, nil
}

func oneByOne() *refusal {
	return refuse(reasonRecipients, 452, mail.Status{4, 5, 3}, "send to this recipient in a separate transaction")
}

func (t *transaction) goesOn(to mail.Address, o *onward) {
	if t.onward == nil {
		t.onward = map[mail.Address]*onward{}
	}
	t.onward[to] = o
}

// taken reports whether the message goes into a queue to the world on behalf of somebody else than
// login, who has it forwarded (empty: who sends it himself): there is one copy in each queue, and it
// has one sender.
func (t *transaction) taken(q spool.QueueName, login mail.Login) bool {
	for i, to := range t.to {
		o := t.onward[to.Address]
		if o == nil || o.way == nil {
			if login != "" && t.queues[i] == q {
				return true
			}
			continue
		}
		if o.login != login && slices.ContainsFunc(o.way.Targets, func(e relay.Target) bool {
			return e.Destination.Kind == directory.Unknown && spool.OutboundQueue(e.To.Domain()) == q
		}) {
			return true
		}
	}
	return false
}

// leadsBack takes notifications for senders of forwarded mail, and brings them back. queue is empty
// where the address is none.
func (e edge) leadsBack(s *session, to mail.Address) (queue spool.QueueName, err error) {
	origin, err := e.forwarding.ReverseSRS(to)
	if err != nil {
		return "", refusalOf(passing(err))
	}
	if origin == "" {
		return "", nil
	}
	if !s.tx.env.From.IsNull() {
		// Whoever knows such an address could reach by it whom he likes.
		return "", refuse(reasonRelay, 550, mail.Status{5, 7, 1}, fmt.Sprintf("<%s>: this SRS address accepts only delivery notifications (sender <>) for forwarded mail", to))
	}
	queue = spool.OutboundQueue(origin.Domain())
	switch d, err := e.dir.Lookup(origin); {
	case err != nil:
		return "", err
	case d.Account != nil:
		queue = spool.InboundQueue(d.Account.Login, d.InMailbox())
	case d.Kind == directory.NoSuchMailbox:
		return "", refuse(reasonMailbox, 550, mail.Status{5, 1, 1}, fmt.Sprintf("<%s>: the originating mailbox no longer exists", to))
	}
	s.tx.goesOn(to, &onward{back: origin})
	return queue, nil
}

// isReturnAddress reports whether a bounce is addressed to one of this server's SRS addresses. Such an
// address may be at a customer's domain.
func (e edge) isReturnAddress(s *session, to mail.Address) bool {
	if !s.tx.env.From.IsNull() {
		return false
	}
	origin, _ := e.forwarding.ReverseSRS(to) // after an error the customer receives the bounce
	return origin != ""
}

// judged reports whether the filter decides for a recipient: it is a customer.
func (t *transaction) judged(i int) bool {
	if o := t.onward[t.to[i].Address]; o != nil && o.way == nil {
		return false
	}
	return !t.queues[i].IsOutbound()
}

// elsewhere reports whether a customer has named a recipient who is not here.
func (t *transaction) elsewhere(i int) bool {
	return t.queues[i].IsOutbound() && t.onward[t.to[i].Address] == nil
}

// sendOn makes the message ready for those whose mail is forwarded, and to whom the filter lets it
// in without a mark: what may be spam goes no further than to the customer himself.
func (e edge) sendOn(ctx context.Context, s *session, text policy.Message, outcomes []policy.Outcome) error {
	var m *forwarded
	for i := range s.tx.to {
		o := s.tx.onward[s.tx.to[i].Address]
		if o == nil || o.way == nil && !s.tx.queues[i].IsOutbound() || outcomes[i].Verdict != policy.Accept {
			continue
		}
		var err error
		if m == nil {
			if m, err = e.inspect(ctx, s, text); err != nil {
				return err
			}
		}
		if o.way != nil && slices.ContainsFunc(o.way.Via, func(a mail.Address) bool { return slices.Contains(m.been, a) }) {
			continue // it comes back from where it was sent: the customer gets it himself, and the circle ends
		}
		var from relay.ForwardSender
		if o.way == nil || o.way.HasRemoteTarget() {
			from, err = e.forwarding.Sender(ownership.Origin{From: s.tx.env.From, Login: o.login, Submitter: s.tx.sender(), SenderVerified: m.seen.SenderVerified, UnverifiedAuthors: m.unproven})
		}
		switch {
		case err != nil:
			return err
		case from.NoSender && (o.way == nil || m.seen.TempError): // no customer can keep it, or a retry may prove the author
			return noSender()
		case o.way == nil: // a bounce on its way back
			o.copy = spool.Copy{From: from.From, OriginalFrom: from.Original}
			continue
		case from.NoSender:
			s.srv.log.Warn("message delivered to the customer instead of forwarded: "+noUnalignedDomain, "from", string(s.tx.env.From), "account", string(o.login))
			continue
		}
		if err := o.checkEnds(ctx, s.tx.visit, text); err != nil {
			return err
		}
		o.leaves = true
		o.copy = spool.Copy{PrependHeaders: o.way.DeliveredToHeaders() + m.seen.Seal, From: from.From, OriginalFrom: from.Original, Sender: &spool.Sender{Login: o.login, Forwarded: true}, TLS: s.tx.tls}
		o.notify = from.Notify
	}
	return nil
}

// noUnalignedDomain is the cause and the remedy of relay.ForwardSender.NoSender.
const noUnalignedDomain = "every available sender domain is aligned with its unauthenticated author; set relay.srs_domain to a separate organizational domain"

// noSender defers a message that has no usable envelope sender. The client keeps it until the operator has set one up.
func noSender() *refusal {
	return refuse(reasonRelay, 451, mail.Status{4, 7, 1}, "the address in the From header is not verified as yours; change it, or ask the provider to set relay.srs_domain").
		because("%s", noUnalignedDomain)
}

// forwarded holds the facts about a message that all its forwards share.
type forwarded struct {
	seen     policy.AuthResult
	been     []mail.Address
	unproven ownership.Authors
}

// inspect authenticates a message for forwarding. It drops an ARC seal that would be aligned with an
// unproven author.
func (e edge) inspect(ctx context.Context, s *session, text policy.Message) (*forwarded, error) {
	sealer, err := e.forwarding.Sealer(ctx)
	if err != nil {
		return nil, err
	}
	seen, err := s.tx.visit.VerifyAndSeal(ctx, text, sealer)
	if err != nil {
		return nil, err
	}
	unproven := ownership.ReadAuthors(text.Open()).Except(seen.Authors)
	if sealer != nil && unproven.Aligned(sealer.Domain) {
		seen.Seal = ""
	}
	return &forwarded{seen: seen, been: e.forwarding.DeliveredTo(text), unproven: unproven}, nil
}

// checkEnds runs the spoofing check of each other customer at which the forward ends. Otherwise a
// customer could bypass that check with a forward of their own.
func (o *onward) checkEnds(ctx context.Context, visit Visit, text policy.Message) error {
	o.spoofed = map[mail.Address]policy.Outcome{}
	for _, end := range o.way.Targets {
		if end.Destination.Account == nil || end.Destination.Account.Login == o.login {
			continue
		}
		switch outcome, err := visit.CheckForward(ctx, text, end.To, end.Destination); {
		case err != nil:
			return err
		case outcome.Verdict == policy.Defer:
			return &policy.Rejection{Reply: outcome.Reply, Reason: reasonFilter, Detail: outcome.Reason}
		case outcome.Verdict != policy.Accept:
			o.spoofed[end.To] = outcome
		}
	}
	return nil
}

// passOn adds the ends of a forward to the targets.
func (f *sifted) passOn(o *onward, r mail.Recipient, part history.Decision, own spool.Copy) {
	if r.Original == "" { // the sender knows no other name (RFC 3461 section 5.2.4)
		r.Original = "rfc822;" + string(r.Address)
	}
	passed := history.Forward{Login: o.login, From: r.Address}
	for _, end := range o.way.Targets {
		to, c := r, spool.Copy{}
		to.Address = end.To
		queue := spool.OutboundQueue(end.To.Domain())
		if end.Destination.Kind == directory.Unknown {
			c, to.Notify = o.copy, o.notify(r.Notify)
		} else {
			queue = spool.InboundQueue(end.Destination.Account.Login, end.Destination.InMailbox())
		}
		if end.Destination.Account != nil && end.Destination.Account.Login == o.login {
			c = own
		}
		if end.To == passed.From {
			passed.KeepCopy = true
		} else {
			passed.To = append(passed.To, end.To)
		}
		endPart := part
		if outcome, ok := o.spoofed[end.To]; ok {
			if c, endPart = copyFor(outcome); outcome.Verdict >= policy.Quarantine {
				queue = spool.QuarantineQueue(queue.Login())
			}
		}
		f.add(queue, to, c, endPart)
	}
	f.arrival.Forwards = append(f.arrival.Forwards, passed)
}
