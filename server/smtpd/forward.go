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

// Forwarder sends customers' mail on to other places; forward.Forwarder does. Its errors are
// *policy.Rejection, or else faults, for which the client is asked to come again.
type Forwarder interface {
	// Expand says where mail for an address goes; nil: it stays. d is the customer whose it is.
	Expand(to mail.Address, d directory.Destination) (*relay.Expansion, error)
	// ReverseSRS says to whom a notification for the sender of a forwarded message goes; empty: the
	// address is no such sender.
	ReverseSRS(to mail.Address) (mail.Address, error)
	// DeliveredTo gives the addresses by whose forwards a message has come before.
	DeliveredTo(msg policy.Message) []mail.Address
	// Sealer is who seals what leaves; nil: there is no key.
	Sealer(ctx context.Context) (*policy.Sealer, error)
	// Sender returns the envelope sender for a forwarded message.
	Sender(ownership.Origin) (relay.ForwardSender, error)
	// SubmissionSender returns the envelope sender for a customer's outbound message; zero if it stays
	// unchanged. unreachable is set if the sender's domain does not exist.
	SubmissionSender(from mail.Address, login mail.Login, unreachable bool, msg policy.Message) (relay.ForwardSender, error)
}

// noopForwarder is the Forwarding of a server that has none.
type noopForwarder struct{}

func (noopForwarder) Expand(mail.Address, directory.Destination) (*relay.Expansion, error) {
	return nil, nil
}
func (noopForwarder) ReverseSRS(mail.Address) (mail.Address, error)  { return "", nil }
func (noopForwarder) DeliveredTo(policy.Message) []mail.Address      { return nil }
func (noopForwarder) Sealer(context.Context) (*policy.Sealer, error) { return nil, nil }
func (noopForwarder) Sender(ownership.Origin) (relay.ForwardSender, error) {
	return relay.ForwardSender{}, nil
}
func (noopForwarder) SubmissionSender(mail.Address, mail.Login, bool, policy.Message) (relay.ForwardSender, error) {
	return relay.ForwardSender{}, nil
}

// forwardPlan is what becomes of a recipient whose mail does not stay with a customer as it is.
type forwardPlan struct {
	login     mail.Login       // who has it forwarded
	expansion *relay.Expansion // nil: it is a notification that goes back
	bounceTo  mail.Address

	approved bool // it goes on: the filter has nothing against it, and it has not been here before
	copy     spool.Copy
	notify   func(mail.Notify) mail.Notify

	spoofed map[mail.Address]policy.Outcome // the ends whose own spoofing check has failed
}

// keepsCopy reports whether the customer gets the message himself, too.
func (fwd *forwardPlan) keepsCopy() bool { return fwd.expansion.DeliversTo(fwd.login) }

// planForward finds out whether mail for a customer's address goes on. What does not fit into one
// command with what the message has already is for another one.
func (h mxHandler) planForward(s *session, to mail.Address, d directory.Destination) (*forwardPlan, error) {
	delete(s.tx.forwards, to)
	expansion, err := h.forwarder.Expand(to, d)
	if expansion == nil || err != nil {
		return nil, err
	}
	fwd := &forwardPlan{login: d.Account.Login, expansion: expansion}
	n := len(expansion.Targets)
	for _, other := range s.tx.forwards {
		if other.expansion != nil {
			n += len(other.expansion.Targets)
		}
	}
	if n+len(s.tx.to) > spool.MaxRecipients {
		return nil, needsSeparateTransaction()
	}
	for _, target := range expansion.Targets {
		if target.Destination.Kind == directory.Unknown && s.tx.hasSenderConflict(spool.OutboundQueue(target.To.Domain()), fwd.login) {
			return nil, needsSeparateTransaction()
		}
	}
	s.tx.setForward(to, fwd)
	return fwd, nil
}

func needsSeparateTransaction() *rejection {
	return reject(reasonRecipients, 452, mail.Status{4, 5, 3}, "send to this recipient in a separate transaction")
}

func (t *transaction) setForward(to mail.Address, fwd *forwardPlan) {
	if t.forwards == nil {
		t.forwards = map[mail.Address]*forwardPlan{}
	}
	t.forwards[to] = fwd
}

// hasSenderConflict reports whether the message goes into a queue to the world on behalf of somebody else than
// login, who has it forwarded (empty: who sends it himself): there is one copy in each queue, and it
// has one sender.
func (t *transaction) hasSenderConflict(q spool.QueueName, login mail.Login) bool {
	for i, to := range t.to {
		fwd := t.forwards[to.Address]
		if fwd == nil || fwd.expansion == nil {
			if login != "" && t.queues[i] == q {
				return true
			}
			continue
		}
		if fwd.login != login && slices.ContainsFunc(fwd.expansion.Targets, func(target relay.Target) bool {
			return target.Destination.Kind == directory.Unknown && spool.OutboundQueue(target.To.Domain()) == q
		}) {
			return true
		}
	}
	return false
}

// routeSRSBounce takes notifications for senders of forwarded mail, and brings them back. queue is empty
// where the address is none.
func (h mxHandler) routeSRSBounce(s *session, to mail.Address) (queue spool.QueueName, err error) {
	origin, err := h.forwarder.ReverseSRS(to)
	if err != nil {
		return "", toRejection(asTemporary(err))
	}
	if origin == "" {
		return "", nil
	}
	if !s.tx.env.From.IsNull() {
		// Whoever knows such an address could reach by it whom he likes.
		return "", reject(reasonRelay, 550, mail.Status{5, 7, 1}, fmt.Sprintf("<%s>: this SRS address accepts only delivery notifications (sender <>) for forwarded mail", to))
	}
	queue = spool.OutboundQueue(origin.Domain())
	switch d, err := h.dir.Lookup(origin); {
	case err != nil:
		return "", err
	case d.Account != nil:
		queue = spool.InboundQueue(d.Account.Login, d.InMailbox())
	case d.Kind == directory.NoSuchMailbox:
		return "", reject(reasonMailbox, 550, mail.Status{5, 1, 1}, fmt.Sprintf("<%s>: the originating mailbox no longer exists", to))
	}
	s.tx.setForward(to, &forwardPlan{bounceTo: origin})
	return queue, nil
}

// isSRSBounce reports whether a bounce is addressed to one of this server's SRS addresses. Such an
// address may be at a customer's domain.
func (h mxHandler) isSRSBounce(s *session, to mail.Address) bool {
	if !s.tx.env.From.IsNull() {
		return false
	}
	origin, _ := h.forwarder.ReverseSRS(to) // after an error the customer receives the bounce
	return origin != ""
}

// isFiltered reports whether the filter decides for a recipient: it is a customer.
func (t *transaction) isFiltered(i int) bool {
	if fwd := t.forwards[t.to[i].Address]; fwd != nil && fwd.expansion == nil {
		return false
	}
	return !t.queues[i].IsOutbound()
}

// isRemote reports whether a customer has named a recipient who is not here.
func (t *transaction) isRemote(i int) bool {
	return t.queues[i].IsOutbound() && t.forwards[t.to[i].Address] == nil
}

// prepareForwards makes the message ready for those whose mail is forwarded, and to whom the filter lets it
// in without a mark: what may be spam goes no further than to the customer himself.
func (h mxHandler) prepareForwards(ctx context.Context, s *session, msg policy.Message, outcomes []policy.Outcome) error {
	var info *forwardInfo
	for i := range s.tx.to {
		fwd := s.tx.forwards[s.tx.to[i].Address]
		if fwd == nil || fwd.expansion == nil && !s.tx.queues[i].IsOutbound() || outcomes[i].Verdict != policy.Accept {
			continue
		}
		var err error
		if info == nil {
			if info, err = h.inspect(ctx, s, msg); err != nil {
				return err
			}
		}
		if fwd.expansion != nil && slices.ContainsFunc(fwd.expansion.Via, func(a mail.Address) bool { return slices.Contains(info.deliveredTo, a) }) {
			continue // it comes back from where it was sent: the customer gets it himself, and the circle ends
		}
		var from relay.ForwardSender
		if fwd.expansion == nil || fwd.expansion.HasRemoteTarget() {
			from, err = h.forwarder.Sender(ownership.Origin{From: s.tx.env.From, Login: fwd.login, Submitter: s.tx.submitterLogin(), SenderVerified: info.auth.SenderVerified, UnverifiedAuthors: info.unverified})
		}
		switch {
		case err != nil:
			return err
		case from.NoSender && (fwd.expansion == nil || info.auth.TempError): // no customer can keep it, or a retry may prove the author
			return noSenderRejection()
		case fwd.expansion == nil: // a bounce on its way back
			fwd.copy = spool.Copy{From: from.From, OriginalFrom: from.Original}
			continue
		case from.NoSender:
			s.srv.log.Warn("message delivered to the customer instead of forwarded: "+noUnalignedDomain, "from", string(s.tx.env.From), "account", string(fwd.login))
			continue
		}
		if err := fwd.checkTargets(ctx, s.tx.filter, msg); err != nil {
			return err
		}
		fwd.approved = true
		fwd.copy = spool.Copy{PrependHeaders: fwd.expansion.DeliveredToHeaders() + info.auth.Seal, From: from.From, OriginalFrom: from.Original, Sender: &spool.Sender{Login: fwd.login, Forwarded: true}, TLS: s.tx.tls}
		fwd.notify = from.Notify
	}
	return nil
}

// noUnalignedDomain is the cause and the remedy of relay.ForwardSender.NoSender.
const noUnalignedDomain = "every available sender domain is aligned with its unauthenticated author; set relay.srs_domain to a separate organizational domain"

// noSenderRejection defers a message that has no usable envelope sender. The client keeps it until the operator has set one up.
func noSenderRejection() *rejection {
	return reject(reasonRelay, 451, mail.Status{4, 7, 1}, "the address in the From header is not verified as yours; change it, or ask the provider to set relay.srs_domain").
		withDetail("%s", noUnalignedDomain)
}

// forwardInfo holds the facts about a message that all its forwards share.
type forwardInfo struct {
	auth        policy.AuthResult
	deliveredTo []mail.Address
	unverified  ownership.Authors
}

// inspect authenticates a message for forwarding. It drops an ARC seal that would be aligned with an
// unproven author.
func (h mxHandler) inspect(ctx context.Context, s *session, msg policy.Message) (*forwardInfo, error) {
	sealer, err := h.forwarder.Sealer(ctx)
	if err != nil {
		return nil, err
	}
	auth, err := s.tx.filter.VerifyAndSeal(ctx, msg, sealer)
	if err != nil {
		return nil, err
	}
	unverified := ownership.ReadAuthors(msg.Open()).Except(auth.Authors)
	if sealer != nil && unverified.Aligned(sealer.Domain) {
		auth.Seal = ""
	}
	return &forwardInfo{auth: auth, deliveredTo: h.forwarder.DeliveredTo(msg), unverified: unverified}, nil
}

// checkTargets runs the spoofing check of each other customer at which the forward ends. Otherwise a
// customer could bypass that check with a forward of their own.
func (fwd *forwardPlan) checkTargets(ctx context.Context, ft FilterTransaction, msg policy.Message) error {
	fwd.spoofed = map[mail.Address]policy.Outcome{}
	for _, target := range fwd.expansion.Targets {
		if target.Destination.Account == nil || target.Destination.Account.Login == fwd.login {
			continue
		}
		switch outcome, err := ft.CheckForward(ctx, msg, target.To, target.Destination); {
		case err != nil:
			return err
		case outcome.Verdict == policy.Defer:
			return &policy.Rejection{Reply: outcome.Reply, Reason: reasonFilter, Detail: outcome.Reason}
		case outcome.Verdict != policy.Accept:
			fwd.spoofed[target.To] = outcome
		}
	}
	return nil
}

// addForward adds the ends of a forward to the targets.
func (m *routedMessage) addForward(fwd *forwardPlan, r mail.Recipient, decision history.Decision, localCopy spool.Copy) {
	if r.Original == "" { // the sender knows no other name (RFC 3461 section 5.2.4)
		r.Original = "rfc822;" + string(r.Address)
	}
	record := history.Forward{Login: fwd.login, From: r.Address}
	for _, target := range fwd.expansion.Targets {
		to, c := r, spool.Copy{}
		to.Address = target.To
		queue := spool.OutboundQueue(target.To.Domain())
		if target.Destination.Kind == directory.Unknown {
			c, to.Notify = fwd.copy, fwd.notify(r.Notify)
		} else {
			queue = spool.InboundQueue(target.Destination.Account.Login, target.Destination.InMailbox())
		}
		if target.Destination.Account != nil && target.Destination.Account.Login == fwd.login {
			c = localCopy
		}
		if target.To == record.From {
			record.KeepCopy = true
		} else {
			record.To = append(record.To, target.To)
		}
		targetDecision := decision
		if outcome, ok := fwd.spoofed[target.To]; ok {
			if c, targetDecision = copyFor(outcome); outcome.Verdict >= policy.Quarantine {
				queue = spool.QuarantineQueue(queue.Login())
			}
		}
		m.add(queue, to, c, targetDecision)
	}
	m.arrival.Forwards = append(m.arrival.Forwards, record)
}
