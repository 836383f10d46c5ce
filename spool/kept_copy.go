package spool

import (
	"slices"

	"bsmtpd/mail"
)

// omitKeptCopies changes the refusal of a full mailbox to NotKept if its own forward has accepted the message.
func (c *Enqueue) omitKeptCopies(results []TargetResult) {
	accepted := c.acceptedAddresses(results)
	needsCopy := func(r mail.Recipient) bool {
		return r.Forwarding == nil || !slices.ContainsFunc(r.Forwarding.KeptFor, func(a mail.Address) bool { return accepted[a] })
	}
	byRcpt := map[mail.Address]int{}
	for i, t := range c.Targets {
		if results[i].Refusal != OverQuota || slices.ContainsFunc(t.To, needsCopy) {
			continue
		}
		results[i].Refusal = NotKept
		for _, r := range t.To {
			for _, rcpt := range r.Forwarding.Rcpts {
				byRcpt[rcpt.Address]++
			}
		}
	}
	if len(byRcpt) > 0 {
		c.subtractCopies(byRcpt)
	}
}

// acceptedAddresses returns the recipients of the accepted targets, except for quarantines.
func (c *Enqueue) acceptedAddresses(results []TargetResult) map[mail.Address]bool {
	accepted := map[mail.Address]bool{}
	for i, t := range c.Targets {
		if results[i].Refusal != Accepted || t.Queue.IsQuarantine() {
			continue
		}
		for _, r := range t.To {
			accepted[r.Address] = true
		}
	}
	return accepted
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
