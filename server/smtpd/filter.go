package smtpd

import (
	"context"
	"crypto/tls"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Filter says what of the mail that strangers bring may come in.
type Filter interface {
	// CheckConnection may refuse a client before it is greeted.
	CheckConnection(client netip.Addr) error
	// Begin begins with a message, when its sender is named.
	Begin(v policy.Client) FilterTransaction
	// IsForgedHeader reports whether a field of a stranger's message, which is one of those in which
	// this server speaks, would be taken for its own.
	IsForgedHeader(field []byte) bool
}

// FilterTransaction is one message on its way through the filter. Its errors are *policy.Rejection, or else
// faults, for which the client is asked to come again. It limits its time itself; ctx ends when
// the server stops.
type FilterTransaction interface {
	// CheckSender may refuse the message for who sends it.
	CheckSender(ctx context.Context) error
	// CheckRecipient may refuse it for whom it is. d is a customer.
	CheckRecipient(ctx context.Context, to mail.Address, d directory.Destination) error
	// VerifyAndSeal says who has sent the message, for those who pass it on; by seals it. nil: nobody does.
	VerifyAndSeal(ctx context.Context, msg policy.Message, sealer *policy.Sealer) (policy.AuthResult, error)
	// CheckForward applies the spoofing check of a customer who receives the message through another
	// customer's forward. Seen must have been called.
	CheckForward(ctx context.Context, msg policy.Message, to mail.Address, d directory.Destination) (policy.Outcome, error)
	// NeedsScan reports whether a recipient wants the message to be looked at. It costs time.
	NeedsScan() bool
	// CheckMessage says what becomes of it for each of its recipients, in their order. Recipient has
	// let them pass, and perhaps others who do not get the message all the same.
	CheckMessage(ctx context.Context, to []mail.Address, msg policy.Message) ([]policy.Outcome, error)
}

// noopFilter is the Filter and Visit of a server that has none.
type noopFilter struct{}

func (noopFilter) CheckConnection(netip.Addr) error      { return nil }
func (noopFilter) Begin(policy.Client) FilterTransaction { return noopFilter{} }
func (noopFilter) IsForgedHeader([]byte) bool            { return false }
func (noopFilter) CheckSender(context.Context) error     { return nil }
func (noopFilter) CheckRecipient(context.Context, mail.Address, directory.Destination) error {
	return nil
}
func (noopFilter) NeedsScan() bool { return false }
func (noopFilter) CheckMessage(context.Context, []mail.Address, policy.Message) ([]policy.Outcome, error) {
	return nil, nil
}
func (noopFilter) VerifyAndSeal(context.Context, policy.Message, *policy.Sealer) (policy.AuthResult, error) {
	return policy.AuthResult{}, nil
}
func (noopFilter) CheckForward(context.Context, policy.Message, mail.Address, directory.Destination) (policy.Outcome, error) {
	return policy.Outcome{}, nil
}

// routedMessage is a message as it is stored: for whom, what is another in each copy, and what the
// history is told.
type routedMessage struct {
	targets    []spool.Target
	copies     []spool.Copy // as targets; none: all are alike
	arrival    history.Arrival
	submission *relay.Submission // what a customer sends; nil: nothing of it leaves
}

// clientInfo is who has begun to bring a message.
func (s *session) clientInfo(from mail.Address) policy.Client {
	v := policy.Client{Addr: netip.AddrPortFrom(s.client, 0), Helo: s.helo, From: from}
	if state, ok := s.conn.TLS(); ok {
		v.TLS, v.Cipher = tls.VersionName(state.Version), tls.CipherSuiteName(state.CipherSuite)
	}
	return v
}

// routeRecipients puts the outcomes for all recipients into targets. SMTP has one reply for all: so the
// message is refused only if nobody wants it. Otherwise it goes into the quarantine of those
// who would refuse it, for nobody may be told later: its sender may be forged.
func (t *transaction) routeRecipients(outcomes []policy.Outcome) (routedMessage, error) {
	if len(outcomes) == 0 && len(t.forwards) == 0 {
		return routedMessage{targets: t.targets()}, nil
	}
	if len(outcomes) != len(t.to) {
		return routedMessage{}, fmt.Errorf("the filter returned %d outcomes for %d recipients", len(outcomes), len(t.to))
	}
	rejected := 0
	for i := range outcomes {
		switch o := &outcomes[i]; o.Verdict {
		case policy.Defer:
			return routedMessage{}, &policy.Rejection{Reply: o.Reply, Reason: reasonFilter, Detail: o.Reason}
		case policy.Reject:
			rejected++
		}
	}
	if rejected == len(outcomes) {
		o := &outcomes[0]
		return routedMessage{}, &policy.Rejection{Reply: o.Reply, Reason: reasonFilter, Detail: o.Reason}
	}
	var routed routedMessage
	for i, o := range outcomes {
		localCopy, decision := copyFor(o)
		queue, fwd := t.queues[i], t.forwards[t.to[i].Address]
		switch {
		case fwd == nil:
		case fwd.expansion == nil:
			to := t.to[i]
			to.Address = fwd.bounceTo
			if fwd.copy.From != "" {
				localCopy, to.Notify = fwd.copy, mail.NotifyNever
			}
			routed.add(queue, to, localCopy, decision)
			continue
		case fwd.approved:
			routed.addForward(fwd, t.to[i], decision, localCopy)
			continue
		case o.Verdict == policy.Tag && !fwd.keepsCopy():
			o.Verdict = policy.Quarantine // he does not look into his queue
		}
		if o.Verdict >= policy.Quarantine {
			queue = spool.QuarantineQueue(queue.Login())
		}
		routed.add(queue, t.to[i], localCopy, decision)
	}
	return routed, nil
}

// copyFor returns the copy and the history record that result from an outcome.
func copyFor(o policy.Outcome) (spool.Copy, history.Decision) {
	return spool.Copy{PrependHeaders: o.PrependHeaders, SkipBytes: o.SkipBytes, Expires: o.QuarantineUntil, QuarantineLimit: o.QuarantineLimit},
		history.Decision{Verdict: history.Verdict(o.Verdict), Score: int64(math.Round(o.Score * 100)), Reason: o.Reason}
}

// add names a recipient in a queue. A customer gets one copy: what one of his domains wants marked is
// marked in it.
func (m *routedMessage) add(queue spool.QueueName, to mail.Recipient, c spool.Copy, decision history.Decision) {
	verdict := decision.Verdict
	decision.Verdict = min(verdict, history.Quarantine)
	idx := slices.IndexFunc(m.targets, func(t spool.Target) bool { return t.Queue == queue })
	if idx < 0 {
		m.targets = append(m.targets, spool.Target{Queue: queue, To: []mail.Recipient{to}})
		m.copies = append(m.copies, c)
		m.arrival.Decisions = append(m.arrival.Decisions, decision)
		return
	}
	t := &m.targets[idx]
	if i := slices.IndexFunc(t.To, func(r mail.Recipient) bool { return r.Address == to.Address }); i >= 0 { // two forwards lead there
		t.To[i].Notify = unionNotify(t.To[i].Notify, to.Notify)
	} else {
		t.To = append(t.To, to)
	}
	capacity := max(m.copies[idx].QuarantineLimit, c.QuarantineLimit)
	if verdict > m.arrival.Decisions[idx].Verdict {
		m.copies[idx], m.arrival.Decisions[idx] = c, decision
	}
	m.copies[idx].QuarantineLimit = capacity
}

// limitHeaders leaves fields out where there is no room for those of all copies, or where they are shorter
// than what they stand for, which the spool refuses; and says how many octets there are. A message
// for hundreds of customers is better unmarked for some of them than refused.
func (m *routedMessage) limitHeaders() (total int64) {
	for i := range m.copies {
		c := &m.copies[i]
		if n := int64(len(c.PrependHeaders)); total+n > maxTotalPrependBytes || c.SkipBytes > n {
			c.PrependHeaders, c.SkipBytes = "", 0
		}
		total += int64(len(c.PrependHeaders))
	}
	return total
}

// checkHeaders says that a copy's fields are whole header fields, so that the header goes on behind
// them.
func (m *routedMessage) checkHeaders() error {
	for _, c := range m.copies {
		if len(c.PrependHeaders) > maxPrependBytes || !isHeaderBlock(c.PrependHeaders) {
			return fmt.Errorf("headers added by the filter are malformed or exceed %d octets", maxPrependBytes)
		}
	}
	return nil
}
