package smtpd

import (
	"errors"
	"fmt"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// An SRS address accepts only delivery notifications, because anyone who knows one could otherwise use it to relay
// ordinary mail. Servers that verify senders, however, probe it with a non-null sender, and refuse the forwarded mail
// if RCPT fails. RCPT therefore succeeds, and the message is rejected. The reply to a message applies to all its
// recipients, so the probed address cannot share a transaction.

// errSRSProbe is a handler's result for a valid SRS address in a transaction with a non-null sender.
var errSRSProbe = errors.New("mail with a non-null sender for an SRS address")

// acceptSRSProbe answers a RCPT command for which the handler returned errSRSProbe.
func (s *session) acceptSRSProbe(to mail.Address) *rejection {
	switch {
	case s.isUpstream():
		// Its message would be deferred instead of rejected, and so would the other recipients at every retry.
		return srsNeedsNullSender(to)
	case s.tx.rcptCount > 0:
		return reject(reasonRecipients, 452, mail.Status{4, 5, 3}, fmt.Sprintf("<%s>: this SRS address accepts only delivery notifications, and needs a separate transaction", to))
	}
	s.tx.srsProbe = to
	return nil
}

// rejectSRSProbeMessage rejects the message of a transaction whose recipient acceptSRSProbe has accepted.
func (s *session) rejectSRSProbeMessage() error {
	r := srsNeedsNullSender(s.tx.srsProbe)
	s.recordRejection(s.tx.env.From, s.tx.srsProbe, r)
	return s.failData(r)
}

func srsNeedsNullSender(to mail.Address) *rejection {
	return reject(reasonRelay, 550, mail.Status{5, 7, 1},
		fmt.Sprintf("<%s>: this SRS address accepts only delivery notifications (sender <>) for forwarded mail", to)).
		withCause(policy.CauseNotAllowed)
}
