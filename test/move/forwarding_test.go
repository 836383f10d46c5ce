package move

import (
	"encoding/base64"
	"fmt"
	"net/smtp"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

// dialogue is a connection that speaks a line protocol.
type dialogue struct {
	t *testing.T
	*harness.SMTPClient
}

func dialSMTP(t *testing.T, s *harness.Server) dialogue {
	c, _ := harness.DialSMTP(s.SMTP(), harness.Timeout)
	t.Cleanup(func() { c.Close() })
	return dialogue{t, c}
}

func (d dialogue) expect(command, want string) {
	d.t.Helper()
	d.Send(command + "\r\n")
	if got := d.ReadReply(); !strings.HasPrefix(got, want) {
		d.t.Errorf("%s: got %q, want %q", command, got, want)
	}
}

func expectReply(t *testing.T, err error, code int, text string) {
	t.Helper()
	if replyCode(err) != code || !strings.Contains(fmt.Sprint(err), text) {
		t.Errorf("got %v, want %d and %q", err, code, text)
	}
}

// expectLoginsFail checks that logins fail for a reason other than the password.
func expectLoginsFail(t *testing.T, s *harness.Server, reason string) {
	t.Helper()
	for _, name := range []string{login, queueAddress} {
		pop3 := harness.DialPOP3(s.Addr("mailbox.pop3.listen"), name, password, harness.Timeout)
		expectText(t, fmt.Sprint(pop3.Err), "SYS/TEMP", reason)
		pop3.Close()
		_, err := s.API.LogIn(t.Context(), wire.LogIn{Name: name, Password: password})
		expectText(t, fmt.Sprint(err), reason)
	}
}

func TestClosedAccountDefersMailAndLogins(t *testing.T) {
	fx := newFixture(t)
	fx.source.AddAccount(wire.Account{Login: "other", Route: fx.route})
	early := dialSMTP(t, fx.source)
	for _, command := range []string{"MAIL FROM:<anna@sender.example>", "RCPT TO:<other@provider.example>", "RCPT TO:<" + queueAddress + ">"} {
		early.expect(command, "250")
	}
	resume := fx.moveUntil(point{step: "open"})

	early.expect("DATA", "354")
	early.expect("Subject: late\r\n\r\n.", "451 4.2.1")
	for _, s := range []*harness.Server{fx.source, fx.destination} {
		for _, to := range []string{queueAddress, mailboxAddress} {
			expectReply(t, send(s, to, 0), 451, "is being moved")
		}
		expectLoginsFail(t, s, "is being moved")
		expectFailure(t, s.Try("account", "set", login, "--plan", "paid"), "is being moved")
		expectText(t, s.Try("account", "explain", login).Output(), "its mail and logins are deferred")
	}
	expectFailure(t, fx.source.Try("account", "remove", login), "--cancel")
	if err := send(fx.source, "other@provider.example", 0); err != nil {
		t.Errorf("mail for another account: %v", err)
	}

	resume(false)
	expectOutcome(t, fx.source, wire.MoveForwarding)
	expectLoginsFail(t, fx.source, "has moved")
	expectFailure(t, fx.source.Try("account", "set", login, "--plan", "paid"), "has moved")
	expectText(t, fx.source.CLI("account", "show", login), "its mail is forwarded there")
	expectFailure(t, fx.destination.Try("account", "remove", login), "--end-forwarding")
}

func fetchAll(t *testing.T, s *harness.Server) (messages []string) {
	t.Helper()
	c := harness.DialPOP3(s.Addr("mailbox.pop3.listen"), login, password, harness.Timeout)
	defer c.Close()
	for i := range c.UIDs() {
		messages = append(messages, string(c.Retrieve(i+1)))
	}
	if c.Command("QUIT"); c.Err != nil {
		t.Fatal(c.Err)
	}
	return messages
}

func mustSend(t *testing.T, s *harness.Server, data string) {
	t.Helper()
	if err := smtp.SendMail(s.SMTP(), nil, "anna@sender.example", []string{mailboxAddress}, []byte(data)); err != nil {
		t.Fatal(err)
	}
}

func TestForwardingSurvivesLostRepliesAndAFullAccount(t *testing.T) {
	fx := newFixture(t)
	want := []string{string(message(0)), string(message(1)), "Subject: large\r\n\r\n" + strings.Repeat(base64.StdEncoding.EncodeToString(make([]byte, 57))+"\r\n", 20_000), string(message(2))}
	mustSend(t, fx.source, want[0])
	fx.source.CLI(fx.moveArgs()...)
	expectReply(t, send(fx.source, "nobody@provider.example", 0), 550, "")
	fx.destination.CLI("account", "set", login, "--quota", "1MiB")

	fx.proxy.breakAt(point{"forward", true})
	for _, m := range want[1:] {
		mustSend(t, fx.source, m)
	}
	harness.Until(t, "the source reports the failure", func() bool {
		return strings.Contains(fx.source.Try("account", "explain", login).Output(), "last error")
	})
	fx.proxy.breakAt()
	harness.Until(t, "the mail is forwarded", func() bool {
		return strings.Contains(fx.source.CLI("account", "show", login), "3 forwarded, 0 waiting")
	})
	expectReply(t, send(fx.source, mailboxAddress, 3), 452, "full")
	expectText(t, fx.source.CLI("history", "search", "--account", login), "delivered")

	fx.source.CLI("account", "move", login, "--end-forwarding")
	waitForMove(t, fx.source, "the move has ended", func(m wire.Move) bool { return m.Phase == wire.MoveEnded })
	expectFailure(t, fx.source.Try("account", "show", login), "no account")
	got := fetchAll(t, fx.destination)
	if len(got) != len(want) || len(fx.outbound.received()) > 0 {
		t.Fatalf("the destination has %d messages, want %d; %d have bounced", len(got), len(want), len(fx.outbound.received()))
	}
	for i := range want {
		if !strings.HasSuffix(got[i], want[i]) {
			t.Errorf("message %d has changed: %.500s", i, got[i])
		}
	}
}

func TestAFailedForwardReturnsToTheMovedAccount(t *testing.T) {
	fx := newFixture(t)
	fx.source.CLI("forward", "add", mailboxAddress, "--to", "jan@home.example")
	fx.source.CLI("delivery", "suspend", "out/home.example")
	original := "From: anna@sender.example\r\n\r\nHello.\r\n"
	mustSend(t, fx.source, original)
	fx.source.CLI(fx.moveArgs()...)
	expectFailure(t, fx.source.Try("account", "move", login, "--end-forwarding"), "queue bounce")

	fx.source.CLI("queue", "bounce", "--queue", "out/home.example")
	harness.Until(t, "the message and its report are forwarded", func() bool {
		return strings.Contains(fx.source.CLI("account", "show", login), "2 forwarded, 0 waiting")
	})
	fx.source.CLI("account", "move", login, "--end-forwarding")
	if got := fetchAll(t, fx.destination); len(got) != 2 || !strings.HasSuffix(got[0], original) {
		t.Errorf("the destination has %q", got)
	}
}

func TestRemovalDuringTheEndOfForwardingNamesOnlyTheMove(t *testing.T) {
	fx := newFixture(t)
	fx.source.CLI(fx.moveArgs()...)
	fx.destination.Stop()
	mustSend(t, fx.source, string(message(0)))
	fx.source.CLI("account", "move", login, "--end-forwarding")
	removal, err := fx.source.API.AccountRemoval(t.Context(), login)
	if err != nil || len(removal.Obstacles) != 1 || removal.Obstacles[0].Kind != "move" {
		t.Errorf("obstacles: %+v, %v", removal.Obstacles, err)
	}
}
