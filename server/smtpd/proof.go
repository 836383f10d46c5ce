package smtpd

import (
	"context"

	"github.com/emersion/go-smtp"

	"bsmtpd/mail"
)

// Proofs waits for the messages of relay tests; account/port25/enforcer does.
type Proofs interface {
	// MatchTestAddress says what an address is to the tests: the recipient of one, or their sender.
	MatchTestAddress(to mail.Address) (recipient, sender bool)
	// HandleTestMessage hears of a whole message for such an address. After an error the client is asked to come again.
	HandleTestMessage(ctx context.Context, to mail.Address) error
}

// ofTest takes a recipient of the provider's own relay tests, from anybody and past the filter, which might well
// refuse an open relay. Such a message is kept nowhere, so it shares its transaction with no other mail. Notifications
// to the tests' sender are dropped likewise; what a person writes to him is for the postmaster, and *to says so then.
func (s *session) ofTest(to *mail.Address) (taken bool, r *refusal) {
	if s.srv.deps.Proofs == nil {
		return false, nil
	}
	ours, sender := s.srv.deps.Proofs.MatchTestAddress(*to)
	if sender {
		if ours = s.tx.env.From.IsNull(); !ours {
			postmaster, err := s.recipient("postmaster")
			if err != nil {
				return false, refusalOf(err)
			}
			*to = postmaster
		}
	}
	switch {
	case s.tx.proof != "" && s.tx.proof != *to, ours && len(s.tx.to) > 0, ours && s.tx.named >= s.set.MaxRecipients:
		return false, oneByOne()
	case ours:
		s.tx.proof = *to
	}
	return ours, nil
}

// prove tells of such a message when all of it is there. RCPT alone proves nothing: servers ask whether an address
// exists before they decide.
func (s *session) prove() error {
	s.tx.body.close()
	ctx, cancel := context.WithTimeout(context.Background(), s.set.EnqueueTimeout)
	defer cancel()
	if err := s.srv.deps.Proofs.HandleTestMessage(ctx, s.tx.proof); err != nil {
		s.srv.log.Warn("cannot record open relay test message", "client", s.name, "error", err)
		return s.broken(refuse(reasonUnavailable, 451, mail.Status{4, 3, 0}, "cannot record the test now; try again later"))
	}
	s.messages++
	return &smtp.SMTPError{Code: 250, EnhancedCode: smtp.EnhancedCode{2, 0, 0}, Message: "relay test message recorded"}
}
