package smtpd

import (
	"context"

	"github.com/emersion/go-smtp"

	"bsmtpd/mail"
)

// RelayTester receives the messages of open relay tests. Package account/port25/enforcer implements it.
type RelayTester interface {
	// MatchTestAddress reports whether to is the recipient address of a test, or the sender address that tests use.
	MatchTestAddress(to mail.Address) (recipient, sender bool)
	// HandleTestMessage is called when a complete message for a test address has arrived. An error causes a 4xx
	// reply.
	HandleTestMessage(ctx context.Context, to mail.Address) error
}

// matchRelayTest accepts the recipient of an open relay test from any client. It bypasses the filter, which might
// reject an open relay. A test message is discarded, so it cannot share a transaction with other recipients.
// Bounces to the tests' sender address are discarded too. For other mail to that address, *to is changed to the
// postmaster.
func (s *session) matchRelayTest(to *mail.Address) (accepted bool, r *rejection) {
	if s.srv.deps.RelayTester == nil {
		return false, nil
	}
	isTest, sender := s.srv.deps.RelayTester.MatchTestAddress(*to)
	if sender {
		if isTest = s.tx.env.From.IsNull(); !isTest {
			postmaster, err := s.parseRecipient("postmaster")
			if err != nil {
				return false, toRejection(err)
			}
			*to = postmaster
		}
	}
	switch {
	case s.tx.relayTestRcpt != "" && s.tx.relayTestRcpt != *to, isTest && len(s.tx.to) > 0, isTest && s.tx.rcptCount >= s.cfg.MaxRecipients:
		return false, needsSeparateTransaction()
	case isTest:
		s.tx.relayTestRcpt = *to
	}
	return isTest, nil
}

// recordRelayTest reports a completely received test message to the RelayTester. RCPT alone does not prove an open
// relay, because servers make callouts to verify addresses.
func (s *session) recordRelayTest() error {
	s.tx.body.close()
	ctx, cancel := context.WithTimeout(context.Background(), s.cfg.EnqueueTimeout)
	defer cancel()
	if err := s.srv.deps.RelayTester.HandleTestMessage(ctx, s.tx.relayTestRcpt); err != nil {
		s.srv.log.Warn("cannot record open relay test message", "client", s.clientName, "error", err)
		return s.failData(reject(reasonUnavailable, 451, mail.Status{4, 3, 0}, "cannot record the test now; try again later"))
	}
	s.messages++
	return &smtp.SMTPError{Code: 250, EnhancedCode: smtp.EnhancedCode{2, 0, 0}, Message: "relay test message recorded"}
}
