package smtpd

import (
	"context"
	"errors"
	"strings"
	"testing"

	"bsmtpd/mail"
)

// tester waits for mail to token@test.example, and cannot note that to late@.
type tester chan mail.Address

func (tester) MatchTestAddress(to mail.Address) (recipient, sender bool) {
	return to == "token@test.example" || to == "late@test.example", to == "relaytest@test.example"
}

func (t tester) HandleTestMessage(_ context.Context, to mail.Address) error {
	if to.Local() == "late" {
		return errors.New("no leader")
	}
	t <- to
	return nil
}

// The message of a test is kept nowhere, so nobody's mail may go with it.
func TestAProofCountsWhenItIsWholeAndTakesNoMailAlong(t *testing.T) {
	w, arrived := newWorld(t), make(tester, 9)
	w.proofs = arrived
	c := w.serve().hello("token@test.example")
	defer c.Close()
	ends := func(reply string, proofs, mails int) {
		t.Helper()
		c.say("DATA", "354")
		if c.say("Subject: x\r\n\r\n.", reply); len(arrived) != proofs || len(w.stored()) != mails {
			t.Fatalf("%d proofs and %d messages, want %d and %d", len(arrived), len(w.stored()), proofs, mails)
		}
	}
	c.say("RSET", "250") // somebody only asks whether the address exists
	c.envelope("token@test.example")
	c.say("RCPT TO:<jansen@customer.example>", "452")
	ends("250", 1, 0)

	c.envelope("jansen@customer.example")
	c.say("RCPT TO:<token@test.example>", "452")
	ends("250", 1, 1)

	c.envelope("late@test.example")
	c.say("RCPT TO:<other@test.example>", "452")
	ends("451", 1, 1)

	c.envelope("relaytest@test.example") // a person asks what this is about
	ends("250", 1, 2)
	if c.say("MAIL FROM:<>", "250"); !strings.HasPrefix(c.say("RCPT TO:<other@test.example>", "5"), "554") {
		t.Error("the test domain takes all mail")
	}
}
