package smtpd

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"testing"

	"bsmtpd/spool/history"
)

func TestTheHistoryIsToldWhoWasRefused(t *testing.T) {
	w := newWorld(t)
	told := make(chan history.Attempt, 9)
	w.made = func(s *Server) { s.deps.Refused = func(a history.Attempt) { told <- a } }
	w.serve()
	c, err := net.Dial("tcp", w.srv.Addrs()[0].String())
	check(t, err)
	defer c.Close()
	in := bufio.NewScanner(c)
	for _, line := range []string{"", "HELO shop.example", "MAIL FROM:<a@shop.example>", "RCPT TO:<x@elsewhere.example>", "NONSENSE"} {
		if line != "" {
			fmt.Fprintf(c, "%s\r\n", line)
		}
		if !in.Scan() {
			t.Fatal(in.Err())
		}
	}
	a := <-told
	if a.Verdict != history.Reject || a.From != "a@shop.example" || len(a.To) != 1 || a.To[0] != "x@elsewhere.example" || a.Helo != "shop.example" ||
		a.Reason != "relay access denied" || !strings.HasPrefix(a.Reply, "554 5.7.1") || !a.Client.IsLoopback() {
		t.Errorf("%+v", a)
	}
	if len(told) > 0 {
		t.Errorf("a wrong command is no attempt: %+v", <-told)
	}
}

// A customer finds what was refused to him, however his domain was written.
func TestARefusedRecipientIsFoundByHisCustomer(t *testing.T) {
	w := newWorld(t)
	told := make(chan history.Attempt, 9)
	w.made = func(s *Server) { s.deps.Refused = func(a history.Attempt) { told <- a } }
	w.serve()
	c := w.dial()
	defer c.Close()
	c.want("220")
	c.say("EHLO shop.example", "250")
	c.say("MAIL FROM:<a@shop.example>", "250")
	c.say("RCPT TO:<Info@FULL.Example>", "552 5.2.2")
	if a := <-told; a.Login != "full" || len(a.To) != 1 || a.To[0] != "Info@full.example" {
		t.Errorf("%+v", a)
	}
}

// "The invoice has not come." Its sender's server tries again and again, and the line breaks each time.
func TestAMessageThatBreaksOffOrIsFaultyIsInTheHistory(t *testing.T) {
	w := newWorld(t)
	w.cfg.with(t, "max_line", "1000")
	told := make(chan history.Attempt, 9)
	w.made = func(s *Server) { s.deps.Refused = func(a history.Attempt) { told <- a } }
	w.serve()
	c := w.dial()
	defer c.Close()
	c.want("220")
	c.say("EHLO shop.example", "250")
	begin := func() {
		c.say("MAIL FROM:<invoice@shop.example>", "250")
		c.say("RCPT TO:<info@customer.example>", "250")
		c.say("DATA", "354")
	}
	begin()
	c.say("Subject: page\r\n\r\n"+strings.Repeat("x", 1100)+"\r\n.", "550 5.6.0")
	if a := <-told; a.Login != "jansen" || a.Verdict != history.Reject || !strings.HasPrefix(a.Reply, "550 5.6.0 ") || a.From != "invoice@shop.example" {
		t.Errorf("a faulty message: %+v", a)
	}
	begin()
	fmt.Fprint(c.Conn, "Subject: invoice\r\n\r\nhalf of")
	c.Close()
	if a := <-told; a.Login != "jansen" || a.Verdict != history.Defer || a.Reply != "" || !strings.Contains(a.Reason, "before the end of the message") || len(a.To) != 1 {
		t.Errorf("one that broke off: %+v", a)
	}
}
