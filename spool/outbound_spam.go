package spool

import "bsmtpd/mail"

// BySpamCheck is the actor that holds outbound mail during a spam run (see relay.SpamRun), releases it once its text is
// wanted, and removes it after the outbound lifetime.
const BySpamCheck = "the spam check"

// SpamHoldReason is the Hold.Reason of BySpamCheck.
const SpamHoldReason = "this message and most of its sender's recent mail to new recipients score as spam"

// IsForSpam reports whether h is a hold of BySpamCheck. h may be nil.
func (h *Hold) IsForSpam() bool { return h != nil && h.By == BySpamCheck }

// isOverruled reports whether c is an action of BySpamCheck, and staff have released or held the message since it was
// selected.
func (c *Act) isOverruled(m *Message) bool {
	switch {
	case c.By != BySpamCheck:
		return false
	case c.Action == ActHold:
		isHeld := m.Hold != nil && m.Hold.Rule != UntilRuleEnds
		return isHeld || len(m.Spam) == 0
	}
	return !m.Hold.IsForSpam()
}

// maxListedSpam limits ExpiredSpam.Listed.
const maxListedSpam = 1000

// ExpiredSpam describes a sender's held spam that has reached the outbound lifetime.
type ExpiredSpam struct {
	Until      mail.Time // the latest Hold.At
	Recipients int
	Listed     []ExpiredRecipient
}

// ExpiredRecipient is a recipient of a message in ExpiredSpam.
type ExpiredRecipient struct {
	ID      mail.ID
	Arrived mail.Time
	To      mail.Address
}

// Add adds a held message.
func (e *ExpiredSpam) Add(m *Message) {
	e.Until = max(e.Until, m.Hold.At)
	e.Recipients += len(m.To)
	for _, r := range m.To[:min(len(m.To), maxListedSpam-len(e.Listed))] {
		e.Listed = append(e.Listed, ExpiredRecipient{ID: m.ID, Arrived: m.Arrived, To: r.Address})
	}
}
