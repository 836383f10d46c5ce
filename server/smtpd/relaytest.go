package smtpd

import (
	"context"

	"github.com/emersion/go-smtp"

	"bsmtpd/mail"
)

// RelayTester waits for the messages of relay tests; account/port25/enforcer does.
type RelayTester interface {
	// MatchTestAddress says what an address is to the tests: the recipient of one, or their sender.
	MatchTestAddress(to mail.Address) (recipient, sender bool)
	// HandleTestMessage hears of a whole message for such an address. After an error the client is asked to come again.
	HandleTestMessage(ctx context.Context, to mail.Address) error
}

// matchRelayTest takes a recipient of the provider's own relay tests, from anybody and past the filter, which might well
// refuse an open relay. Such a message is kept nowhere, so it shares its transaction with no other mail. Notifications
// to the tests' sender are dropped likewise; what a person writes to him is for the postmaster, and *to says so then.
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

// recordRelayTest tells of such a message when all of it is there. RCPT alone proves nothing: servers ask whether an address
// exists before they decide.
func (s *session) recordRelayTest() error {
	s.tx.body.close()
	ctx, cancel := context.WithTimeout(context.Background(), s.cfg.EnqueueTimeout)
	defer cancel()
	if err := s.srv.deps.RelayTester.HandleTestMessage(ctx, s.tx.relayTestRcpt); err != nil {
		s.srv.log.Warn("cannot record open relay test message", "client", s.name, "error", err)
		return s.failData(reject(reasonUnavailable, 451, mail.Status{4, 3, 0}, "cannot record the test now; try again later"))
	}
	s.messages++
	return &smtp.SMTPError{Code: 250, EnhancedCode: smtp.EnhancedCode{2, 0, 0}, Message: "relay test message recorded"}
}
