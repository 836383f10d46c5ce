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

// refusalCount continues the spool.Refusals of a customer's route during an attempt, except for its Addresses.
type refusalCount struct {
	a *attempt

	mu           sync.Mutex // guards what follows
	stored       spool.Refusals
	lastID       mail.ID  // the last message that was counted in the streak
	lastRejected mail.ID  // the last one that was counted as rejected
	last         *refusal // the attempt's last refusal since a delivery
	hasKeptMail  bool     // rejected mail waits
}

// recordResults counts a transaction. Mail for postmaster and abuse proves nothing, because servers exempt it from
// their checks.
func (rc *refusalCount) recordResults(j *job, results []spool.RecipientResult, c *conn, f failure) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	s := &rc.stored
	isDelivered := slices.ContainsFunc(results, isSent)
	if isDelivered {
		s.Streak.Deferrals = 0
	} else if f.isDeferral {
		s.Streak.Deferrals++
	}
	if c.isFallback {
		return
	}
	switch acceptanceIn(j, results) {
	case acceptedMessage:
		s.Streak = spool.RefusalStreak{}
		rc.last = nil
		rc.confirmAllBut(j.overlap)
	case acceptedRecipient:
		if j.overlap == 0 {
			rc.confirmAddresses()
		}
	}
	latest := 0 // the recipient that got furthest
	for i := range results {
		if results[i].Deferral.History.Stage > results[latest].Deferral.History.Stage {
			latest = i
		}
	}
	if slices.ContainsFunc(results, isRejection) {
		rc.countRejection(j, &results[latest])
	}
	if isDelivered {
		return
	}
	rc.countRefusal(&refusal{stage: stageOf(&results[latest].Deferral), result: results[latest], server: c.server()})
	if !wasTried(j.to[latest]) && j.msg.ID != rc.lastID { // junk that a working server has refused before does not count
		rc.lastID = j.msg.ID
		s.Streak.Messages++
	}
}

// recordHeldRefusal counts the heldRefusal of j if it is a rejection.
func (rc *refusalCount) recordHeldRefusal(j *job) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if i := slices.IndexFunc(j.refusal.results, isRejection); i >= 0 {
		rc.countRejection(j, &j.refusal.results[i])
	}
}

// confirmAllBut ends the count of rejections, except for the last n. The caller must hold rc.mu.
func (rc *refusalCount) confirmAllBut(n int) {
	s := &rc.stored
	confirmed := max(s.Rejected-n, 0)
	s.Rejected -= confirmed
	s.RejectedAtRcpt = max(s.RejectedAtRcpt-confirmed, 0)
	if s.Rejected == 0 {
		s.RejectedSince = 0
		rc.lastRejected = 0
	}
}

// confirmAddresses ends the count of rejections at RCPT. The caller must hold rc.mu.
func (rc *refusalCount) confirmAddresses() {
	s := &rc.stored
	s.Rejected -= s.RejectedAtRcpt
	s.RejectedAtRcpt = 0
	if s.Rejected == 0 {
		s.RejectedSince = 0
		rc.lastRejected = 0
	}
}

func (rc *refusalCount) countRejection(j *job, r *spool.RecipientResult) {
	s, prev := &rc.stored, storedRecipient(&j.msg, r.Address).Deferral
	isCounted := s.Rejected > 0 && prev.History.IsRejected && prev.At > s.RejectedSince
	if isCounted || j.msg.ID == rc.lastRejected {
		return
	}
	rc.lastRejected = j.msg.ID
	s.RejectedSince = cmp.Or(s.RejectedSince, rc.a.now())
	s.Rejected++
	if neededEvidence(stageOf(&r.Deferral), r.Reply) == acceptedProbe {
		s.RejectedAtRcpt++
	}
}

func (rc *refusalCount) countRefusal(r *refusal) {
	s, now := &rc.stored.Streak, rc.a.now()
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
	rc.confirmAddresses()
	s := &rc.stored
	s.Streak.BeforeRcptSince = 0
	if s.Rejected < faultThreshold {
		s.Streak = spool.RefusalStreak{Deferrals: s.Streak.Deferrals}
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
	s, now, interval := &rc.stored.Streak, rc.a.now(), rc.a.deps.Settings.Retry
	isLasting := rc.last.result.Reply.Permanent() || rc.a.rules.hasPassed(s.Since.Add(interval), now)
	refusesMessages := s.Messages >= alertMessages && isLasting
	refusesSessions := s.BeforeRcptSince != 0 && rc.a.rules.hasPassed(s.BeforeRcptSince.Add(alertIntervals*interval), now)
	if refusesMessages || refusesSessions {
		return rc.last
	}
	return nil
}

// noteKeptMail records that rejected mail waits for the route, and returns the number of the current round.
func (rc *refusalCount) noteKeptMail() int {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if !rc.hasKeptMail && (rc.stored.Rounds == 0 || rc.a.state.RetryAt <= rc.a.began) {
		rc.stored.Rounds++
	}
	rc.hasKeptMail = true
	return rc.stored.Rounds
}

func (rc *refusalCount) snapshot() spool.Refusals {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.stored
}

// report returns the state for the next attempt, or nil if there is nothing to store.
func (rc *refusalCount) report(out *spool.Attempt) *spool.Refusals {
	a := rc.a
	s := rc.snapshot()
	s.Addresses = a.addresses.snapshot()
	stillFails := a.state.Failing && out.Outcome.IsInconclusive()
	switch {
	case out.Empty:
		s.Rounds = 0
	case out.Outcome.IsFailure(), stillFails:
		s.Rounds = min(s.Rounds, max(a.state.Refusals.Rounds, 1))
	}
	isBlank := s == spool.Refusals{} && s == a.state.Refusals
	if isBlank || !a.queue.IsAccount() {
		return nil
	}
	return new(s)
}
