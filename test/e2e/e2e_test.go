package e2e

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/test/harness"
)

func TestMain(m *testing.M) { harness.Main(m.Run) }

func TestQueuedMailIsDeliveredAfterARADIUSLogin(t *testing.T) {
	const secret = "radius-secret"
	s := harness.NewServer(t, harness.Isolated().With(harness.Settings{
		"login.radius.clients":      []harness.Settings{{"network": "127.0.0.1/32", "secret": secret}},
		"spool.retry_interval":      "1h",                   // only the login can cause the second attempt
		"delivery.public_addresses": []string{"192.0.2.25"}, // cannot be bound
	}))
	s.Start()

	// The customer's server is offline, so the message is queued.
	ledger := harness.NewLedger()
	customer := harness.NewCustomer(ledger, 0, harness.FreeAddr(t, "127.0.0.1"))
	t.Cleanup(customer.Close)
	login := string(customer.Login)
	s.CLI("account", "add", login, "--route", customer.Addr)
	s.CLI("domain", "add", login+".example", "--account", login)
	to := "info@" + login + ".example"
	ledger.RecordReply(1, send(t, s.SMTP(), to, ledger.Compose(harness.Rand(1), 1, 20<<10, []string{to})))
	s.WaitDeferred(login, 1)

	// The customer connects, and the access server reports the login.
	if err := customer.Start(); err != nil {
		t.Fatal(err)
	}
	nas := harness.AccessServer{NAS: "nas1", Secret: secret, RetryInterval: time.Second, MaxAttempts: int(harness.Timeout / time.Second)}
	if err := nas.SendRADIUS(t.Context(), s.RADIUS(), "start", login, "session1"); err != nil {
		t.Fatal(err)
	}
	s.WaitEmpty(login)
	s.Stop()

	// The ledger compares the recipients and the content with what was sent.
	for _, fault := range ledger.Audit(func(_, _ harness.Delivery) string { return "" }).Violations {
		t.Error(fault)
	}
	if acked, arrived := ledger.Acked(), ledger.Delivered(); acked != 1 || arrived != 1 {
		t.Errorf("%d messages were acknowledged and %d delivered, want 1 and 1", acked, arrived)
	}
}

// send sends a message by SMTP and returns the final reply.
func send(t *testing.T, addr, to string, message []byte) string {
	t.Helper()
	c, reply := harness.DialSMTP(addr, harness.Timeout)
	if c == nil {
		t.Fatalf("no SMTP session: %q", reply)
	}
	defer c.Close()
	for _, step := range []struct{ command, want string }{
		{"MAIL FROM:<anna@sender.example>", "250"}, {"RCPT TO:<" + to + ">", "250"}, {"DATA", "354"},
		{string(harness.DotStuff(message)) + ".", "250"},
	} {
		c.Send(step.command + "\r\n")
		if reply = c.ReadReply(); !strings.HasPrefix(reply, step.want) {
			t.Fatalf("%.40q: got %q, want %s", step.command, reply, step.want)
		}
	}
	return reply
}
