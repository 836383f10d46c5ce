package spool

import (
	"slices"

	"bsmtpd/mail"
)

// omitKeptCopies changes the refusal of a full mailbox to NotKept if its own forward has accepted the message. It
// returns the number of such targets.
func (c *Enqueue) omitKeptCopies(results []TargetResult) (omitted int) {
	byRcpt := map[mail.Address]int{}
	for i, t := range c.Targets {
		if results[i].Refusal != OverQuota {
			continue
		}
		if slices.ContainsFunc(t.To, func(r mail.Recipient) bool { return !c.isForwardedOn(r, results) }) {
			continue
		}
		results[i].Refusal = NotKept
		omitted++
		for _, r := range t.To {
			for _, rcpt := range r.Forwarding.Rcpts {
				byRcpt[rcpt.Address]++
			}
		}
	}
	if omitted > 0 {
		c.subtractCopies(byRcpt)
	}
	return omitted
}

// isForwardedOn reports whether r is a kept copy, and an accepted target has another copy from the same forward.
func (c *Enqueue) isForwardedOn(r mail.Recipient, results []TargetResult) bool {
	if r.Forwarding == nil || !r.Forwarding.IsKeptCopy {
		return false
	}
	isOwnAddress := func(rcpt mail.ForwardedRcpt) bool { return rcpt.Address == r.Address }
	isSameForward := func(other mail.Recipient) bool {
		f := other.Forwarding
		if f == nil {
			return false
		}
		return f.ForwardSource == r.Forwarding.ForwardSource || slices.ContainsFunc(f.Rcpts, isOwnAddress)
	}
	for i, t := range c.Targets {
		if results[i].Refusal == Accepted && !t.Queue.IsQuarantine() && slices.ContainsFunc(t.To, isSameForward) {
			return true
		}
	}
	return false
}

// subtractCopies lowers the number of final recipients of some RCPT addresses, so that a DSN does not suggest that an
// omitted copy has arrived.
func (c *Enqueue) subtractCopies(byRcpt map[mail.Address]int) {
	c.Targets = slices.Clone(c.Targets)
	for i := range c.Targets {
		to := slices.Clone(c.Targets[i].To)
		for j, r := range to {
			if r.Forwarding == nil {
				continue
			}
			f := *r.Forwarding
			f.Rcpts = slices.Clone(f.Rcpts)
			for k := range f.Rcpts {
				f.Rcpts[k].Copies -= byRcpt[f.Rcpts[k].Address]
			}
			to[j].Forwarding = &f
		}
		c.Targets[i].To = to
	}
}
