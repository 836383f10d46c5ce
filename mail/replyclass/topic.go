package replyclass

import "bsmtpd/mail"

// Rejection is a permanent reply with the context needed to classify it.
type Rejection struct {
	Stage          Stage
	Reply          mail.Reply
	AcceptedOthers bool
}

// Classify returns the cause of the rejection and the action to take.
func (r Rejection) Classify() (Class, Decision) {
	class := Classify(r.Stage, r.Reply).Class
	return class, class.Decide(r.AcceptedOthers)
}

// TopicOf returns the topic of a negative reply, with Greylisting as OneMessage.
func TopicOf(r mail.Reply) Topic {
	if topic := Classify(Rcpt, r).Topic; topic != Greylisting {
		return topic
	}
	return OneMessage
}

// IsGreylisting reports whether a reply says that the server greylists the mail.
func IsGreylisting(r mail.Reply) bool { return Classify(Rcpt, r).Topic == Greylisting }

// IsAboutSize reports whether a reply mentions an amount of data.
func IsAboutSize(r mail.Reply) bool { return Classify(Rcpt, r).Mentions(Size) }

// MentionsLimit reports whether a reply says that some limit was reached.
func MentionsLimit(r mail.Reply) bool { return Classify(Rcpt, r).Mentions(Limit) }

// Is8BitRejection reports whether a reply permanently rejects a message for its 8-bit content.
func Is8BitRejection(r mail.Reply) bool {
	return r.Permanent() && Classify(EndOfData, r).Mentions(EightBit)
}
