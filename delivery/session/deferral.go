package session

import (
	"cmp"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// This file decides when a deferred recipient is tried again.

const (
	// EarlyRetryDelay is the interval of the extra retries between a recipient's first deferral and its first regular
	// retry. It is the usual delay of greylisting.
	EarlyRetryDelay = 5 * time.Minute
	earlyRetrySlack = 10 * time.Second // lets one attempt serve the mail that was deferred together

	// keptPrefix begins the stored reply of a recipient with spool.Deferral.Kept.
	keptPrefix = "refused during a fast retry, and kept for one more attempt: "
	// skippedText replaces the server's text, which may name the sender of another message.
	skippedText = "not tried yet, because the server defers earlier mail for this recipient"
	// possibleDuplicate ends the stored reason if a connection was lost after the whole message had been sent.
	possibleDuplicate = "; the server may have received the message"
)

func wasTried(r spool.Recipient) bool { return r.LastReply != mail.Reply{} && !r.Deferral.Skipped }

// storedRecipient returns a recipient of m as it was stored before this attempt.
func storedRecipient(m *spool.Message, to mail.Address) spool.Recipient {
	for i := range m.To {
		if m.To[i].Address == to {
			return m.To[i]
		}
	}
	return spool.Recipient{}
}

// regularRetry returns when a recipient of m is due in any attempt. The recipients of outbound mail stay together.
func regularRetry(m *spool.Message, d *spool.Deferral) mail.Time {
	if m.RetryAt == 0 || m.Queue.IsOutbound() {
		return min(m.RetryAt, d.RetryAt)
	}
	return d.RetryAt
}

// isDue reports whether the attempt tries a recipient of m, given its previous result.
//
// A rejected message may bounce after MaxTries attempts, and any customer's mail can be a wake-up message, so a
// wake-up does not use up those attempts. It does retry the mail of a server that rejects everything, because the
// customer may have repaired that server.
func (a *attempt) isDue(m *spool.Message, r *spool.Recipient, now mail.Time) bool {
	switch d := &r.Deferral; {
	case regularRetry(m, d) <= now, d.EarlyAt != 0 && d.EarlyAt <= now:
		return true
	case a.cause == spool.CauseWakeup && r.LastReply.Permanent():
		return a.policy.serverState.problem != nil
	case a.cause == spool.CauseFastRetry && d.Scope == spool.ScopeConnection:
		return true
	case d.Scope > spool.ScopeMessage && a.state.Failures > 0 && a.schedulesRoutes(): // it was probably not the message's fault
		return true
	}
	return a.cause.IsUrgent()
}

// isExtra reports whether results come from an attempt between the regular retries; see spool.Result.IsExtra.
func (rec *resultRecorder) isExtra(m *spool.Message, results []spool.RecipientResult, now mail.Time) bool {
	if rec.cause == spool.CauseFastRetry {
		return true
	}
	return !rec.cause.IsUrgent() && m.RetryAt != 0 && slices.ContainsFunc(results, func(r spool.RecipientResult) bool {
		stored := storedRecipient(m, r.Address)
		return regularRetry(m, &stored.Deferral) > now
	})
}

// keepRejected turns a rejection in an extra attempt into a deferral, so that no mail bounces sooner than at the
// regular retry. The stored reply is temporary too, so that it counts toward no limit. A recipient that was kept for
// that retry is not kept again, because a route may have only fast retries for hours.
func keepRejected(m *spool.Message, r *spool.RecipientResult) {
	if r.Status == spool.Sent {
		return
	}
	prev := storedRecipient(m, r.Address).Deferral
	if r.Status == spool.Failed || r.Reply.Permanent() {
		if prev.Kept {
			return
		}
		*r = spool.RecipientResult{Address: r.Address, Status: spool.Deferred, Reply: temporary(keptPrefix, r.Reply)}
		r.Deferral.Kept = true
	}
	r.Deferral.LateRejections = prev.LateRejections
}

// temporary returns a temporary reply that quotes r after a prefix.
func temporary(prefix string, r mail.Reply) mail.Reply {
	return mail.Reply{Code: 451, Status: mail.Status{4, 0, 0}, Text: smtpclient.Printable(prefix+r.String(), spool.MaxReplyTextBytes)}
}

// scheduleRetry sets the times in the Deferral of a deferred recipient of m, and returns that of its next attempt.
func (rec *resultRecorder) scheduleRetry(m *spool.Message, r *spool.RecipientResult, isExtra bool, minDelay time.Duration) mail.Time {
	now := rec.now()
	delay := rec.settings.Retry
	if rec.queue.IsOutbound() {
		delay = spool.OutboundBackoff(*rec.settings, m.Attempts+1)
	}
	prev := storedRecipient(m, r.Address).Deferral
	d := &r.Deferral
	d.At = now
	d.RetryAt = now.Add(max(delay, minDelay))
	if rec.schedulesRoutes && d.Scope != spool.ScopeNone {
		if isExtra && prev.RetryAt > now {
			d.RetryAt = prev.RetryAt
		}
		// The backlog of a full mailbox always has another untried message, which must not prolong the extra retries.
		isBacklog := isExtra && d.Scope == spool.ScopeRecipient && replyclass.TopicOf(r.Reply) == replyclass.FullMailbox
		switch next := now.Add(EarlyRetryDelay); {
		case prev.EarlyAt > now:
			d.EarlyAt = prev.EarlyAt
		case prev.EarlyAt != 0 && next < prev.RetryAt, prev.Scope == spool.ScopeNone && next < d.RetryAt && !isBacklog:
			d.EarlyAt = next
		}
	}
	rec.recordWaiting(d.RetryAt, d.EarlyAt)
	return cmp.Or(d.EarlyAt, d.RetryAt)
}

// recordWaiting records that a deferred recipient stays queued. earlyAt may be 0.
func (rec *resultRecorder) recordWaiting(retryAt, earlyAt mail.Time) {
	if rec.schedulesRoutes {
		retryAt = 0 // see spool.RouteState.RetryAt
	}
	rec.status.recordRetryAt(retryAt)
	if earlyAt != 0 {
		rec.status.update(func(n *progress) { n.earlyRetry = earliest(n.earlyRetry, earlyAt.Add(earlyRetrySlack)) })
	}
}

// withoutSkipped returns the recipients of m that are still tried. Mail that waits behind a recipient's deferral gets
// that reply once, so that queue lists, delay warnings and lifetimes cover it.
func (a *attempt) withoutSkipped(m *spool.Message, to []spool.Recipient) (tried []spool.Recipient) {
	if !a.scopes.hasStopped() {
		return to
	}
	var noted []spool.RecipientResult
	for _, r := range to {
		switch reply, skips := a.scopes.skips(r.Address, m.Size); {
		case !skips:
			tried = append(tried, r)
		case reply.Code == 0 && m.Arrived > a.began: // the stop may be a wrong guess about older mail
			a.status.recordUnanswered(m.ID)
		case reply.Code != 0 && r.LastReply == mail.Reply{}:
			reply.Text = skippedText
			noted = append(noted, spool.RecipientResult{Address: r.Address, Status: spool.Deferred, Reply: reply, Deferral: spool.Deferral{Skipped: true}})
		}
	}
	if len(noted) > 0 {
		a.reporter.report(spool.Result{ID: m.ID, To: noted, IsExtra: true})
	}
	return tried
}
