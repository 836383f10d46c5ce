package smtpd

import (
	"context"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// FeedbackLoop reads the complaints that mailbox providers send about customers' mail. outbound.FeedbackLoop
// implements it.
type FeedbackLoop interface {
	// IsComplaintAddress reports whether to is the address that receives complaints.
	IsComplaintAddress(to mail.Address) bool
	// ReadComplaint records the complaint in a message, if it is one, and reports whether a trusted reporter has sent
	// it. It may be called again for a retransmitted message. An error causes a 4xx reply.
	ReadComplaint(ctx context.Context, msg policy.Message, authenticate func() (policy.AuthResult, error)) (genuine bool, err error)
}

// matchComplaintAddress notes a recipient that is the complaint address, and changes it to the postmaster if no
// account has it. Its mail is queued like any other, because it includes enrollment confirmations. path is the
// address as the client gave it; parseRecipient may have replaced it.
func (s *session) matchComplaintAddress(path string, to *mail.Recipient) *rejection {
	loop := s.srv.deps.FeedbackLoop
	if loop == nil {
		return nil
	}
	given, err := parseAddress(path, s.tx.env.UTF8)
	if err != nil || !loop.IsComplaintAddress(given) {
		return nil
	}
	d, err := s.resolver().Lookup(to.Address)
	if err == nil && d.Account == nil {
		if to.Original == "" { // DSNs must name the address that the sender used (RFC 3461 section 5.2.4)
			to.Original = given.Typed()
		}
		to.Address, err = s.localPostmaster()
	}
	if err != nil {
		return toRejection(asTemporary(err))
	}
	if s.tx.submitter == nil { // a customer is not a reporter
		s.tx.complaintRcpt = to.Address
	}
	return nil
}

// readComplaint passes a message for the complaint address to the FeedbackLoop. It runs before the message is stored,
// so that a 250 reply covers both. A report quotes spam, so the filter may reject it. A genuine one is quarantined
// instead, because reporters stop writing to an address that rejects their mail.
func (s *session) readComplaint(ctx context.Context, msg policy.Message, outcomes []policy.Outcome) error {
	i := s.tx.recipientIndex(s.tx.complaintRcpt)
	if i < 0 {
		return nil
	}
	genuine, err := s.srv.deps.FeedbackLoop.ReadComplaint(ctx, msg, func() (policy.AuthResult, error) { return s.tx.filter.VerifyAndSeal(ctx, msg, nil) })
	if genuine && outcomes[i].Verdict == policy.Reject {
		outcomes[i].Verdict = policy.Quarantine
	}
	return err
}
