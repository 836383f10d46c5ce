package smtpd

import (
	"context"
	"fmt"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/ownership"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Forwarder resolves customers' forwards and rewrites envelope senders. forward.Forwarder implements it. A refusal
// is a *policy.Rejection; any other error is an internal failure and causes a 4xx reply.
type Forwarder interface {
	recipient.Forwards

	// DeliveredTo returns the addresses through which the message has already been forwarded.
	DeliveredTo(msg policy.Message) []mail.Address
	// Sealer returns the ARC sealer for forwarded mail, or nil if there is no key.
	Sealer(ctx context.Context) (*policy.Sealer, error)
	// Sender returns the envelope sender for a forwarded message.
	Sender(ownership.Origin) (relay.ForwardSender, error)
	// MayLackSender reports whether Sender has no domain for a login's forward if the author is from, and is unproven.
	MayLackSender(from mail.Address, login mail.Login) bool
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
func (noopForwarder) MayLackSender(mail.Address, mail.Login) bool    { return false }
func (noopForwarder) Sealer(context.Context) (*policy.Sealer, error) { return nil, nil }
func (noopForwarder) Sender(ownership.Origin) (relay.ForwardSender, error) {
	return relay.ForwardSender{}, nil
}
func (noopForwarder) SubmissionSender(mail.Address, mail.Login, bool, policy.Message) (relay.ForwardSender, error) {
	return relay.ForwardSender{}, nil
}

// forwardPlan describes the routing of a recipient that is either forwarded or an SRS bounce address.
type forwardPlan struct {
	recipient.Result

	// isSubmitters is set if the forward belongs to transaction.senderAccount and has remote targets. These then get
	// the same sender and signature as the submitter's direct recipients.
	isSubmitters bool

	mayLackSender bool // the envelope sender suggests that the message will get noSenderRejection

	approved bool // the message passed the filter, and will be forwarded
	remote   recipient.RemoteCopies

	spoofed map[mail.Address]policy.Outcome // targets whose own spoofing check failed
}

// isOutbound reports whether the recipient's mail goes to an outbound queue.
func (fwd *forwardPlan) isOutbound() bool {
	return slices.ContainsFunc(fwd.Deliveries(mail.Recipient{}), func(d recipient.Delivery) bool { return d.Queue.IsOutbound() })
}

// planForward records the targets of a recipient.
func (t *transaction) planForward(to mail.Address, res recipient.Result) {
	fwd := &forwardPlan{Result: res}
	if res.Expansion != nil {
		fwd.isSubmitters = !res.Returned && res.Account.Login == t.senderAccount && res.Expansion.HasRemoteTarget()
	}
	if t.forwards == nil {
		t.forwards = map[mail.Address]*forwardPlan{}
	}
	t.forwards[to] = fwd
}

// takeBudget counts the final recipients of a new recipient, and reports whether they fit.
func (t *transaction) takeBudget(to mail.Address) bool {
	if fwd := t.forwards[to]; fwd != nil {
		return t.budget.Take(fwd.Address, fwd.Expansion)
	}
	return t.budget.Take(to, nil)
}

func (t *transaction) mayLackSender(to mail.Address) bool {
	fwd := t.forwards[to]
	return fwd != nil && fwd.mayLackSender
}

// hasGroup reports whether a recipient has several members, whose quotas RCPT has not checked.
func (t *transaction) hasGroup() bool {
	for _, fwd := range t.forwards {
		if fwd.HasIndependentMembers() {
			return true
		}
	}
	return false
}

func needsSeparateTransaction() *rejection {
	return reject(reasonRecipients, 452, mail.Status{4, 5, 3}, "send to this recipient in a separate transaction")
}

// planSRSBounce routes a DSN for an SRS address back to the original sender, which res describes. For a non-null
// sender it returns errSRSProbe.
func (t *transaction) planSRSBounce(to mail.Address, res recipient.Result) (spool.QueueName, error) {
	switch {
	case !t.env.From.IsNull():
		return "", errSRSProbe
	case res.Move == directory.MoveClosed:
		return "", beingMoved(to)
	case res.Kind == directory.NoSuchMailbox:
		return "", reject(reasonMailbox, 550, mail.Status{5, 1, 1}, fmt.Sprintf("<%s>: the originating mailbox no longer exists", to))
	}
	t.planForward(to, res)
	return res.Queue(), nil
}

// isFiltered reports whether recipient i is a customer's address, to which the inbound filter applies.
func (t *transaction) isFiltered(i int) bool {
	if fwd := t.forwards[t.to[i].Address]; fwd != nil && fwd.Returned {
		return false
	}
	return !t.queues[i].IsOutbound()
}

// isRemote reports whether recipient i makes a submitting customer's message outbound mail: it is a remote address, or
// their own forward to one.
func (t *transaction) isRemote(i int) bool {
	if fwd := t.forwards[t.to[i].Address]; fwd != nil {
		return fwd.isSubmitters
	}
	return t.queues[i].IsOutbound()
}

// prepareForwards sets the envelope sender and added headers for forwards and outbound SRS bounces. Only mail that
// the filter accepts untagged is forwarded. Suspected spam stays with the customer.
func (h mxHandler) prepareForwards(ctx context.Context, s *session, msg policy.Message, outcomes []policy.Outcome) error {
	var info *forwardInfo
	for i := range s.tx.to {
		fwd := s.tx.forwards[s.tx.to[i].Address]
		if fwd == nil || fwd.Expansion == nil && !fwd.isOutbound() || outcomes[i].Verdict != policy.Accept {
			continue
		}
		var err error
		if info == nil {
			if info, err = h.inspect(ctx, s, msg); err != nil {
				return err
			}
		}
		fwd.Result = fwd.WithoutLoops(info.deliveredTo)
		if fwd.Expansion == nil && fwd.Account != nil {
			continue // break the forwarding loop by delivering to the customer
		}
		fwd.remote, err = h.remoteCopies(&s.tx, fwd, info)
		mustDefer := !fwd.StaysInAccount() || info.auth.TempError // nobody would read it, or a retry may prove the author
		switch {
		case err != nil:
			return err
		case fwd.remote == nil && mustDefer:
			return noSenderRejection()
		case fwd.remote == nil:
			s.srv.log.Warn("message delivered only within the account instead of forwarded: "+noUnalignedDomain, "from", string(s.tx.env.From), "account", string(fwd.Holder().Login))
			continue
		case fwd.Expansion != nil:
			if err := fwd.checkTargets(ctx, s.tx.filter, msg); err != nil {
				return err
			}
		}
		fwd.approved = true
	}
	return nil
}

// remoteCopies returns the outbound copies of a forward or an SRS bounce, or nil if there is no usable envelope sender.
func (h mxHandler) remoteCopies(t *transaction, fwd *forwardPlan, info *forwardInfo) (recipient.RemoteCopies, error) {
	senderOf := func(login mail.Login) (relay.ForwardSender, error) {
		if fwd.Returned {
			login = ""
		}
		return h.forwarder.Sender(ownership.Origin{From: t.env.From, Login: login, Submitter: t.submitterLogin(),
			SenderVerified: info.auth.SenderVerified, UnverifiedAuthors: info.unverified})
	}
	if fwd.Expansion != nil {
		return fwd.RemoteCopies(spool.Copy{PrependHeaders: info.cancelIDs + info.auth.Seal, TLS: t.tls}, senderOf)
	}
	from, err := senderOf("")
	if err != nil || from.NoSender {
		return nil, err
	}
	c := spool.Copy{PrependHeaders: info.cancelIDs, From: from.From, OriginalFrom: from.Original}
	return recipient.RemoteCopies{fwd.Address: {Copy: c, Recipient: notifyUnless(from.From != "")}}, nil
}

// notifyUnless returns a function that keeps the requested NOTIFY value, unless DSNs are suppressed.
func notifyUnless(suppressed bool) func(mail.Recipient) mail.Recipient {
	return func(r mail.Recipient) mail.Recipient {
		if suppressed {
			r.Notify = mail.NotifyNever
		}
		return r
	}
}

// noUnalignedDomain is the cause and the remedy of relay.ForwardSender.NoSender.
const noUnalignedDomain = "every available sender domain is aligned with its unauthenticated author; set relay.srs_domain to a separate organizational domain"

// noSenderRejection defers a message that has no usable envelope sender. The client keeps it until the operator has set one up.
func noSenderRejection() *rejection {
	return reject(reasonRelay, 451, mail.Status{4, 7, 1}, "the address in the From header is not verified as yours; change it, or ask the provider to set relay.srs_domain").
		withCause(policy.CauseNotAllowed).withDetail("%s", noUnalignedDomain)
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
	for _, target := range fwd.Expansion.Targets {
		if target.Destination.Account == nil || fwd.IsOwn(target.Destination) {
			continue
		}
		switch outcome, err := ft.CheckForward(ctx, msg, target.To, target.Destination); {
		case err != nil:
			return err
		case outcome.Verdict == policy.Defer:
			return &policy.Rejection{Reply: outcome.Reply, Reason: reasonFilter, Detail: outcome.Reason, Cause: outcome.Cause}
		case outcome.Verdict != policy.Accept:
			fwd.spoofed[target.To] = outcome
		}
	}
	return nil
}

// reach returns the targets that receive a message with the filter's verdict, and the verdict that applies there.
// Suspected spam does not leave the customer.
func (fwd *forwardPlan) reach(verdict policy.Verdict) (recipient.Result, policy.Verdict) {
	if fwd.approved || fwd.Expansion == nil {
		return fwd.Result, verdict
	}
	if verdict == policy.Tag && !fwd.Expansion.DeliversTo(fwd.Account.Login) {
		verdict = policy.Quarantine // a customer who only forwards would never read the queue
	}
	isUser := func(t relay.Target) bool { return t.Destination.User != nil }
	within := fwd.WithinAccount()
	if verdict < policy.Quarantine || within.Expansion == nil {
		return within, verdict
	}
	if slices.ContainsFunc(fwd.Expansion.Targets, fwd.isOutsideMember) || !slices.ContainsFunc(within.Expansion.Targets, isUser) {
		within.Expansion = nil // a release expands the forward; only an alias of user mailboxes is quarantined for each user
	}
	return within, verdict
}

// isOutsideMember reports whether a target is outside the account, and no member's mailbox can take its copy instead.
func (fwd *forwardPlan) isOutsideMember(t relay.Target) bool {
	if fwd.IsOwn(t.Destination) {
		return false
	}
	isForwarder := func(user relay.Target) bool { return user.Destination.User.Login == t.Forwarder }
	return t.Forwarder == fwd.Holder().Login || !slices.ContainsFunc(fwd.Expansion.Users, isForwarder)
}

// hasForwarded reports whether the forward of the address a leads to another target of x, which may be nil.
func hasForwarded(x *relay.Expansion, a mail.Address) bool {
	name := relay.NormalizeAddress(a)
	return x != nil && slices.ContainsFunc(x.Targets, func(t relay.Target) bool { return t.To != a && slices.Contains(t.Via, name) })
}

// addForward adds the targets of a forward or an SRS bounce to the message, and records a forward for the history.
func (m *routedMessage) addForward(fwd *forwardPlan, r mail.Recipient, outcome policy.Outcome) {
	res, verdict := fwd.reach(outcome.Verdict)
	for _, d := range res.Deliveries(r) {
		c, decision := copyFor(outcome)
		quarantined := verdict >= policy.Quarantine
		if spoofed, ok := fwd.spoofed[d.To.Address]; ok {
			c, decision = copyFor(spoofed)
			decision.HasFingerprint = false
			quarantined = spoofed.Verdict >= policy.Quarantine
		} else if d.Queue.IsOutbound() {
			c = fwd.remote[d.To.Address].Copy
			d.To = fwd.remote[d.To.Address].Recipient(d.To)
		} else if !res.IsOwn(d.Destination) {
			c = spool.Copy{}
			decision.HasFingerprint = false // the other customer's filter has not judged the message
		}
		if quarantined {
			d.Queue = spool.QuarantineQueue(d.Queue.Login())
			if hasForwarded(res.Expansion, d.To.Address) {
				c.PrependHeaders = "Delivered-To: " + d.To.Address.Wire() + "\r\n" + c.PrependHeaders // a release must not expand its forward again
			}
		}
		m.add(d.Queue, d.To, c, decision)
	}
	if res.Expansion != nil && !res.Returned {
		m.arrival.Forwards = append(m.arrival.Forwards, res.Record())
	}
}
