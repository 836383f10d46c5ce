package smtpd

import (
	"context"
	"errors"
	"strings"
	"testing"

	"bsmtpd/mail"
)

// fakeRelayTester waits for mail to token@test.example, and cannot note that to late@.
type fakeRelayTester chan mail.Address

func (fakeRelayTester) MatchTestAddress(to mail.Address) (recipient, sender bool) {
	return to == "token@test.example" || to == "late@test.example", to == "relaytest@test.example"
}

func (t fakeRelayTester) HandleTestMessage(_ context.Context, to mail.Address) error {
	if to.Local() == "late" {
		return errors.New("no leader")
	}
	t <- to
	return nil
}

// The message of a test is kept nowhere, so nobody's mail may go with it.
func TestRelayTestNeedsCompleteMessageInOwnTransaction(t *testing.T) {
	f, arrived := newFixture(t), make(fakeRelayTester, 9)
	f.relayTester = arrived
	c := f.serve().hello("token@test.example")
	defer c.Close()
	sendData := func(reply string, wantTests, wantStored int) {
		t.Helper()
		c.cmd("DATA", "354")
		if c.cmd("Subject: x\r\n\r\n.", reply); len(arrived) != wantTests || len(f.stored()) != wantStored {
			t.Fatalf("%d proofs and %d messages, want %d and %d", len(arrived), len(f.stored()), wantTests, wantStored)
		}
	}
	c.cmd("RSET", "250") // somebody only asks whether the address exists
	c.envelope("token@test.example")
	c.cmd("RCPT TO:<jansen@customer.example>", "452")
	sendData("250", 1, 0)

	c.envelope("jansen@customer.example")
	c.cmd("RCPT TO:<token@test.example>", "452")
	sendData("250", 1, 1)

	c.envelope("late@test.example")
	c.cmd("RCPT TO:<other@test.example>", "452")
	sendData("451", 1, 1)

	c.envelope("relaytest@test.example") // a person asks what this is about
	sendData("250", 1, 2)
	if c.cmd("MAIL FROM:<>", "250"); !strings.HasPrefix(c.cmd("RCPT TO:<other@test.example>", "5"), "554") {
		t.Error("the test domain takes all mail")
	}
}
