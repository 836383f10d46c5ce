package smtpd

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Directory looks up recipients and submitters. directory.Reader implements it.
type Directory interface {
	recipient.Directory
	// Customer returns the owner of a user mailbox, and any other login unchanged.
	Customer(mail.Login) (mail.Login, error)
}

// mxHandler is the policy of the MX listener. It accepts mail from any client, but only for domains in the
// directory.
type mxHandler struct {
	dir     recipient.Directory
	quota   QuotaReader
	limits  func() directory.Limits
	barrier func(context.Context) error // see Deps
	filter  Filter

	forwarder Forwarder

	postmaster func(context.Context) (*directory.Account, error) // see Deps
}

var _ handler = mxHandler{}

func (h mxHandler) connect(client netip.Addr) error {
	return asTemporary(h.filter.CheckConnection(client))
}

func (h mxHandler) mail(s *session, env *mail.Envelope) error {
	s.tx.filter = h.filter.Begin(s.clientInfo(env.From))
	return asTemporary(s.tx.filter.CheckSender(s.srv.checkCtx))
}

func (h mxHandler) data(s *session) (routedMessage, error) {
	if !s.tx.filter.NeedsScan() && len(s.tx.forwards) == 0 && s.tx.complaintRcpt == "" {
		return s.tx.routeRecipients(nil)
	}
	outcomes := make([]policy.Outcome, len(s.tx.to))
	err := s.scanMessage(func(ctx context.Context, m *scannedMessage) error {
		return h.filterMessage(ctx, s, policy.Message{Open: m.open, Size: m.size, OwnHeaders: 1}, outcomes)
	})
	if err != nil {
		return routedMessage{}, err
	}
	return s.tx.routeRecipients(outcomes)
}

// filterMessage fills outcomes with the filter's result for each customer recipient, and then reads any
// complaint and prepares the forwards.
func (h mxHandler) filterMessage(ctx context.Context, s *session, msg policy.Message, outcomes []policy.Outcome) error {
	var to []mail.Address
	for i := range s.tx.to {
		if s.tx.isFiltered(i) {
			to = append(to, s.tx.to[i].Address)
		}
	}
	if len(to) > 0 && s.tx.filter.NeedsScan() {
		results, err := s.tx.filter.CheckMessage(ctx, to, msg)
		if err != nil {
			return err
		}
		if len(results) != len(to) {
			return fmt.Errorf("the filter returned %d outcomes for %d recipients", len(results), len(to))
		}
		for i := range outcomes {
			if s.tx.isFiltered(i) {
				outcomes[i], results = results[0], results[1:]
			}
		}
	}
	if err := s.readComplaint(ctx, msg, outcomes); err != nil {
		return err
	}
	return h.prepareForwards(ctx, s, msg, outcomes)
}

// rcpt resolves and filters a recipient using this node's state. A permanent rejection by the lookup is confirmed
// after catching up with the cluster. The domain may just have been added or quota freed, and the sender would
// bounce the mail.
func (h mxHandler) rcpt(s *session, to mail.Address) (spool.QueueName, error) {
	queue, d, err := h.resolveRecipient(s, to)
	if err != nil || d.Account == nil {
		return queue, err
	}
	return queue, asTemporary(s.tx.filter.CheckRecipient(s.srv.checkCtx, to, d))
}

// resolveRecipient returns a recipient's queue and destination, or an error if the recipient cannot receive mail.
func (h mxHandler) resolveRecipient(s *session, to mail.Address) (spool.QueueName, directory.Destination, error) {
	var queue spool.QueueName
	var d directory.Destination
	err := h.confirmRejection(s, "<"+string(to)+">", func() (err error) {
		queue, d, err = h.lookupRecipient(s, to)
		return err
	})
	return queue, d, err
}

// confirmRejection runs check. After a permanent rejection or a relay denial, it waits until this node has caught
// up with the cluster and runs check again. address names the recipient or client in the reply if catching up
// fails.
func (h mxHandler) confirmRejection(s *session, address string, check func() error) error {
	err := check()
	if err == nil || h.barrier == nil {
		return err
	}
	var r *rejection
	if !errors.As(err, &r) || r.Code < 500 && r.reason != reasonRelay {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.cfg.EnqueueTimeout)
	defer cancel()
	if err := h.barrier(ctx); err != nil {
		return reject(reasonUnavailable, 451, mail.Status{4, 3, 0}, address+": temporary lookup failure; try again later")
	}
	return check()
}

// resolver returns the resolver for the session's recipients.
func (h mxHandler) resolver(s *session) recipient.Resolver {
	r := s.resolver()
	if r.Directory, r.Forwards = h.dir, h.forwarder; h.postmaster != nil {
		r.PostmasterAccount = func() (*directory.Account, error) {
			ctx, cancel := context.WithTimeout(context.Background(), s.cfg.EnqueueTimeout)
			defer cancel()
			return h.postmaster(ctx)
		}
	}
	return r
}

// lookupRecipient resolves a recipient, and decides whether an SMTP client may send to it. The destination is zero
// for an SRS address, because no customer's filter applies to it.
func (h mxHandler) lookupRecipient(s *session, to mail.Address) (spool.QueueName, directory.Destination, error) {
	delete(s.tx.forwards, to)
	res, err := h.resolver(s).Resolve(to)
	res, refusal := res.Admit()
	d := res.Destination
	switch {
	case errors.As(err, new(*policy.Rejection)):
		return "", d, toRejection(err)
	case err != nil:
		if !directory.IsMoving(err) {
			s.srv.log.Error("recipient lookup failed", "to", string(to), "error", err)
		}
		return "", d, asTemporary(err)
	case refusal != "":
		return "", d, s.refusalReply(to, d, refusal)
	case res.Returned:
		queue, err := s.tx.planSRSBounce(to, res)
		return queue, directory.Destination{}, err
	}
	if res.Expansion != nil {
		s.tx.planForward(to, res)
		if s.tx.submitter == nil && res.Expansion.HasRemoteTarget() && !res.StaysInAccount() {
			s.tx.forwards[to].mayLackSender = h.forwarder.MayLackSender(s.tx.env.From, res.Holder().Login)
		}
		if !res.NeedsHolderQuota() {
			return res.Queue(), d, nil
		}
	}
	return res.Queue(), d, h.checkQuota(s, to, &res)
}

// refusalReply returns the reply to RCPT for a refusal by recipient.Result.Admit.
func (s *session) refusalReply(to mail.Address, d directory.Destination, refusal recipient.Refusal) *rejection {
	isDeferred := d.IsDeferred(mail.At(time.Now()))
	if isDeferred && d.Kind == directory.Unknown && refusal != recipient.BeingMoved {
		return deferUndoable(to, reasonRelay).withCause(policy.CauseRelayDenied).withDetail("its domain was removed")
	}
	switch refusal {
	case recipient.ForwardPaused:
		return reject(reasonQuota, 452, mail.Status{4, 2, 2}, fmt.Sprintf("<%s>: the mailbox is full; try again later", to)).
			withDetail("%s", recipient.PausedReason)
	case recipient.BeingMoved:
		return beingMoved(to)
	case recipient.NoCustomers:
		return reject(reasonRelay, 451, mail.Status{4, 3, 0}, fmt.Sprintf("<%s>: no customers are configured yet; try again later", to)).
			withCause(policy.CauseTempFailure)
	case recipient.RelayDenied:
		if mayRelay := s.srv.deps.IsRelayClient; mayRelay != nil && mayRelay(s.client) { // the operator means to relay this mail
			return reject(reasonRelay, 454, mail.Status{4, 7, 1},
				fmt.Sprintf("<%s>: relay access denied on this port; use the submission port, or add this listener to relay.listen", to)).
				withCause(policy.CauseRelayDenied)
		}
		return reject(reasonRelay, 554, mail.Status{5, 7, 1}, fmt.Sprintf("<%s>: relay access denied", to)).
			withCause(policy.CauseRelayDenied)
	case recipient.NoMailbox:
		return noMailbox(to)
	case recipient.Disabled:
		r := mailboxUnavailable(to)
		if isDeferred {
			r = deferUndoable(to, reasonInactive)
		}
		return r.withDetail("account %s is disabled", d.Holder().Login)
	case recipient.NoMembers:
		r := noMailbox(to)
		if isDeferred {
			r = deferUndoable(to, reasonInactive)
		}
		return r.withDetail("all destinations of its forward are disabled or do not exist")
	case recipient.NotInMailboxDomain:
		return noMailbox(to).withDetail("the address is not on the list for mailbox domain %s", to.Domain())
	}
	return reject(reasonUnavailable, 451, mail.Status{4, 3, 0}, fmt.Sprintf("<%s>: temporary lookup failure; try again later", to))
}

// beingMoved defers a recipient whose account is closed for a move between clusters.
func beingMoved(to mail.Address) *rejection {
	return reject(reasonUnavailable, 451, mail.Status{4, 2, 1}, fmt.Sprintf("<%s>: the mailbox is being moved to another server; try again later", to))
}
