package pop3_test

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
	"bsmtpd/test/mailboxtest"
)

func TestUserGetsOneCopyThatNamesTheRCPTAddress(t *testing.T) {
	withServer(t, mailboxtest.Options{}, func(s *testServer) {
		const anna, group = "anna@school.example", "teachers@school.example"
		domain := directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: "school.example", Login: "jansen"}}}}
		if _, err := command.Propose(s.t.Context(), s.Node, domain); err != nil {
			s.t.Fatal(err)
		}
		s.PutAccount(directory.Account{Login: "anna", Owner: "jansen", MailAddresses: []mail.Address{anna}, Quota: 1 << 20})
		s.SetPassword("anna", mailboxtest.Password)
		data := message("meeting")
		to := []mail.Recipient{{Address: anna, Original: "rfc822;forged@example.com"}, {Address: "anna+news@school.example"}}
		var m intake.Message
		m.Mail.Enqueue = spool.Enqueue{Targets: []spool.Target{{Queue: "mailbox/anna", To: to}}, Size: int64(len(data))}
		m.History.Forwards = []history.Forward{{Login: "jansen", From: group, To: []mail.Address{anna}}}
		if _, err := s.Node.StoreMessage(s.t.Context(), m, strings.NewReader(data), nil); err != nil {
			s.t.Fatal(err)
		}
		c := s.connect()
		c.cmd("USER anna", "+OK")
		c.cmd("PASS "+mailboxtest.Password, "+OK")
		got := c.cmdMultiline("RETR 1")
		if !strings.Contains(got, "Delivered-To: "+anna+"\r\nX-Original-To: "+group+"\r\n") {
			t.Errorf("the message is %q", got)
		}
		c.cmd("STAT", fmt.Sprintf("+OK 1 %d\r", len(got)))
		c.cmd("QUIT", "+OK")
	})
}
