package rejection

import "bsmtpd/mail/replyclass"

// minSizeLimit is the size that every server must accept (RFC 5321 section 4.5.3.1.7). A server that calls a smaller
// message too large may be broken, so the rule for Size, which needs no other mail, does not apply.
const minSizeLimit = 64 << 10

// ReasonFor returns the Reason for a 5xx reply to a message of the given size. wasAccepted means that the server has
// accepted the recipient in the last 90 days.
func ReasonFor(reply replyclass.Classified, size int64, wasAccepted bool) Reason {
	switch {
	case reply.IsTooLarge() && size >= minSizeLimit && reply.Class < replyclass.AuthRequired: // a full disk has a size too
		return Size
	case reply.Class >= replyclass.AuthRequired, reply.Topic.IsVolume():
		return Client
	case !reply.IsAboutUser():
		return Other
	case wasAccepted:
		return FormerUser
	case reply.IsUnknownUser():
		return UnknownUser
	}
	return Other
}
