package session

import (
	"cmp"
	"slices"
	"sync"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// A server that accepts nothing raises the alert after refusing alertMessages, or after refusing everything before
// RCPT for alertIntervals retry intervals.
const (
	alertMessages  = 10
	alertIntervals = 5
)

// refusalCount continues the spool.RefusalStreak of a customer's route during an attempt.
type refusalCount struct {
	a *attempt

	mu         sync.Mutex // guards what follows
	stored     spool.RefusalStreak
	lastID     mail.ID  // the last message that was counted
	last       *refusal // the attempt's last refusal since a delivery
	disputable int      // the attempt's messages in the count for which isDisputable is true
}

// isDisputable reports whether an accepted probe shows that a refusal was only about its own mail. A probe has the null
// sender and no data, so it passes a broken check of either.
func (r *refusal) isDisputable() bool {
	if !r.result.Reply.Permanent() {
		return r.stage <= replyclass.Rcpt
	}
	cause := replyclass.Classify(r.stage, r.result.Reply)
	return r.stage == replyclass.Rcpt && cause.Class != replyclass.Message && !cause.Mentions(replyclass.Sender)
}

// recordResults counts a transaction. Mail for postmaster and abuse proves nothing, because servers exempt it from
// their checks.
func (rc *refusalCount) recordResults(j *job, results []spool.RecipientResult, c *conn, f failure) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	s := &rc.stored
	isDelivered := slices.ContainsFunc(results, isSent)
	if isDelivered {
		s.Deferrals = 0
	} else if f.isDeferral {
		s.Deferrals++
	}
	if c.isFallback {
		return
	}
	if slices.ContainsFunc(results, func(r spool.RecipientResult) bool { return isSent(r) && !r.Address.IsOffice() }) {
		*s = spool.RefusalStreak{}
		rc.last = nil
		rc.disputable = 0
	}
	if isDelivered {
		return
	}
	latest := 0 // the recipient that got furthest
	for i := range results {
		if results[i].Deferral.History.Stage > results[latest].Deferral.History.Stage {
			latest = i
		}
	}
	rc.countRefusal(&refusal{stage: stageOf(&results[latest].Deferral), result: results[latest], server: c.server()})
	if !wasTried(j.to[latest]) && j.msg.ID != rc.lastID { // junk that a working server has refused before does not count
		rc.lastID = j.msg.ID
		s.Messages++
		if rc.last.isDisputable() {
			rc.disputable++
		}
	}
}

func (rc *refusalCount) countRefusal(r *refusal) {
	s, now := &rc.stored, rc.a.now()
	rc.last = r
	s.Since = cmp.Or(s.Since, now)
	s.BeforeRcptSince = cmp.Or(s.BeforeRcptSince, now)
	if r.stage >= replyclass.Rcpt {
		s.BeforeRcptSince = 0
	}
}

// recordRefusedSession counts a server's deferral of the greeting or EHLO.
func (rc *refusalCount) recordRefusedSession(connErr *smtpclient.ConnectError) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.countRefusal(&refusal{result: spool.RecipientResult{Reply: connErr.Reply}, server: connErr.Remote, connectFault: connErr.Fault()})
}

// recordAcceptedProbe records that the server's refusals before DATA were about those messages only.
func (rc *refusalCount) recordAcceptedProbe() {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	s := &rc.stored
	s.BeforeRcptSince = 0
	s.Messages -= rc.disputable
	rc.disputable = 0
	isFalseAlert := s.Messages >= alertMessages && rc.last != nil && rc.last.isDisputable()
	if isFalseAlert || s.Messages == 0 {
		*s = spool.RefusalStreak{Deferrals: s.Deferrals}
	}
}

// alert returns the last refusal if the server has refused enough to raise the alert, or else nil. Deferrals must have
// lasted for a retry interval, which greylisting and most rate limits do not.
func (rc *refusalCount) alert() *refusal {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if rc.last == nil {
		return nil
	}
	s, now, interval := &rc.stored, rc.a.now(), rc.a.deps.Settings.Retry
	isLasting := rc.last.result.Reply.Permanent() || rc.a.rules.hasPassed(s.Since.Add(interval), now)
	refusesMessages := s.Messages >= alertMessages && isLasting
	refusesSessions := s.BeforeRcptSince != 0 && rc.a.rules.hasPassed(s.BeforeRcptSince.Add(alertIntervals*interval), now)
	if refusesMessages || refusesSessions {
		return rc.last
	}
	return nil
}

// deferrals returns the number of deferrals since the last delivery.
func (rc *refusalCount) deferrals() int {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.stored.Deferrals
}

// refusalsToStore returns the state for the next attempt, or nil if there is nothing to store.
func (a *attempt) refusalsToStore(isEmpty bool) *spool.Refusals {
	s := spool.Refusals{Streak: a.refusals.stored, Addresses: a.addresses.snapshot()}
	leavesDomains := a.plan.isATRN() && a.req.ATRN.Domains != nil
	hasMail := !isEmpty || leavesDomains
	if times := a.rejections.times.snapshot(); hasMail && times.RejectedAt != 0 && a.storesRejections() {
		s.Times = times
	}
	isBlank := s == spool.Refusals{} && s == a.state.Refusals
	if isBlank || !a.queue.IsAccount() {
		return nil
	}
	return new(s)
}
