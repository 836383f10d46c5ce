package policy

import "bsmtpd/mail"

// Vote is a recipient's report on a message, by its Outcome.Fingerprint.
type Vote struct {
	Login       mail.Login // the account or user mailbox that received the message
	Message     mail.ID    // shown to operators, who cannot read a fingerprint
	Fingerprint string
	Spam        bool // false for wanted mail
	Undo        bool // withdraws the earlier report, whatever its label
	By          string
}

// HasSpamVerdict reports whether the message was tagged or quarantined as spam, rather than as unsafe.
func (s *Summary) HasSpamVerdict() bool { return s.Verdict != Accept && s.Category == CategorySpam }
