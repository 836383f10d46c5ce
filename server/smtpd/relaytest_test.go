package smtpd

import (
	"context"
	"errors"
	"strings"
	"testing"

	"bsmtpd/mail"
)

// fakeRelayTester records test messages for token@test.example, and fails for late@test.example.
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

// A test message is discarded, so it must not share a transaction with real recipients.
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
	c.cmd("RSET", "250") // a callout, which must not count
	c.envelope("token@test.example")
	c.cmd("RCPT TO:<jansen@customer.example>", "452")
	sendData("250", 1, 0)

	c.envelope("jansen@customer.example")
	c.cmd("RCPT TO:<token@test.example>", "452")
	sendData("250", 1, 1)

	c.envelope("late@test.example")
	c.cmd("RCPT TO:<other@test.example>", "452")
	sendData("451", 1, 1)

	c.envelope("relaytest@test.example") // an ordinary inquiry to the tests' sender address
	sendData("250", 1, 2)
	if c.cmd("MAIL FROM:<>", "250"); !strings.HasPrefix(c.cmd("RCPT TO:<other@test.example>", "5"), "554") {
		t.Error("the test domain takes all mail")
	}
}
