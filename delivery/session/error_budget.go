package session

import (
	"slices"
	"sync"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// ErrorBudget is how many deferrals or lost connections in a row pause an attempt. Each earlier deferral since the
// server last accepted mail allows one more, so that bad mail delays the rest by only a few seconds each.
const ErrorBudget = 3

// maxExcused is after how many failures in a row a deferral counts even if its text blames the message or its sender.
const maxExcused = 15

// skippedText replaces the server's text for mail that was not offered.
const skippedText = "not tried yet, because the server defers earlier mail for this recipient"

// errorBudget decides from an attempt's results whether it sends more mail. The mailOrder has put the most promising
// mail first, so several failures in a row suggest that the server accepts nothing for now.
type errorBudget struct {
	a *attempt

	mu        sync.Mutex // guards what follows
	run       failureRun
	earlier   int // deferrals in a row before the attempt; 0 once it has delivered
	envelopes map[envelope]deferredEnvelope
	cutOffs   outboundCutOffs

	isPaused     bool
	owesMail     bool // the pause has left untried or due mail
	leftUntried  bool
	isRecovering bool // the server has accepted mail that it had refused
	releases     bool // it has accepted mail that it had rejected, and rejected nothing since
}

// failureRun counts an attempt's failed transactions since its last delivery.
type failureRun struct {
	all      int
	deferred int // including lost
	lost     int // connections
	retried  int // deferrals of mail that had failed before
}

// end records a delivery. If that began before the last failure, the server may have stopped accepting mail since.
func (r *failureRun) end(isOlder bool) {
	if isOlder {
		*r = failureRun{all: min(r.all, 1), deferred: min(r.deferred, 1), lost: min(r.lost, 1)}
	} else {
		*r = failureRun{}
	}
}

// envelope is all that a server knows about a message at RCPT, apart from its size.
type envelope struct{ from, to mail.Address }

type deferredEnvelope struct {
	count int
	size  int64
	reply mail.Reply
}

// failure is a transaction that has delivered nothing.
type failure struct {
	isDeferral      bool // it may show that the server accepts no mail for now
	isCutOff        bool
	isDeferredAgain bool // the mail had failed before
}

// earlierDeferrals returns how often a route has deferred mail since its last delivery. Before spool.BoundsVersion, it
// estimates that from the number of attempts.
func earlierDeferrals(r *spool.RouteState) int {
	const maxDoublings = 16
	hasDelivered := r.LastSuccess >= r.LastAttempt
	isCounted := r.Refusals != spool.Refusals{}
	if isCounted || r.Failing || hasDelivered {
		return r.Refusals.Streak.Deferrals
	}
	return ErrorBudget<<min(r.Failures, maxDoublings) - ErrorBudget
}

// recordResults records the results of a transaction for each recipient. isInconclusive means that a deferral says
// nothing about its envelope.
func (b *errorBudget) recordResults(j *job, results []spool.RecipientResult, isInconclusive bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, r := range results {
		key := envelope{j.msg.From, r.Address}
		switch {
		case r.Status == spool.Sent:
			b.run.end(j.overlap > 0)
			b.earlier = 0
			b.isRecovering = b.isRecovering || wasTried(j.to[i])
			b.releases = b.releases || j.to[i].Deferral.History.IsRejected && j.overlap == 0
			b.cutOffs.recordDelivery(&j.msg)
			delete(b.envelopes, key)
		case isInconclusive:
		case r.Deferral.Scope != spool.ScopeNone && j.stage(i) <= replyclass.Rcpt && len(b.envelopes) < maxRemembered:
			if b.envelopes == nil {
				b.envelopes = map[envelope]deferredEnvelope{}
			}
			b.envelopes[key] = deferredEnvelope{b.envelopes[key].count + 1, j.msg.Size, r.Reply}
		}
	}
	if slices.ContainsFunc(results, isRejected) {
		b.releases = false
	}
}

// recordFailure counts a failure of m, and returns how many there were in a row. If the budget is used up and another
// server can be tried, the worker fails over instead of pausing.
func (b *errorBudget) recordFailure(m *spool.Message, f failure, c *conn, canFailOver bool) (inARow int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.run.all++
	if f.isDeferral {
		b.run.deferred++
	}
	if f.isCutOff {
		b.run.lost++
	}
	if f.isDeferredAgain {
		b.run.retried++
	}
	isUsedUp := max(b.run.deferred, b.run.lost) >= ErrorBudget+b.earlier
	switch {
	case b.a.queue.IsOutbound():
		if f.isCutOff && !canFailOver {
			b.cutOffs.record(m, b.a.now(), true)
		}
		b.isPaused = b.isPaused || b.run.lost >= maxDeferredConns
	case canFailOver && b.run.deferred >= ErrorBudget:
		c.mustFailOver.Store(true)
	case isUsedUp && b.a.schedulesRoutes(): // otherwise no fast retry would continue
		b.isPaused = true
	}
	return b.run.all
}

// restart forgets the failures at a server that the attempt has left for another.
func (b *errorBudget) restart() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.a.queue.IsAccount() {
		b.run = failureRun{}
	}
}

// learn takes the stored failure of an outbound message into account.
func (b *errorBudget) learn(m *spool.Message, d *spool.Deferral) {
	if b.a.queue.IsOutbound() && d.Interruptions > 0 {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.cutOffs.learn(b.a, m, d)
	}
}

// isUndecided reports whether a message must wait for the results of the open jobs.
func (b *errorBudget) isUndecided(c *condition) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.a.queue.IsOutbound():
		return b.run.lost > 0
	case c.isRationed, c.readiness > optional, b.run.deferred > 0:
		return true
	}
	return c.readiness == optional && !b.isRecovering
}

// admits reports whether a message whose turn has come is sent. Otherwise it arranges for the attempt that sends it.
func (b *errorBudget) admits(p *postponedMessage) bool {
	b.mu.Lock()
	isAdmitted := b.meetsCondition(p)
	heldUntil := b.cutOffs.heldUntil(b.a, p)
	b.mu.Unlock()
	if heldUntil != 0 {
		b.a.status.recordRetryAt(heldUntil)
		return false
	}
	if !isAdmitted {
		b.leave(p)
	}
	return isAdmitted
}

func (b *errorBudget) meetsCondition(p *postponedMessage) bool {
	a := b.a
	switch p.readiness {
	case untried:
		previous := a.claimResult.PrevAttempt
		if a.routeSet.isSplit { // that attempt may belong to this session
			previous = max(previous, a.state.LastAttempt)
		}
		isCause := a.cause == spool.CauseNew && a.state.Refusals.Streak.Deferrals > 0 && p.arrived > previous
		isNew := isCause || p.arrived > a.began
		return !b.isPaused || isNew
	case due:
		isRequested := a.cause == spool.CauseOperator && a.queue.IsAccount()
		return !b.isPaused || isRequested
	case optional:
		if p.isCostly || p.isRejected || p.isCutOff {
			return !b.isPaused && b.run.all == 0
		}
		return !b.isPaused && b.run.retried < ErrorBudget && b.run.lost == 0
	case ifReleased:
		if p.isRejected {
			return !b.isPaused && b.releases
		}
		return !b.isPaused && b.isRecovering
	}
	return false
}

// leave records that the attempt does not send a message.
func (b *errorBudget) leave(p *postponedMessage) {
	b.mu.Lock()
	b.owesMail = b.owesMail || p.readiness <= due
	b.leftUntried = b.leftUntried || p.readiness == untried
	b.mu.Unlock()
	if p.readiness <= optional && !p.isRejected { // its turn may come at the next fast retry
		b.a.scopes.wantsRetry.Store(true)
	}
	b.a.status.recordRetryAt(0)
}

// skipEnvelopes removes the recipients from p for which the server keeps deferring p's sender before DATA, and returns
// their results. A much smaller message is still tried, because it may fit in a nearly full mailbox.
func (b *errorBudget) skipEnvelopes(p *postponedMessage) (skipped []spool.RecipientResult) {
	b.mu.Lock()
	defer b.mu.Unlock()
	p.to = slices.DeleteFunc(p.to, func(to mail.Address) bool {
		e := b.envelopes[envelope{p.from, to}]
		if e.count < ErrorBudget || p.size < e.size/2 {
			return false
		}
		e.reply.Text = skippedText
		skipped = append(skipped, spool.RecipientResult{Address: to, Status: spool.Deferred, Reply: e.reply, Deferral: spool.Deferral{Skipped: true}})
		b.leftUntried = b.leftUntried || p.readiness == untried
		return true
	})
	return skipped
}

// resumeAt returns when the next attempt must continue after a pause, or 0. deferrals is the number in a row.
func (b *errorBudget) resumeAt(deferrals int) mail.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.owesMail {
		return 0
	}
	return b.a.now().Add(spool.FirstFastRetry * time.Duration(max(deferrals, ErrorBudget)) / ErrorBudget)
}

// expectsRefusal reports whether a customer's server will probably refuse a recipient.
func (b *errorBudget) expectsRefusal(r *spool.Recipient) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	wasRefused := wasTried(*r) && !b.isRecovering
	return b.a.queue.IsAccount() && (wasRefused || b.earlier > 0)
}

// trustsText reports whether a reply's text can keep a deferral from counting.
func (b *errorBudget) trustsText() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.run.all < maxExcused
}

func (b *errorBudget) hasRecovered() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.isRecovering
}

// releasesRejected reports whether rejected mail is sent regardless of its delay.
func (b *errorBudget) releasesRejected() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.releases
}

// hasLeftUntried reports whether the attempt has skipped untried mail.
func (b *errorBudget) hasLeftUntried() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.leftUntried
}

func (b *errorBudget) hasPaused() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.isPaused
}

// hasStopped reports whether further mail needs a new attempt.
func (b *errorBudget) hasStopped() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.isPaused || b.leftUntried
}

// isThrottled reports whether an outbound destination cuts off the mail of every account.
func (b *errorBudget) isThrottled() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.cutOffs.newAccounts) >= ErrorBudget
}
