package replyclass

import (
	"strings"

	"bsmtpd/mail"
)

// unknownUserPhrases are the normalized phrases that mean "no such user". Do not add phrases that are also used for
// other causes, such as "mailbox unavailable" or "access denied".
var unknownUserPhrases = []string{"user unknown", "unknown user", "unknown recipient", "recipient unknown", "unknown mailbox", "unknown address", "address unknown", "unknown local part",
	"no such user", "no such recipient", "no such mailbox", "no such address", "no such person", "no such account", "no mailbox here by that name",
	"user not found", "recipient not found", "recipientnotfound", "mailbox not found", "address not found", "user doesn t exist", "user does not exist",
	"mailbox does not exist", "mailbox doesn t exist", "recipient does not exist", "address does not exist", "account does not exist", "account that you tried to reach does not exist",
	"not listed in domino directory", "not in my validrcptto list", "unrouteable address", "unroutable address", "user unbekannt", "onbekende gebruiker", "gebruiker onbekend",
	// Microsoft 365 (directory-based edge blocking). Postfix sends the same words with 5.7.1 for any access rule.
	"5.4.1 recipient address rejected access denied"}

// IsUnknownUser reports whether a reply to RCPT unambiguously means "no such user". It is false if the mailbox is
// full or accepts only certain senders. A server that lacks the domain or its users sends such a reply for everybody,
// so it justifies rejecting or bouncing a customer's mail only if the server accepts another recipient.
func IsUnknownUser(r mail.Reply) bool {
	if !r.Permanent() || IsMailboxError(r) {
		return false
	}
	if class := (Rejection{Stage: Rcpt, Reply: r}).class(); class != Recipient {
		return false
	}
	text := normalize(r)
	for _, code := range []string{" 5.1.1 ", " 5.1.10 ", " 5.1.6 "} {
		if strings.Contains(text, code) {
			return true
		}
	}
	return containsAny(text, unknownUserPhrases)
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
	if !r.Permanent() || r.Status[1] == 6 || r.Status[1] == 7 || (Rejection{Stage: EndOfData, Reply: r}).class() != Recipient {
		return false
	}
	text := normalize(r)
	return !containsAny(text, messageWidePhrases)
}

// messageWidePhrases mark a reply as concerning the sender or the content. They are needed because a failed sender
// verification is also reported as "no such user".
var messageWidePhrases = []string{"sender", "verif", "callout", "callback", "mail from", "from address", "from header", "return path", "reverse path", "envelope from", "reply to",
	"content", "spam", "virus", "header", "message size", "too large", "too big", "5.1.7 ", "5.1.8 ", "5.2.3 ", "5.3.4 "}

// Is8BitRejection reports whether a reply permanently rejects a message for its 8-bit content.
func Is8BitRejection(r mail.Reply) bool {
	text := normalize(r)
	return r.Permanent() && containsAny(text, []string{"8bit", "8 bit", "eight bit", "7bit", "7 bit", "5.6.1 ", "5.6.3 "})
}
