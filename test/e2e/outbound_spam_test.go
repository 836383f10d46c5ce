package e2e

import (
	"fmt"
	"net"
	"net/smtp"
	"strings"
	"sync/atomic"
	"testing"

	"bsmtpd/test/harness"
)

const lotteryText = "From: win@bonus.example\r\nSubject: VIAGRA CHEAP!!! WIN $$$ NOW\r\n\r\n" +
	"Buy cheap viagra pills online now, click here http://pills.example, lottery winner casino bonus!!!\r\n"

func TestOutboundSpamIsHeldUntilItIsReleased(t *testing.T) {
	smarthost, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer smarthost.Close()
	var notices, left atomic.Int32
	sink := harness.SMTPSink{OnMessage: func(m harness.ReceivedMessage) {
		if strings.Contains(string(m.Body), "Subject: Mail from jansen/127.0.0.1 is on hold") {
			notices.Add(int32(len(m.To)))
		} else {
			left.Add(1)
		}
	}}
	go func() {
		for c, err := smarthost.Accept(); err == nil; c, err = smarthost.Accept() {
			go sink.Serve(c)
		}
	}()
	s := harness.NewServer(t, harness.Isolated().With(harness.Settings{"delivery.smarthost": smarthost.Addr().String(), "smtpd.postmaster": "noc@world.example",
		"relay.listen":            []string{harness.FreeAddr(t, "127.0.0.1")},
		"filter.lookups.resolver": []string{"127.0.0.1:1"}, "delivery.resolver": []string{"127.0.0.1:1"}}))
	s.Start()
	o := office{Server: s, t: t}
	o.run("account add jansen --plan paid --route 127.0.0.1:1 --contact jan@world.example", "relay server add jansen 127.0.0.1")
	sent := 0
	submit := func(n int, text string) {
		for range n {
			sent++
			to := []string{fmt.Sprintf("r%d@world.example", sent)}
			if err := smtp.SendMail(s.Addr("relay.listen"), nil, "win@bonus.example", to, []byte(text)); err != nil {
				t.Fatal(err)
			}
		}
	}
	await := func(what string, counter *atomic.Int32, want int32) {
		t.Helper()
		harness.Until(t, what, func() bool { return counter.Load() == want })
	}
	isReported := func() bool { return strings.Contains(s.Try("status").Stdout, "being held for jansen/127.0.0.1") }

	submit(10, lotteryText)
	await("the first spam leaves", &left, 10)
	submit(5, lotteryText)
	submit(1, "From: jan@bonus.example\r\nSubject: Tuesday\r\n\r\nHello Anna,\r\nhere are the notes of our meeting. Let me know if anything is missing.\r\n")
	await("other mail leaves", &left, 11)
	await("the postmaster and the customer are notified", &notices, 2)
	if !isReported() {
		t.Errorf("the status does not name the sender: %s", s.Try("status").Stdout)
	}

	if out := s.CLI("queue", "release", "--state", "hold", "--sent-by", "jansen/127.0.0.1"); !strings.Contains(out, "5 messages released") {
		t.Fatal(out)
	}
	submit(15, lotteryText)
	await("the released text leaves", &left, 31)
	harness.Until(t, "the warning ends", func() bool { return !isReported() })
	if out := s.CLI("audit", "list"); strings.Count(out, "queue release") != 1 {
		t.Errorf("the released text was held again:\n%s", out)
	}
}
