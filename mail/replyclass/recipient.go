package replyclass

import (
	"slices"
	"strings"

	"bsmtpd/mail"
)

// unknownUserPhrases is how servers say that there is nobody of a name, in the form of plain. A word that is
// also said for other reasons, such as "mailbox unavailable" or "access denied", must not stand here.
var unknownUserPhrases = []string{"user unknown", "unknown user", "unknown recipient", "recipient unknown", "unknown mailbox", "unknown address", "address unknown", "unknown local part",
	"no such user", "no such recipient", "no such mailbox", "no such address", "no such person", "no such account", "no mailbox here by that name",
	"user not found", "recipient not found", "recipientnotfound", "mailbox not found", "address not found", "user doesn t exist", "user does not exist",
	"mailbox does not exist", "mailbox doesn t exist", "recipient does not exist", "address does not exist", "account does not exist", "account that you tried to reach does not exist",
	"not listed in domino directory", "not in my validrcptto list", "unrouteable address", "unroutable address", "user unbekannt", "onbekende gebruiker", "gebruiker onbekend"}

// IsUnknownUser reports whether a reply to RCPT says that there is nobody of that name, and nothing
// else: not that his mailbox is full, nor that he takes mail of some people only.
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
	return slices.ContainsFunc(unknownUserPhrases, func(phrase string) bool { return strings.Contains(text, " "+phrase) })
}

// IsMailboxError reports what is said of somebody who is known: his mailbox is full, or closed.
func IsMailboxError(r mail.Reply) bool { return r.Code == 552 || r.Status[1] == 2 }

// RefineClass is what there is to mend at a server that takes nothing. One that does not know anybody says so, though what
// is kept of it has no name for that.
func RefineClass(class Class, r mail.Reply) Class {
	if class == AllMail && IsUnknownUser(r) {
		return Recipient
	}
	return class
}

// IsPerRecipient reports whether a server that has the whole message refuses it for one of its recipients, so that
// the others may get it without him. What it says of the sender or the content is the same for all.
func IsPerRecipient(r mail.Reply) bool {
	if !r.Permanent() || r.Status[1] == 6 || r.Status[1] == 7 || (Rejection{Stage: EndOfData, Reply: r}).class() != Recipient {
		return false
	}
	text := normalize(r)
	return !slices.ContainsFunc(messageWidePhrases, func(phrase string) bool { return strings.Contains(text, " "+phrase) })
}

// messageWidePhrases are words about a sender or a text. A server that has looked for the sender's mailbox says
// that there is no such user, too.
var messageWidePhrases = []string{"sender", "verif", "callout", "callback", "mail from", "from address", "from header", "return path", "reverse path", "envelope from", "reply to",
	"content", "spam", "virus", "header", "message size", "too large", "too big", "5.1.7 ", "5.1.8 ", "5.2.3 ", "5.3.4 "}

// Is8BitRejection reports a server that refuses a message for its 8-bit text alone.
func Is8BitRejection(r mail.Reply) bool {
	text := normalize(r)
	return r.Permanent() && slices.ContainsFunc([]string{"8bit", "8 bit", "eight bit", "7bit", "7 bit", "5.6.1 ", "5.6.3 "}, func(phrase string) bool { return strings.Contains(text, " "+phrase) })
}
