package replyclass

import "bsmtpd/mail"

// Classified is a reply with its stage and, if it is negative, its Cause.
type Classified struct {
	mail.Reply
	Stage Stage
	Cause
}

// Of classifies a reply.
func Of(stage Stage, r mail.Reply) Classified {
	c := Classified{Reply: r, Stage: stage}
	if r.Temporary() || r.Permanent() {
		c.Cause = Classify(stage, r)
	}
	return c
}

// IsUnknownUser reports whether a reply unambiguously means "no such user". It is false if the mailbox is full or accepts
// only certain senders. A server that lacks the domain or its users sends such a reply for everybody, so it justifies
// rejecting or bouncing a customer's mail only if the server accepts another recipient.
func (c Classified) IsUnknownUser() bool {
	return c.Permanent() && !IsMailboxError(c.Reply) && c.Class == Recipient && c.Mentions(noSuchUser)
}

// IsUnknownUser is Classified.IsUnknownUser for a reply to RCPT.
func IsUnknownUser(r mail.Reply) bool { return Of(Rcpt, r).IsUnknownUser() }

// IsAboutUser reports whether a rejection may mean that the recipient does not exist. A full or disabled mailbox does not
// count, because the server evidently has that user. Nor does a failed verification of the sender.
func (c Classified) IsAboutUser() bool {
	if !c.Permanent() || IsMailboxError(c.Reply) {
		return false
	}
	if c.Stage >= Data {
		return c.IsPerRecipient()
	}
	return c.Class == Recipient && !c.Mentions(Sender)
}

// IsMailboxError reports whether a reply means that an existing mailbox is full or disabled.
func IsMailboxError(r mail.Reply) bool { return r.Code == 552 || r.Status[1] == 2 }

// RefineClass returns the class that best describes what to fix on a server that rejects all mail. A server that
// rejects every recipient as unknown is stored as AllMail, and is reported as Recipient.
func RefineClass(class Class, r mail.Reply) Class {
	if class == AllMail && IsUnknownUser(r) {
		return Recipient
	}
	return class
}

// IsPerRecipient reports whether a rejection concerns one of the recipients, so that the others may succeed separately.
// A rejection of the sender or the content applies to all recipients.
func (c Classified) IsPerRecipient() bool {
	if !c.Permanent() || c.Status[1] == 6 || c.Status[1] == 7 {
		return false
	}
	return c.Class == Recipient && !c.Mentions(wholeMessage) // a failed sender verification also says "no such user"
}

// IsRelayDenied reports whether a reply means that the server does not consider the domain local. It accepts 4xx
// replies, which many servers use for this, including Postfix by default. Retrying does not help until the server's
// configuration or the route is changed.
func (c Classified) IsRelayDenied() bool {
	return c.Class == RelayDenied && c.Mentions(noRelaying) // the class excludes replies that ask for authentication
}

// IsRelayDenied is Classified.IsRelayDenied for a reply to RCPT.
func IsRelayDenied(r mail.Reply) bool { return Of(Rcpt, r).IsRelayDenied() }

// Is8BitRejection reports whether a message was rejected because of its 8-bit data.
func (c Classified) Is8BitRejection() bool { return c.Permanent() && c.Mentions(EightBit) }
