package probe

import (
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
)

// This file interprets the replies to callouts. It performs no I/O.

// Outcome classifies the result of a callout. Only NoSuchUser justifies rejecting the recipient.
type Outcome uint8

// The outcomes.
const (
	Pending      Outcome = iota // the callout is still running after the wait limit, or was skipped in a suspected harvest
	Exists                      // the server accepts the recipient
	NoSuchUser                  // the server reports an unknown user, and accepts others
	CatchAll                    // the server accepts random addresses too, so acceptance proves nothing
	Blocked                     // the server rejects all callouts, so rejection proves nothing
	Inconclusive                // rejected for another reason, or the server has accepted no other recipient
	Unavailable                 // unreachable, overloaded, or a 4xx reply
)

var outcomeNames = [...]string{"not-yet", "exists", "no-such-user", "takes-all", "refuses", "unclear", "silent"}

// String returns the name used for the outcome in logs and metrics.
func (o Outcome) String() string { return outcomeNames[o] }

// classifyReply interprets a RCPT reply, given the reply for a random address. recentlyAccepted is true if the
// server has recently accepted a recipient in the domain. Otherwise it may be rejecting everyone.
func classifyReply(reply, randomReply mail.Reply, recentlyAccepted bool) Outcome {
	switch {
	case randomReply.Positive():
		return CatchAll
	case !randomReply.Permanent():
		return Unavailable // perhaps greylisting, which makes the other replies meaningless
	case reply.Positive():
		return Exists
	case !reply.Permanent():
		return Unavailable
	case replyclass.IsUnknownUser(reply) && recentlyAccepted:
		return NoSuchUser
	case !replyclass.IsUnknownUser(reply) && !recentlyAccepted && reply.Code == randomReply.Code && reply.Status == randomReply.Status:
		return Blocked
	}
	return Inconclusive
}
