package machine

import (
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file models how a full mailbox affects its forwards.

// omitKeptCopies changes OverQuota to NotKept for each target that only keeps copies of mail that its own forward has
// passed to an accepted target.
func omitKeptCopies(targets []spool.Target, refusals []spool.Refusal) {
	sources := map[mail.ForwardSource]bool{}
	rcpts := map[mail.Address]bool{}
	for i, t := range targets {
		for _, to := range t.To {
			if refusals[i] != spool.Accepted || t.Queue.IsQuarantine() || to.Forwarding == nil {
				continue
			}
			sources[to.Forwarding.ForwardSource] = true
			for _, rcpt := range to.Forwarding.Rcpts {
				rcpts[rcpt.Address] = true
			}
		}
	}
	needsCopy := func(to mail.Recipient) bool {
		if to.Forwarding == nil || !to.Forwarding.IsKeptCopy {
			return true
		}
		return !sources[to.Forwarding.ForwardSource] && !rcpts[to.Address]
	}
	for i, t := range targets {
		if refusals[i] == spool.OverQuota && !slices.ContainsFunc(t.To, needsCopy) {
			refusals[i] = spool.NotKept
		}
	}
}
