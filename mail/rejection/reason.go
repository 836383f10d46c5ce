package rejection

import (
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
)

// minSizeLimit is the size that every server must accept (RFC 5321 section 4.5.3.1.7). A server that calls a smaller
// message too large may be broken, so the rule for Size, which needs no other mail, does not apply.
const minSizeLimit = 64 << 10

// ReasonFor returns the Reason for a 5xx reply to a message of the given size. wasAccepted means that the server has
// accepted the recipient in the last 90 days.
func ReasonFor(stage replyclass.Stage, reply mail.Reply, size int64, wasAccepted bool) Reason {
	cause := replyclass.Classify(stage, reply)
	switch {
	case cause.IsTooLarge() && size >= minSizeLimit && cause.Class < replyclass.AuthRequired: // a full disk has a size too
		return Size
	case cause.Class >= replyclass.AuthRequired, cause.Topic.IsVolume():
		return Client
	case !replyclass.IsAboutUser(stage, reply):
		return Other
	case wasAccepted:
		return FormerUser
	case replyclass.IsUnknownUser(reply):
		return UnknownUser
	}
	return Other
}
