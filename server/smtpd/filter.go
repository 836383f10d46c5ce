package smtpd

import (
	"context"
	"crypto/tls"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Filter decides which inbound mail is accepted.
type Filter interface {
	// CheckConnection may reject a client before the greeting.
	CheckConnection(client netip.Addr) error
	// IsUpstreamMX reports whether a client is an MX host that passes on mail that it has already accepted.
	IsUpstreamMX(client netip.Addr) bool
	// Begin starts filtering a transaction at the MAIL command.
	Begin(v policy.Client) FilterTransaction
	// IsForgedHeader reports whether an incoming Authentication-Results or filter summary header could be mistaken
	// for a header added by this server.
	IsForgedHeader(field []byte) bool
}

// FilterTransaction filters one SMTP transaction. A refusal is a *policy.Rejection; any other error is an internal
// failure and causes a 4xx reply. Implementations enforce their own timeouts. ctx is canceled when the server
// stops.
type FilterTransaction interface {
	// CheckSender may reject the envelope sender.
	CheckSender(ctx context.Context) error
	// CheckRecipient may reject a recipient. d is a customer's destination.
	CheckRecipient(ctx context.Context, to mail.Address, d directory.Destination) error
	// VerifyAndSeal authenticates the message for forwarding, and creates an ARC seal unless sealer is nil.
	VerifyAndSeal(ctx context.Context, msg policy.Message, sealer *policy.Sealer) (policy.AuthResult, error)
	// CheckForward applies the spoofing check of a customer who receives the message through another customer's
	// forward. VerifyAndSeal must have been called.
	CheckForward(ctx context.Context, msg policy.Message, to mail.Address, d directory.Destination) (policy.Outcome, error)
	// NeedsScan reports whether any recipient's settings require CheckMessage, which is expensive.
	NeedsScan() bool
	// CheckMessage returns one outcome for each recipient, in order. to may be a subset of the recipients that
	// CheckRecipient accepted.
	CheckMessage(ctx context.Context, to []mail.Address, msg policy.Message) ([]policy.Outcome, error)
	// Finish is called when the message has been queued or permanently rejected, but not when it is deferred.
	Finish(queued bool)
}

// finishFilter passes the final result of a message to the filter, if the transaction has one.
func (t *transaction) finishFilter(queued bool) {
	if t.filter != nil {
		t.filter.Finish(queued)
	}
}

// noopFilter is a Filter and FilterTransaction that accepts everything.
type noopFilter struct{}

func (noopFilter) CheckConnection(netip.Addr) error      { return nil }
func (noopFilter) IsUpstreamMX(netip.Addr) bool          { return false }
func (noopFilter) Begin(policy.Client) FilterTransaction { return noopFilter{} }
func (noopFilter) IsForgedHeader([]byte) bool            { return false }
func (noopFilter) CheckSender(context.Context) error     { return nil }
func (noopFilter) CheckRecipient(context.Context, mail.Address, directory.Destination) error {
	return nil
}
func (noopFilter) Finish(bool)     {}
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

// routedMessage holds a message's target queues, the headers added to each copy, and its history record.
type routedMessage struct {
	targets    []spool.Target
	copies     []spool.Copy // parallel to targets; empty if all copies are identical
	arrival    history.Arrival
	submission *relay.Submission // charge against the customer's sending limits; nil if there is no outbound mail
}

// clientInfo describes the client and the envelope sender for the filter.
func (s *session) clientInfo(from mail.Address) policy.Client {
	v := policy.Client{Addr: netip.AddrPortFrom(s.client, 0), Helo: s.helo, From: from, Upstream: s.isUpstream()}
	if state, ok := s.conn.TLS(); ok {
		v.TLS, v.Cipher = tls.VersionName(state.Version), tls.CipherSuiteName(state.CipherSuite)
	}
	return v
}

// routeRecipients converts the filter's per-recipient outcomes to target queues. SMTP has one reply for all
// recipients, so the message is deferred if any outcome defers it, and rejected only if all reject it. Otherwise it
// is quarantined for the rejecting recipients, because a bounce might go to a forged sender.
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
			return routedMessage{}, t.refuse(outcomes, o)
		case policy.Reject:
			rejected++
		}
	}
	if rejected == len(outcomes) {
		return routedMessage{}, t.refuse(outcomes, &outcomes[0])
	}
	var routed routedMessage
	t.addSubmitted(&routed)
	for i, o := range outcomes {
		if routed.arrival.Fingerprint == nil && o.IsReportable() {
			routed.arrival.Fingerprint = []byte(o.Fingerprint)
		}
		if fwd := t.forwards[t.to[i].Address]; fwd != nil {
			routed.addForward(fwd, t.to[i], o)
			continue
		}
		if t.submitted != nil && t.queues[i].IsOutbound() {
			continue
		}
		localCopy, decision := copyFor(o)
		queue := t.queues[i]
		if o.Verdict >= policy.Quarantine {
			queue = spool.QuarantineQueue(queue.Login())
		}
		routed.add(queue, t.to[i], localCopy, decision)
	}
	if len(t.forwards) > 1 {
		routed.limitRecipients()
	}
	return routed, nil
}

// refuse returns the rejection or deferral of the whole message that the outcome deciding calls for. It keeps each
// account's own reason for the history, because a reason can name the account's domains, addresses and correspondents.
func (t *transaction) refuse(outcomes []policy.Outcome, deciding *policy.Outcome) error {
	t.filterDecisions = map[mail.Login]policy.Decision{}
	for i := range outcomes {
		login := t.queues[i].Login()
		if _, found := t.filterDecisions[login]; !found && outcomes[i].Verdict == deciding.Verdict {
			t.filterDecisions[login] = outcomes[i].Decision
		}
	}
	return &policy.Rejection{Reply: deciding.Reply, Reason: reasonFilter, Detail: deciding.Reason, Cause: deciding.Cause}
}

// copyFor returns the copy and the history record that result from an outcome.
func copyFor(o policy.Outcome) (spool.Copy, history.Decision) {
	c := spool.Copy{PrependHeaders: o.PrependHeaders, SkipBytes: o.SkipBytes, Expires: o.QuarantineUntil, QuarantineLimit: o.QuarantineLimit}
	return c, history.Decision{Verdict: history.Verdict(o.Verdict), Score: int64(math.Round(o.Score * 100)), Reason: o.Reason,
		Cause: o.CauseRecord(), HasFingerprint: o.IsReportable()}
}

// add adds a recipient to a queue's target. Each target gets one copy, which follows the strictest verdict among its
// recipients.
func (m *routedMessage) add(queue spool.QueueName, to mail.Recipient, c spool.Copy, decision history.Decision) {
	verdict := decision.Verdict
	decision.Verdict = min(verdict, history.Quarantine)
	idx := recipient.Delivery{Queue: queue, To: to}.FindTarget(m.targets, m.copies, c)
	if idx < 0 {
		m.targets = append(m.targets, spool.Target{Queue: queue, To: []mail.Recipient{to}})
		m.copies = append(m.copies, c)
		m.arrival.Decisions = append(m.arrival.Decisions, decision)
		return
	}
	t := &m.targets[idx]
	if i := slices.IndexFunc(t.To, func(r mail.Recipient) bool { return r.Address == to.Address }); i >= 0 { // two forwards lead to the same address
		t.To[i].Notify = unionNotify(t.To[i].Notify, to.Notify)
		t.To[i].MergeForwarding(to)
	} else {
		t.To = append(t.To, to)
	}
	capacity := max(m.copies[idx].QuarantineLimit, c.QuarantineLimit)
	if verdict > m.arrival.Decisions[idx].Verdict {
		m.copies[idx], m.arrival.Decisions[idx] = c, decision
	}
	m.copies[idx].QuarantineLimit = capacity
}

// limitRecipients keeps the message within spool.MaxRecipients. A member of two groups was counted once, but is a
// recipient twice if only one group's mail is quarantined. Such members then get no quarantined copy.
func (m *routedMessage) limitRecipients() {
	count := 0
	delivered := map[mail.Address]bool{}
	for _, t := range m.targets {
		count += len(t.To)
		for _, r := range t.To {
			delivered[r.Address] = delivered[r.Address] || !t.Queue.IsQuarantine()
		}
	}
	if count <= spool.MaxRecipients {
		return
	}
	for i := len(m.targets) - 1; i >= 0; i-- {
		t := &m.targets[i]
		if t.Queue.IsQuarantine() {
			t.To = slices.DeleteFunc(t.To, func(r mail.Recipient) bool { return delivered[r.Address] })
		}
		if len(t.To) == 0 {
			m.targets = slices.Delete(m.targets, i, i+1)
			m.copies = slices.Delete(m.copies, i, i+1)
			m.arrival.Decisions = slices.Delete(m.arrival.Decisions, i, i+1)
		}
	}
}

// limitHeaders drops a copy's added headers if they would exceed maxTotalPrependBytes, or are shorter than the
// bytes they replace, which the spool rejects. It returns the total size that remains. For a message to hundreds of
// customers, leaving some copies untagged is better than rejecting it. A leading Delivered-To header always stays,
// because it ends a loop.
func (m *routedMessage) limitHeaders() (total int64) {
	for i := range m.copies {
		c := &m.copies[i]
		if n := int64(len(c.PrependHeaders)); total+n > maxTotalPrependBytes || c.SkipBytes > n {
			kept := 0
			if strings.HasPrefix(c.PrependHeaders, "Delivered-To:") {
				kept = strings.IndexByte(c.PrependHeaders, '\n') + 1
			}
			c.PrependHeaders = c.PrependHeaders[:kept]
			c.SkipBytes = 0
		}
		total += int64(len(c.PrependHeaders))
	}
	return total
}

// checkHeaders verifies that each copy's added headers are within the size limit and are complete fields, which do
// not end the header section.
func (m *routedMessage) checkHeaders() error {
	for _, c := range m.copies {
		if len(c.PrependHeaders) > maxPrependBytes || !isHeaderBlock(c.PrependHeaders) {
			return fmt.Errorf("headers added by the filter are malformed or exceed %d octets", maxPrependBytes)
		}
	}
	return nil
}
