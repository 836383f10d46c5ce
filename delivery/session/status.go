package session

import (
	"cmp"

	"bsmtpd/delivery/plan"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// progress accumulates the data that is reported at the end.
type progress struct {
	sent            int // number of recipients delivered
	answered        int
	failed          bool                     // a route could not be used
	connLost        bool                     // a connection broke
	mainError       *smtpclient.ConnectError // why the main route is unreachable, if the fallback was used
	remote          string
	banner          string
	reason          string
	fault           fault.Info   // describes reason
	isError         bool         // reason describes a failure
	hasBodyError    bool         // this node could not read some bodies
	storeFault      fault.Cause  // why mail in the object store was deferred, if any was
	awaitsStore     bool         // some of that mail can be sent when the store returns
	feedback        DestFeedback // the state of the remote servers, for an outbound queue
	reach           Reachability
	wasFound        bool      // this node or another has found an address of the domain's servers
	wasUnanswered   bool      // this node has denied the domain, and no other has answered
	earliestRetry   mail.Time // see spool.Finish
	firstUnanswered mail.ID   // lowest message ID of an abandoned job; 0 if there is none

	wasConnected bool
	connectError string // why a connection could not be opened
	loops        bool   // the reason is that the server is this one
}

// ignoreDamaged returns nil if err reports a damaged record, so that the other messages are still delivered. It
// returns other errors unchanged. An undecodable record is set aside when the session finishes. A record in a
// damaged file (kv.DamageError) is not, because it may be intact on another node.
func (s *Session) ignoreDamaged(err error) error {
	if mail.KindOf(err) != mail.Broken {
		return err
	}
	if mail.IsUndecodable(err) {
		s.isDamaged.Store(true)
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
func (s *Session) recordFailure(reason string, cause fault.Info) {
	p := &progress{failed: true}
	p.setError(reason, cause)
	s.failure.Store(p)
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
		p.firstUnanswered = plan.Earliest(p.firstUnanswered, o.firstUnanswered)
	}
	p.reach.add(o.reach)
	p.wasFound = p.wasFound || o.wasFound
	p.wasUnanswered = p.wasUnanswered || o.wasUnanswered
	p.sent += o.sent
	p.answered += o.answered
	p.failed = p.failed || o.failed
	p.connLost = p.connLost || o.connLost
	p.awaitsStore = p.awaitsStore || o.awaitsStore
	p.storeFault = cmp.Or(o.storeFault, p.storeFault)
	p.earliestRetry = plan.Earliest(p.earliestRetry, o.earliestRetry)
}
