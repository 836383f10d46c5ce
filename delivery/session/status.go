package session

import (
	"cmp"
	"sync"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// status is the progress of an attempt or a session. All of its goroutines update it.
type status struct {
	mu       sync.Mutex // guards what follows
	progress progress
}

// progress accumulates the data that is reported at the end.
type progress struct {
	sent            int // number of recipients delivered
	answered        int
	failed          bool                     // a route could not be used
	connLost        bool                     // a connection broke
	wasCutOff       bool                     // see spool.Progress
	wasReset        bool                     // one ended without a reply, even if only its message was deferred
	mainError       *smtpclient.ConnectError // why the main route is unreachable, if mail waits for it after the fallback
	remote          string
	banner          string
	reason          string
	fault           fault.Info   // describes reason
	isError         bool         // reason describes a failure
	damaged         bool         // some message records could not be decoded
	hasBodyError    bool         // this node could not read some bodies
	storeFault      fault.Cause  // why mail in the object store was deferred, if any was
	awaitsStore     bool         // some of that mail can be sent when the store returns
	feedback        DestFeedback // the state of the remote servers, for an outbound queue
	reach           Reachability
	denial          denialProgress
	earliestRetry   mail.Time // see spool.Finish
	earlyRetry      mail.Time // see spool.Progress
	hasWaiting      bool      // some mail stays queued
	firstUnanswered mail.ID   // lowest message ID of an abandoned job; 0 if there is none

	connectError string // why a connection could not be opened
	loops        bool   // the reason is that the server is this one
}

func (st *status) update(f func(*progress)) {
	st.mu.Lock()
	defer st.mu.Unlock()
	f(&st.progress)
}

// snapshot returns a copy of the progress so far.
func (st *status) snapshot() progress {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.progress
}

// earliest returns the lower of two values, of which 0 means none.
func earliest[T mail.Time | mail.ID](a, b T) T {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// recordRetryAt records that a message stays queued until the given time, or for the route's next retry if that is 0.
func (st *status) recordRetryAt(until mail.Time) {
	st.update(func(p *progress) {
		p.hasWaiting = true
		p.earliestRetry = earliest(p.earliestRetry, until)
	})
}

// recordUnanswered records a message that got no reply and stays queued unchanged.
func (st *status) recordUnanswered(id mail.ID) {
	st.update(func(p *progress) { p.firstUnanswered = earliest(p.firstUnanswered, id) })
}

// ignoreDamaged returns nil if err reports a damaged record, so that the other messages are still delivered. It
// returns other errors unchanged. An undecodable record is set aside when the session finishes. A record in a
// damaged file (kv.DamageError) is not, because it may be intact on another node.
func (st *status) ignoreDamaged(err error) error {
	if mail.KindOf(err) != mail.Broken {
		return err
	}
	if mail.IsUndecodable(err) {
		st.update(func(p *progress) { p.damaged = true })
	}
	return nil
}

// setError records the failure that describes the attempt.
func (p *progress) setError(reason string, info fault.Info) {
	p.reason = smtpclient.Printable(reason, spool.MaxReplyTextBytes)
	p.fault = info
	p.isError = true
}

// recordFailure records a failure that keeps the session from using any route.
func (st *status) recordFailure(reason string, info fault.Info) {
	st.update(func(p *progress) {
		p.failed = true
		p.setError(reason, info)
	})
}

// report returns the reason to store. Mail that waits for the object store takes precedence over the server's replies.
func (p *progress) report() (reason string, info fault.Info) {
	if p.outcome() == spool.OutcomeDone && p.storeFault != fault.None {
		return storeFaultTexts[p.storeFault], fault.Info{Cause: p.storeFault}
	}
	return p.reason, p.fault
}

func (p *progress) outcome() spool.Outcome {
	switch {
	case p.failed:
		return spool.OutcomeFailed
	case p.connLost:
		return spool.OutcomeLost
	case p.answered == 0:
		return spool.OutcomeNothingSent
	}
	return spool.OutcomeDone
}

// add adds the progress of an attempt to that of its session, whose reason is that of the first failure.
func (p *progress) add(o *progress) {
	isWorse := o.outcome().IsFailure() || p.reason == ""
	if o.isError && !p.isError {
		isWorse = true
	}
	if isWorse && !p.outcome().IsFailure() {
		p.reason, p.isError = o.reason, o.isError
		p.fault = o.fault
		p.remote, p.banner = o.remote, o.banner
	}
	isNews := o.feedback.Status != DestUnknown && p.feedback.Status <= DestOK
	if isNews || o.feedback.Status == DestPaused {
		p.feedback = o.feedback
	}
	if !o.outcome().IsFailure() {
		p.firstUnanswered = earliest(p.firstUnanswered, o.firstUnanswered)
	}
	p.reach.add(o.reach)
	p.denial.add(o.denial)
	p.sent += o.sent
	p.answered += o.answered
	p.failed = p.failed || o.failed
	p.connLost = p.connLost || o.connLost
	p.awaitsStore = p.awaitsStore || o.awaitsStore
	p.storeFault = cmp.Or(o.storeFault, p.storeFault)
	p.earliestRetry = earliest(p.earliestRetry, o.earliestRetry)
}
