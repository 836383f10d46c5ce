package replyclass

import "bsmtpd/mail"

// IsUnknownUser reports whether a reply to RCPT unambiguously means "no such user". It is false if the mailbox is
// full or accepts only certain senders. A server that lacks the domain or its users sends such a reply for everybody,
// so it justifies rejecting or bouncing a customer's mail only if the server accepts another recipient.
func IsUnknownUser(r mail.Reply) bool {
	if !r.Permanent() || IsMailboxError(r) {
		return false
	}
	c := Classify(Rcpt, r)
	return c.Class == Recipient && c.Mentions(noSuchUser)
}

// IsAboutUser reports whether a rejection may mean that the recipient does not exist. A full or disabled mailbox does not
// count, because the server evidently has that user. Nor does a failed verification of the sender.
func IsAboutUser(stage Stage, r mail.Reply) bool {
	if !r.Permanent() || IsMailboxError(r) {
		return false
	}
	if stage >= Data {
		return IsPerRecipient(r)
	}
	c := Classify(stage, r)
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

// IsPerRecipient reports whether an end-of-data rejection concerns one of the recipients, so that the others may
// succeed separately. A rejection of the sender or the content applies to all recipients.
func IsPerRecipient(r mail.Reply) bool {
	if !r.Permanent() || r.Status[1] == 6 || r.Status[1] == 7 {
		return false
	}
	c := Classify(EndOfData, r)
	return c.Class == Recipient && !c.Mentions(wholeMessage) // a failed sender verification also says "no such user"
}

// IsRelayDenied reports whether a reply means that the server does not consider the domain local. It accepts 4xx
// replies, which many servers use for this, including Postfix by default. Retrying does not help until the server's
// configuration or the route is changed.
func IsRelayDenied(r mail.Reply) bool {
	if !r.Temporary() && !r.Permanent() {
		return false
	}
	c := Classify(Rcpt, r)
	return c.Class == RelayDenied && c.Mentions(noRelaying) // the class excludes replies that ask for authentication
}
