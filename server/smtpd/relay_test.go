package smtpd

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// jansens is a relay that knows every client as a server of jansen's, and lets all through.
type jansens struct{}

var _ Relay = jansens{}

func (jansens) LookupClient(a netip.Addr) (relay.Client, bool, error) {
	return relay.Client{Login: "jansen", Server: a.String()}, true, nil
}
func (jansens) CheckSender(context.Context, relay.Envelope, int64) error           { return nil }
func (jansens) CheckRecipient(context.Context, relay.Envelope, mail.Address) error { return nil }
func (jansens) CheckMessage(_ context.Context, l relay.Envelope, _ policy.Message) (relay.OutboundResult, error) {
	return relay.OutboundResult{Submission: relay.Submission{Client: l.Client, Recipients: len(l.To)}}, nil
}

// forger takes every field in this server's name for a forged one.
type forger struct{ Filter }

func (forger) IsForgedHeader([]byte) bool { return true }

// relayed is a world with a listener for customers, and what that answers to a message.
func relayed(t *testing.T) func(to, text string) string {
	w := newWorld(t)
	w.made = func(s *Server) {
		s.deps.Relay, s.deps.Filter = jansens{}, forger{s.deps.Filter}
		check(t, s.OpenRelay(RelayConfig{Listen: []string{"127.0.0.1:0", w.cfg.Listen[0]}, MaxMessage: 1 << 20}))
	}
	w.serve()
	return func(to, text string) string {
		t.Helper()
		before := len(w.stored())
		out := w.dialogueWith(w.dialAt(0), fmt.Sprintf("EHLO office\nMAIL FROM:<a@world.example>\nRCPT TO:<%s>\nDATA\n%q\nQUIT", to, text+"\r\n.\r\n"))
		if all := w.stored(); len(all) > before {
			return all[before].Body
		}
		return out
	}
}

// few lets a message have one recipient.
type few struct{ jansens }

func (few) CheckRecipient(_ context.Context, l relay.Envelope, _ mail.Address) error {
	if len(l.To) == 0 {
		return nil
	}
	return &policy.Rejection{Reply: mail.Reply{Code: 452, Status: mail.Status{4, 5, 3}, Text: "too many recipients"}, Reason: "relay_limit"}
}

// Exchange names all of them, however many are put off, and sends the message to the others first.
func TestAMessageToManyGetsThroughInParts(t *testing.T) {
	w := newWorld(t)
	w.cfg.MaxRefused = 3
	w.made = func(s *Server) {
		s.deps.Relay = few{}
		check(t, s.OpenRelay(RelayConfig{Listen: w.cfg.Listen, MaxMessage: 1 << 20}))
	}
	w.serve()
	said := w.dialogueWith(w.dialAt(0), "EHLO office\nMAIL FROM:<a@customer.example>\n"+strings.Repeat("RCPT TO:<x@else.example>\nRCPT TO:<y@world.example>\n", 10)+"DATA\n\"Subject: x\\r\\n\\r\\nx\\r\\n.\\r\\n\"\nQUIT")
	if all := w.stored(); len(all) != 1 || len(all[0].Targets) != 1 || all[0].Targets[0].To[0].Address != "x@else.example" {
		t.Errorf("stored are %+v:\n%s", all, said)
	}
}

// A customer's server has his domain as an "internal relay" domain: whom it does not know it sends
// to us, and we push it there.
func TestMailThatGoesInACircleIsRefusedAfterARound(t *testing.T) {
	bring := relayed(t)
	text := "Subject: hello\r\n\r\nhello"
	for round := 1; ; round++ {
		got := bring("nobody@customer.example", text)
		if strings.Contains(got, "554 5.4.6") && strings.Contains(got, "internal relay") && round == 3 {
			break
		}
		if !strings.HasPrefix(got, "Received: ") || round == 3 {
			t.Fatalf("in round %d: %s", round, got)
		}
		text = "Received: from relay (mx.example) by office with Microsoft SMTP;\r\n now\r\n" + strings.TrimSuffix(got, "\r\n")
	}
	if got := bring("x@piet.example", text); !strings.HasPrefix(got, "Received: ") {
		t.Errorf("the same for another customer: %s", got)
	}
	if got := bring("jansen@provider.example", text); !strings.HasPrefix(got, "Received: ") {
		t.Errorf("the same for his mailbox, from which nothing is pushed: %s", got)
	}
	if got := bring("x@else.example", text); !strings.HasPrefix(got, "Received: ") {
		t.Errorf("the same for the world: %s", got)
	}
}

func TestWhatACustomerPassesOnToTheWorldStaysAsItIs(t *testing.T) {
	bring := relayed(t)
	field := "Authentication-Results: mx.example; spf=pass\r\n"
	if got := bring("x@else.example", field+"\r\nhello"); !strings.Contains(got, "\r\n"+field) {
		t.Errorf("to the world went\n%s", got)
	}
	if got := bring("x@piet.example", field+"\r\nhello"); strings.Contains(got, "\r\n"+field) {
		t.Errorf("to a customer went\n%s", got)
	}
}

// Scripts and some mail programs leave the names in the header, for many servers take them away.
func TestNobodyIsToldWhoElseGetsABlindCopy(t *testing.T) {
	bring := relayed(t)
	long := "Bcc: " + strings.Repeat("secret@else.example,\r\n ", 300) + "last@else.example\r\n"
	for _, to := range []string{"x@else.example", "x@piet.example"} {
		for _, tt := range []struct{ text, want string }{
			{"Bcc: secret@else.example\r\nSubject: s\r\n\r\nBcc: is text\r\n", "Subject: s\r\n\r\nBcc: is text\r\n"},
			{"Subject: s\r\n" + long + "resent-bcc : secret@else.example\r\nTo: x\r\n\r\nhello\r\n", "Subject: s\r\nTo: x\r\n\r\nhello\r\n"},
			{"Subject: s\r\nBCC: secret@else.example\r\n", "Subject: s\r\n"},
			{"Subject: s\r\nBcc: secret@else.example\r\nhello\r\n", "Subject: s\r\n\r\nhello\r\n"},
			// A field without a value is worth no more than none, and would stand beside the right one.
			{"Date:\r\nfrom : \t\r\n \r\nSubject:\r\nMessage-ID:\r\n <1@x>\r\n\r\nhello\r\n", "Subject:\r\nMessage-ID:\r\n <1@x>\r\n\r\nhello\r\n"},
			{"Subject: s\r\nDate:\r\n\r\nDate:\r\n", "Subject: s\r\n\r\nDate:\r\n"},
			// Signed mail loses Bcc too, but keeps an empty field that the signature may cover.
			{"DKIM-Signature: h=bcc\r\nBcc: x@else.example\r\nResent-Bcc: y@else.example\r\nDate:\r\n\r\nhello\r\n", "DKIM-Signature: h=bcc\r\nDate:\r\n\r\nhello\r\n"},
		} {
			if got := bring(to, tt.text); !strings.HasSuffix(got, "00\r\n"+tt.want+"\r\n") {
				t.Errorf("%.60q for %s arrives as %q, want %q", tt.text, to, got, tt.want)
			}
		}
	}
}

// lost is a relay whose senders nobody can answer, and known forwards in the names of customers.
type (
	lost  struct{ jansens }
	known struct{ stays }
)

func (lost) CheckMessage(context.Context, relay.Envelope, policy.Message) (relay.OutboundResult, error) {
	return relay.OutboundResult{UnroutableSender: true}, nil
}

func (known) SubmissionSender(from mail.Address, login mail.Login, _ bool, _ policy.Message) (relay.ForwardSender, error) {
	if from == "fail@web.internal" {
		return relay.ForwardSender{}, mail.Fail(mail.Unavailable, "key not found yet")
	}
	if from == "quiet@web.internal" {
		return relay.ForwardSender{From: "postmaster@mx.example", SuppressDSN: true}, nil
	}
	return relay.ForwardSender{From: mail.Address(login) + "@provider.example", Original: "behind@world.example"}, nil
}

// Receivers refuse a sender whose domain they do not find, and then nobody would hear of it.
func TestMailOfASenderWhomNobodyCanAnswerLeavesInItsCustomersName(t *testing.T) {
	w := newWorld(t)
	w.made = func(s *Server) {
		s.deps.Relay = lost{}
		e := s.listeners[0].rules.(edge)
		e.forwarding = known{}
		s.listeners[0].rules = e
		check(t, s.OpenRelay(RelayConfig{Listen: w.cfg.Listen, MaxMessage: 1 << 20}))
	}
	w.serve()
	for i, tt := range []struct{ from, want mail.Address }{{"www-data@web.internal", "jansen@provider.example"}, {"fail@web.internal", ""}} {
		said := w.dialogueWith(w.dialAt(0), fmt.Sprintf("EHLO web\nMAIL FROM:<%s>\nRCPT TO:<x@else.example>\nRCPT TO:<a@customer.example>\nDATA\n\"hello\\r\\n.\\r\\n\"\nQUIT", tt.from))
		all := w.stored()
		if len(all) != i+1 {
			t.Fatalf("%s: it was not taken:\n%s", tt.from, said)
		}
		for n, target := range all[i].Targets {
			want := tt.want
			if !target.Queue.IsOutbound() {
				want = "" // here he is known
			}
			if c := all[i].Copies[n]; c.From != want || (c.OriginalFrom != "") != (want != "") {
				t.Errorf("%s: in %s it has %+v", tt.from, target.Queue, c)
			}
		}
	}
}

// Where a customer has neither a contact nor a mailbox, the postmaster's name stands for his machine. What it
// sends into the void is not the postmaster's business: he would get a notification for each.
func TestThePostmasterHearsNothingOfMailThatOnlyLeavesInHisName(t *testing.T) {
	w := newWorld(t)
	w.made = func(s *Server) {
		s.deps.Relay = lost{}
		e := s.listeners[0].rules.(edge)
		e.forwarding = known{}
		s.listeners[0].rules = e
		check(t, s.OpenRelay(RelayConfig{Listen: w.cfg.Listen, MaxMessage: 1 << 20}))
	}
	w.serve()
	for i, from := range []string{"quiet", "www-data"} {
		said := w.dialogueWith(w.dialAt(0), fmt.Sprintf("EHLO web\nMAIL FROM:<%s@web.internal>\nRCPT TO:<x@else.example> NOTIFY=FAILURE\nRCPT TO:<a@customer.example> NOTIFY=FAILURE\nDATA\n\"hello\\r\\n.\\r\\n\"\nQUIT", from))
		all := w.stored()
		if len(all) != i+1 || len(all[i].Targets) != 2 {
			t.Fatalf("%s: it was not taken:\n%s", from, said)
		}
		for _, target := range all[i].Targets {
			want := mail.NotifyFailure
			if from == "quiet" && target.Queue.IsOutbound() {
				want = mail.NotifyNever
			}
			if got := target.To[0].Notify; got != want {
				t.Errorf("%s: in %s notifications are %v, not %v", from, target.Queue, got, want)
			}
		}
	}
}

// The postmaster is here, though this server's name is no customer's domain.
func TestACustomerCanWriteToThePostmaster(t *testing.T) {
	w := newWorld(t)
	w.made = func(s *Server) {
		s.deps.Relay = jansens{}
		check(t, s.OpenRelay(RelayConfig{Listen: w.cfg.Listen, MaxMessage: 1 << 20}))
	}
	w.serve()
	said := w.dialogueWith(w.dialAt(0), "EHLO office\nMAIL FROM:<a@customer.example>\nRCPT TO:<Postmaster>\nDATA\n\"hello\\r\\n.\\r\\n\"\nQUIT")
	if all := w.stored(); len(all) != 1 || all[0].Targets[0].Queue != "mailbox/postmaster" {
		t.Errorf("stored are %+v:\n%s", all, said)
	}
}
