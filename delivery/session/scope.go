package session

import (
	"math"
	"slices"
	"sync"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/replyclass/providers"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

const (
	// ErrorBudget is how many deferrals stop a recipient or a route for the rest of an attempt. It doubles with the
	// attempts that deliver nothing, so that a wrong guess cannot block the mail behind for long.
	ErrorBudget         = 3
	maxBudgetDoublings  = 20
	lastingRateFailures = 6 // until which an explicit rate limit is trusted to cover the route or recipient

	lastingAttempts      = 2 // after which an unchanged deferral without a reason is blamed on the message
	maxFastInterruptions = 3 // lost connections after which a message no longer causes fast retries

	volumePrefix = "the server limits the amount of mail, so the message is kept: "
)

// scopeJudge decides what a failure applies to, from the reply and from what the server accepts otherwise. See the
// table in doc/design/delivery.md.
type scopeJudge struct {
	a *attempt

	mu           sync.Mutex           // guards what follows
	onNewConn    map[replyKind]bool   // deferrals that a connection without deliveries has had too
	last         replyKind            // the last deferral since a delivery
	run          int                  // unrelated messages in a row that had it
	deferrals    map[mail.Address]int // since the recipient's last delivery
	stopped      map[mail.Address]stop
	routeStopped bool
	isRecovering bool // the server has accepted mail that it had deferred
	wantsRetry   bool // see spool.Progress.Deferred
}

// stop is why an attempt skips a recipient's mail.
type stop struct {
	reply   mail.Reply
	minSize int64 // smaller messages are still tried, because they may fit in a nearly full mailbox
}

// replyKind is a reply without its text, which varies with the message.
type replyKind struct {
	stage  replyclass.Stage
	code   int
	status mail.Status
}

func kindOf(j *job, i int, r mail.Reply) replyKind { return replyKind{j.stage(i), r.Code, r.Status} }

func isSent(r spool.RecipientResult) bool { return r.Status == spool.Sent }

// isConnectionScope reports whether a refused job must be sent again on a new connection instead of being recorded.
// That is never so for the first job of a connection, so each connection makes progress.
func (sj *scopeJudge) isConnectionScope(j *job, results []spool.RecipientResult, c *conn) bool {
	if c.answered.Load() == 0 || slices.ContainsFunc(results, isSent) {
		return false
	}
	sj.mu.Lock()
	defer sj.mu.Unlock()
	for i, r := range results {
		if sj.mayBeConnectionLimit(kindOf(j, i, r.Reply), r.Reply, c) {
			return true
		}
	}
	return false
}

func (sj *scopeJudge) mayBeConnectionLimit(kind replyKind, r mail.Reply, c *conn) bool {
	topic := replyclass.TopicOf(r)
	hasDelivered := c.delivered.Load() > 0
	isOutbound := sj.a.queue.IsOutbound()
	concernsTransaction := kind.stage == replyclass.Mail || kind.stage == replyclass.Data
	switch {
	case isOutbound && sj.a.deps.ReplyRules.Match(c.Host, r) != providers.Action{}:
		return false
	case topic == replyclass.ConnectionLimit:
		return hasDelivered || !sj.onNewConn[kind] // refused mail may count toward the limit
	case sj.a.req.ATRN != nil, topic == replyclass.FullMailbox, sj.onNewConn[kind]:
		return false
	case !hasDelivered: // the data of refused mail may count toward a limit on bytes
		isUnexplained := r.Temporary() && topic == replyclass.Unexplained
		return !isOutbound && c.refusedData.Load() && kind.stage == replyclass.EndOfData && isUnexplained
	case isOutbound:
		return r.Temporary() && concernsTransaction && topic != replyclass.OneMessage
	case kind.stage != replyclass.Rcpt && r.Permanent() && replyclass.MentionsLimit(r): // even a size may be that of all messages
		return true
	case topic == replyclass.Unexplained:
		return r.Temporary() || concernsTransaction
	}
	return topic == replyclass.RateLimit
}

// judge sets the scope of a job's deferrals, and defers the rejections that are about volume. With canFailOver,
// a stop moves the mail to the next server instead.
func (sj *scopeJudge) judge(j *job, results []spool.RecipientResult, c *conn, canFailOver bool) {
	sj.mu.Lock()
	defer sj.mu.Unlock()
	counted := slices.ContainsFunc(results, isSent)
	if counted {
		sj.last = replyKind{}
	}
	for i := range results {
		r := &results[i]
		if r.Status == spool.Sent {
			delete(sj.deferrals, r.Address)
			sj.isRecovering = sj.isRecovering || j.to[i].LastReply.Temporary()
			continue
		}
		kind := kindOf(j, i, r.Reply)
		if kind.stage == replyclass.EndOfData {
			c.refusedData.Store(true)
		}
		topic := replyclass.TopicOf(r.Reply)
		if r.Status == spool.Failed && sj.isAboutVolume(j, topic, r.Reply, c) {
			r.Status, r.Reply = spool.Deferred, temporary(volumePrefix, r.Reply)
		}
		if !r.Reply.Temporary() {
			continue
		}
		if sj.deferrals == nil || len(sj.deferrals)+len(sj.onNewConn) >= maxEvidence {
			sj.deferrals, sj.onNewConn = map[mail.Address]int{}, map[replyKind]bool{}
		}
		if c.answered.Load() == 0 {
			sj.onNewConn[kind] = true
		}
		if !sj.a.claimResult.SchedulesRoutes || !sj.a.queue.IsAccount() || replyclass.IsRelayDenied(r.Reply) {
			continue
		}
		r.Deferral.Scope = sj.scopeOf(j, i, r.Reply, topic, c)
		if r.Deferral.Scope == spool.ScopeMessage {
			continue
		}
		if topic.IsVolume() || r.Deferral.Scope == spool.ScopeRoute {
			sj.wantsRetry = true
		}
		ofRecipient, ofRoute := 0, 0
		if r.Deferral.Scope == spool.ScopeRecipient {
			sj.deferrals[r.Address]++
			ofRecipient = sj.deferrals[r.Address]
		}
		if !counted && topic != replyclass.FullMailbox && topic != replyclass.OneRecipient {
			counted = true
			ofRoute = sj.countRoute(kind, ofRecipient <= 1)
		}
		switch budget := sj.budget(topic, wasTried(j.to[i])); {
		case max(ofRecipient, ofRoute) < budget:
		case canFailOver:
			c.mustFailOver.Store(true)
		case ofRoute >= budget:
			sj.routeStopped = true
		default:
			sj.stopRecipient(r, j.msg.Size, topic)
		}
	}
}

// isAboutVolume reports whether a customer's server has rejected a message only because of the mail before it.
func (sj *scopeJudge) isAboutVolume(j *job, topic replyclass.Topic, r mail.Reply, c *conn) bool {
	if !topic.IsVolume() || !sj.a.queue.IsAccount() || sj.a.policy.isRetryExpired(&j.msg) {
		return false
	}
	isTooLarge := topic == replyclass.ConnectionLimit && c.answered.Load() == 0 && replyclass.IsAboutSize(r)
	return !isTooLarge
}

// scopeOf returns the widest scope that the deferral of recipient i alone suggests.
func (sj *scopeJudge) scopeOf(j *job, i int, r mail.Reply, topic replyclass.Topic, c *conn) spool.FailureScope {
	stage := j.stage(i)
	isShared := stage == replyclass.Mail || stage == replyclass.Data
	if stage == replyclass.EndOfData && !c.LMTP {
		isShared = j.numAccepted() > 1
	}
	isRegular := sj.a.cause.IsUrgent() && !sj.a.cause.Properties().Request
	prev := j.to[i].LastReply
	isLasting := prev.Code == r.Code && prev.Status == r.Status && j.msg.Attempts >= lastingAttempts && !sj.isRecovering
	isExplicit := topic.IsVolume() || topic == replyclass.FullMailbox
	switch {
	case topic == replyclass.OneMessage, topic == replyclass.SenderRateLimit, isRegular && isLasting && !isExplicit:
		return spool.ScopeMessage
	case !isShared:
		return spool.ScopeRecipient
	case topic == replyclass.FullMailbox, topic == replyclass.OneRecipient: // of one of its recipients
		return spool.ScopeMessage
	}
	return spool.ScopeRoute
}

func (sj *scopeJudge) stopRecipient(r *spool.RecipientResult, size int64, topic replyclass.Topic) {
	s := stop{reply: r.Reply}
	if topic == replyclass.FullMailbox {
		s.minSize = size / 2
	} else {
		sj.wantsRetry = true
	}
	if sj.stopped == nil {
		sj.stopped = map[mail.Address]stop{}
	}
	sj.stopped[r.Address] = s
}

// countRoute counts a deferred message against the route. isUnrelated is false if its recipient explains it.
func (sj *scopeJudge) countRoute(kind replyKind, isUnrelated bool) (run int) {
	if kind == sj.last {
		sj.wantsRetry = true
	} else {
		sj.last, sj.run = kind, 0
	}
	if isUnrelated {
		sj.run++
	}
	return sj.run
}

// budget returns the number of deferrals at which a recipient or the route is stopped.
func (sj *scopeJudge) budget(topic replyclass.Topic, wasTried bool) int {
	failures := sj.a.state.Failures
	switch {
	case topic == replyclass.FullMailbox:
		return ErrorBudget
	case sj.a.req.ATRN != nil: // no fast retry would correct a wrong guess
		return math.MaxInt
	case sj.isRecovering, sj.a.state.Failing && sj.a.state.LastOutcome == spool.OutcomeFailed: // its failures were no deferrals
		return ErrorBudget
	case wasTried && sj.a.cause == spool.CauseNew: // new mail must not resend a deferred backlog
		return ErrorBudget
	case topic.IsVolume() && failures < lastingRateFailures:
		return ErrorBudget << (failures / 2)
	}
	return ErrorBudget << min(failures, maxBudgetDoublings)
}

// isRateLimited reports whether a 421 reply to the first MAIL command of a connection ends the attempt, without
// deferring that message.
func (sj *scopeJudge) isRateLimited(r mail.Reply) bool {
	return sj.a.schedulesRoutes() && sj.a.state.Failures < lastingRateFailures && replyclass.TopicOf(r) == replyclass.RateLimit
}

// interrupted returns the results for a job during which the connection was lost. A message that the server may have
// received gets no scope, and so waits for the regular retry.
func (sj *scopeJudge) interrupted(j *job, reason string, mayHaveArrived bool) []spool.RecipientResult {
	scope := spool.ScopeConnection
	if mayHaveArrived {
		scope = spool.ScopeNone
		reason = smtpclient.Printable(reason, spool.MaxReplyTextBytes-len(possibleDuplicate)) + possibleDuplicate
	}
	results := j.uniformResults(spool.Deferred, mail.Reply{Status: mail.Status{4, 4, 2}, Text: reason})
	sj.mu.Lock()
	defer sj.mu.Unlock()
	for i := range results {
		n := j.to[i].Deferral.Interruptions + 1
		results[i].Deferral = spool.Deferral{Scope: scope, Interruptions: n}
		if !mayHaveArrived && n <= maxFastInterruptions {
			sj.wantsRetry = true
		}
	}
	return results
}

// skips reports whether the attempt leaves a recipient's message to the next one. The reply is zero if the whole route
// is stopped. A stop lasts for the attempt, which keeps that mail in order.
func (sj *scopeJudge) skips(to mail.Address, size int64) (mail.Reply, bool) {
	sj.mu.Lock()
	defer sj.mu.Unlock()
	if s, ok := sj.stopped[to]; ok && size >= s.minSize {
		return s.reply, true
	}
	return mail.Reply{}, sj.routeStopped
}

// expectsDeferral reports whether a customer's server will probably defer a recipient again.
func (sj *scopeJudge) expectsDeferral(r *spool.Recipient) bool {
	sj.mu.Lock()
	defer sj.mu.Unlock()
	return r.LastReply.Temporary() && sj.a.queue.IsAccount() && !sj.isRecovering
}

// hasStopped reports whether the attempt skips any mail.
func (sj *scopeJudge) hasStopped() bool {
	sj.mu.Lock()
	defer sj.mu.Unlock()
	return sj.routeStopped || len(sj.stopped) > 0
}
