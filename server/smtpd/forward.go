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

// Forwarder resolves customers' forwards and rewrites envelope senders. forward.Forwarder implements it. A refusal
// is a *policy.Rejection; any other error is an internal failure and causes a 4xx reply.
type Forwarder interface {
	// Expand returns the forwarding targets of an address, or nil if it is not forwarded. d is the address's
	// destination.
	Expand(to mail.Address, d directory.Destination) (*relay.Expansion, error)
	// ReverseSRS returns the address to which a bounce for an SRS address goes, or "" if to is not an SRS address.
	ReverseSRS(to mail.Address) (mail.Address, error)
	// DeliveredTo returns the addresses through which the message has already been forwarded.
	DeliveredTo(msg policy.Message) []mail.Address
	// Sealer returns the ARC sealer for forwarded mail, or nil if there is no key.
	Sealer(ctx context.Context) (*policy.Sealer, error)
	// Sender returns the envelope sender for a forwarded message.
	Sender(ownership.Origin) (relay.ForwardSender, error)
	// SubmissionSender returns the envelope sender for a customer's outbound message; zero if it stays
	// unchanged. unreachable is set if the sender's domain does not exist.
	SubmissionSender(from mail.Address, login mail.Login, unreachable bool, msg policy.Message) (relay.ForwardSender, error)
}

// noopForwarder is a Forwarder that forwards nothing.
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

// forwardPlan describes the routing of a recipient that is either forwarded or an SRS bounce address.
type forwardPlan struct {
	login     mail.Login       // the account that owns the forward
	expansion *relay.Expansion // nil for an SRS bounce
	bounceTo  mail.Address

	approved bool // the message passed the filter and the loop check, and will be forwarded
	copy     spool.Copy
	notify   func(mail.Notify) mail.Notify

	spoofed map[mail.Address]policy.Outcome // targets whose own spoofing check failed
}

// keepsCopy reports whether the forward also delivers to its owner's account.
func (fwd *forwardPlan) keepsCopy() bool { return fwd.expansion.DeliversTo(fwd.login) }

// planForward records the forward of a customer's address, and returns nil if there is none. It defers the
// recipient to a separate transaction if the targets would not fit in one command or need conflicting envelope
// senders.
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

// hasSenderConflict reports whether the transaction already uses the outbound queue q on behalf of a party other
// than login. login is the forwarding account, or empty for direct submission. Each queue holds one copy, which can
// have only one envelope sender.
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

// routeSRSBounce routes a DSN for an SRS address back to the original sender. queue is empty if to is not an SRS
// address. For a non-null sender it returns errSRSProbe.
func (h mxHandler) routeSRSBounce(s *session, to mail.Address) (queue spool.QueueName, err error) {
	origin, err := h.forwarder.ReverseSRS(to)
	if err != nil {
		return "", toRejection(asTemporary(err))
	}
	if origin == "" {
		return "", nil
	}
	if !s.tx.env.From.IsNull() {
		return "", errSRSProbe
	}
	queue = spool.OutboundQueue(origin.Domain())
	switch d, err := h.dir.Lookup(origin); {
	case err != nil:
		return "", err
	case d.Move == directory.MoveClosed:
		return "", beingMoved(to)
	case d.Account != nil:
		queue = spool.InboundQueue(d.Holder().Login, d.InMailbox())
	case d.Kind == directory.NoSuchMailbox:
		return "", reject(reasonMailbox, 550, mail.Status{5, 1, 1}, fmt.Sprintf("<%s>: the originating mailbox no longer exists", to))
	}
	s.tx.setForward(to, &forwardPlan{bounceTo: origin})
	return queue, nil
}

// isOwnSRSAddress reports whether to is a valid SRS address of this server. Such an address may be at a customer's
// domain.
func (h mxHandler) isOwnSRSAddress(to mail.Address) bool {
	origin, _ := h.forwarder.ReverseSRS(to) // after an error the customer receives the message
	return origin != ""
}

// isFiltered reports whether recipient i is a customer's address, to which the inbound filter applies.
func (t *transaction) isFiltered(i int) bool {
	if fwd := t.forwards[t.to[i].Address]; fwd != nil && fwd.expansion == nil {
		return false
	}
	return !t.queues[i].IsOutbound()
}

// isRemote reports whether recipient i is a remote address given directly by a submitting customer.
func (t *transaction) isRemote(i int) bool {
	return t.queues[i].IsOutbound() && t.forwards[t.to[i].Address] == nil
}

// prepareForwards sets the envelope sender and added headers for forwards and outbound SRS bounces. Only mail that
// the filter accepts untagged is forwarded. Suspected spam stays with the customer.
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
			continue // break the forwarding loop by delivering to the customer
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
		case fwd.expansion == nil: // an SRS bounce
			fwd.copy = spool.Copy{PrependHeaders: info.cancelIDs, From: from.From, OriginalFrom: from.Original}
			continue
		case from.NoSender:
			s.srv.log.Warn("message delivered to the customer instead of forwarded: "+noUnalignedDomain, "from", string(s.tx.env.From), "account", string(fwd.login))
			continue
		}
		if err := fwd.checkTargets(ctx, s.tx.filter, msg); err != nil {
			return err
		}
		fwd.approved = true
		fwd.copy = spool.Copy{PrependHeaders: fwd.expansion.DeliveredToHeaders() + info.cancelIDs + info.auth.Seal, From: from.From, OriginalFrom: from.Original, Sender: &spool.Sender{Login: fwd.login, Forwarded: true}, TLS: s.tx.tls}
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
	cancelIDs   string // see relay.CancelFeedbackIDs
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
	return &forwardInfo{auth: auth, deliveredTo: h.forwarder.DeliveredTo(msg), unverified: unverified, cancelIDs: relay.CancelFeedbackIDs(msg.Open())}, nil
}

// checkTargets runs the spoofing check of every other customer among the forward's targets. Otherwise a customer
// could bypass that check with a forward of their own.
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

// addForward adds the targets of a forward to the message, and records the forward for the history.
func (m *routedMessage) addForward(fwd *forwardPlan, r mail.Recipient, decision history.Decision, localCopy spool.Copy) {
	if r.Original == "" { // DSNs must name the address that the sender used (RFC 3461 section 5.2.4)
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
			queue = spool.InboundQueue(target.Destination.Holder().Login, target.Destination.InMailbox())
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
