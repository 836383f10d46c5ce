package smtpd

import (
	"context"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// allowAllChecker is an OutboundChecker that treats every client as jansen's server and accepts all mail.
type allowAllChecker struct{}

var _ OutboundChecker = allowAllChecker{}

func (allowAllChecker) LookupClient(a netip.Addr) (relay.Client, bool, error) {
	return relay.Client{Login: "jansen", Server: a.String()}, true, nil
}
func (c allowAllChecker) LookupExclusiveClient(a netip.Addr) (relay.Client, bool, error) {
	return c.LookupClient(a)
}
func (allowAllChecker) CheckSender(context.Context, relay.Envelope, int64) error { return nil }
func (allowAllChecker) CheckRecipient(context.Context, relay.Envelope, mail.Address) error {
	return nil
}
func (allowAllChecker) FollowsMX(_ context.Context, _ mail.Login, res *recipient.Result) bool {
	return res.Address == "moved@piet.example"
}
func (allowAllChecker) CheckAuthors(relay.Envelope, func() io.Reader) error { return nil }
func (allowAllChecker) CheckMessage(_ context.Context, env relay.Envelope, _ policy.Message) (relay.OutboundResult, error) {
	return relay.OutboundResult{Submission: relay.Submission{Client: env.Client, Recipients: len(env.To)}}, nil
}

// allForgedFilter treats every results header as forged.
type allForgedFilter struct{ Filter }

func (allForgedFilter) IsForgedHeader([]byte) bool { return true }

// newRelaySender starts a server with a submission listener. The returned function submits a message, and returns
// the stored message or, if it was rejected, the transcript.
func newRelaySender(t *testing.T) func(to, msg string) string {
	f := newFixture(t)
	f.beforeListen = func(s *Server) {
		s.deps.Outbound, s.deps.Filter = allowAllChecker{}, allForgedFilter{s.deps.Filter}
		check(t, s.AddRelay(RelayConfig{Listen: []string{"127.0.0.1:0", f.cfg.Listen[0]}, MaxMessage: 1 << 20}))
	}
	f.serve()
	return func(to, msg string) string {
		t.Helper()
		before := len(f.stored())
		out := f.dialogueWith(f.dialAt(0), fmt.Sprintf("EHLO office\nMAIL FROM:<a@world.example>\nRCPT TO:<%s>\nDATA\n%q\nQUIT", to, msg+"\r\n.\r\n"))
		if all := f.stored(); len(all) > before {
			return all[before].Body
		}
		return out
	}
}

// oneRecipientChecker allows one recipient per message.
type oneRecipientChecker struct{ allowAllChecker }

func (oneRecipientChecker) CheckRecipient(_ context.Context, env relay.Envelope, _ mail.Address) error {
	if len(env.To) == 0 {
		return nil
	}
	return &policy.Rejection{Code: 452, Status: mail.Status{4, 5, 3}, Text: "too many recipients", Reason: "relay_limit"}
}

// Exchange sends all RCPT commands however many are deferred, and then sends the message to the accepted
// recipients.
func TestAMessageToManyGetsThroughInParts(t *testing.T) {
	f := newFixture(t)
	f.cfg.MaxRejected = 3
	f.beforeListen = func(s *Server) {
		s.deps.Outbound = oneRecipientChecker{}
		check(t, s.AddRelay(RelayConfig{Listen: f.cfg.Listen, MaxMessage: 1 << 20}))
	}
	f.serve()
	transcript := f.dialogueWith(f.dialAt(0), "EHLO office\nMAIL FROM:<a@customer.example>\n"+strings.Repeat("RCPT TO:<x@else.example>\nRCPT TO:<y@world.example>\n", 10)+"DATA\n\"Subject: x\\r\\n\\r\\nx\\r\\n.\\r\\n\"\nQUIT")
	if all := f.stored(); len(all) != 1 || len(all[0].Targets) != 1 || all[0].Targets[0].To[0].Address != "x@else.example" {
		t.Errorf("stored are %+v:\n%s", all, transcript)
	}
}

// A customer's server treats its domain as an "internal relay" domain. It relays mail for unknown recipients here,
// and the mail is pushed back to it.
func TestRelayLoopIsRejected(t *testing.T) {
	send := newRelaySender(t)
	msg := "Subject: hello\r\n\r\nhello"
	for round := 1; ; round++ {
		got := send("nobody@customer.example", msg)
		if strings.Contains(got, "554 5.4.6") && strings.Contains(got, "internal relay") && round == 3 {
			break
		}
		if !strings.HasPrefix(got, "Received: ") || round == 3 {
			t.Fatalf("in round %d: %s", round, got)
		}
		msg = "Received: from relay (mx.example) by office with Microsoft SMTP;\r\n now\r\n" + strings.TrimSuffix(got, "\r\n")
	}
	if got := send("x@piet.example", msg); !strings.HasPrefix(got, "Received: ") {
		t.Errorf("the same for another customer: %s", got)
	}
	if got := send("jansen@provider.example", msg); !strings.HasPrefix(got, "Received: ") {
		t.Errorf("the same message to the customer's mailbox, which is never pushed: %s", got)
	}
	if got := send("x@else.example", msg); !strings.HasPrefix(got, "Received: ") {
		t.Errorf("the same message to a remote domain: %s", got)
	}
}

func TestMailThatReturnsForOtherRecipientsIsAcceptedUpToALimit(t *testing.T) {
	send := newRelaySender(t)
	msg := "Subject: hello\r\n\r\nhello"
	for round := range maxOwnHops {
		to := fmt.Sprintf("user%d@customer.example", round)
		got := send(to, strings.Repeat("Received: by office with SMTP\r\n for <"+to+">; now\r\n", 2)+msg)
		if !strings.HasPrefix(got, "Received: ") {
			t.Fatalf("in round %d: %s", round, got)
		}
		msg = got[:strings.Index(got, ";")] + "; now\r\n" + msg
	}
	if got := send("last@customer.example", msg); !strings.Contains(got, "hops through this server") {
		t.Errorf("the loop does not end: %s", got)
	}
}

func TestOutboundMailKeepsAuthenticationResults(t *testing.T) {
	send := newRelaySender(t)
	field := "Authentication-Results: mx.example; spf=pass\r\n"
	if got := send("x@else.example", field+"\r\nhello"); !strings.Contains(got, "\r\n"+field) {
		t.Errorf("outbound mail:\n%s", got)
	}
	for _, to := range []string{"x@piet.example", "moved@piet.example"} { // mail that follows the MX records can come back
		if got := send(to, field+"\r\nhello"); strings.Contains(got, "\r\n"+field) {
			t.Errorf("to %s went\n%s", to, got)
		}
	}
}

// Scripts and some mail clients leave Bcc in the header, because many servers remove it.
func TestBccHeadersAreRemoved(t *testing.T) {
	send := newRelaySender(t)
	long := "Bcc: " + strings.Repeat("secret@else.example,\r\n ", 300) + "last@else.example\r\n"
	for _, to := range []string{"x@else.example", "x@piet.example"} {
		for _, tt := range []struct{ msg, want string }{
			{"Bcc: secret@else.example\r\nSubject: s\r\n\r\nBcc: is text\r\n", "Subject: s\r\n\r\nBcc: is text\r\n"},
			{"Subject: s\r\n" + long + "resent-bcc : secret@else.example\r\nTo: x\r\n\r\nhello\r\n", "Subject: s\r\nTo: x\r\n\r\nhello\r\n"},
			{"Subject: s\r\nBCC: secret@else.example\r\n", "Subject: s\r\n"},
			{"Subject: s\r\nBcc: secret@else.example\r\nhello\r\n", "Subject: s\r\n\r\nhello\r\n"},
			// An empty required header is useless, and would duplicate the one added later.
			{"Date:\r\nfrom : \t\r\n \r\nSubject:\r\nMessage-ID:\r\n <1@x>\r\n\r\nhello\r\n", "Subject:\r\nMessage-ID:\r\n <1@x>\r\n\r\nhello\r\n"},
			{"Subject: s\r\nDate:\r\n\r\nDate:\r\n", "Subject: s\r\n\r\nDate:\r\n"},
			// Signed mail loses Bcc too, but keeps an empty field that the signature may cover.
			{"DKIM-Signature: h=bcc\r\nBcc: x@else.example\r\nResent-Bcc: y@else.example\r\nDate:\r\n\r\nhello\r\n", "DKIM-Signature: h=bcc\r\nDate:\r\n\r\nhello\r\n"},
		} {
			got := send(to, tt.msg)
			_, fromDate, _ := strings.Cut(got, ";\r\n\t") // the date is the last line of the Received header
			_, afterReceived, _ := strings.Cut(fromDate, "\r\n")
			if afterReceived != tt.want+"\r\n" {
				t.Errorf("%.60q for %s arrives as %q, want %q", tt.msg, to, got, tt.want)
			}
		}
	}
}

// unroutableChecker reports every sender as unroutable. rewritingForwarder replaces the sender with the customer's
// address.
type (
	unroutableChecker  struct{ allowAllChecker }
	rewritingForwarder struct{ noopForwarder }
)

func (unroutableChecker) CheckMessage(context.Context, relay.Envelope, policy.Message) (relay.OutboundResult, error) {
	return relay.OutboundResult{UnroutableSender: true}, nil
}

func (rewritingForwarder) SubmissionSender(from mail.Address, login mail.Login, _ bool, _ policy.Message) (relay.ForwardSender, error) {
	if from == "fail@web.internal" {
		return relay.ForwardSender{}, mail.Fail(mail.Unavailable, "key not found yet")
	}
	if from == "quiet@web.internal" {
		return relay.ForwardSender{From: "postmaster@mx.example", SuppressDSN: true}, nil
	}
	return relay.ForwardSender{From: mail.Address(login) + "@provider.example", Original: "behind@world.example"}, nil
}

// Receivers reject a sender whose domain does not exist, and the bounce would be lost.
func TestUnroutableSenderIsRewritten(t *testing.T) {
	f := newFixture(t)
	f.beforeListen = func(s *Server) {
		s.deps.Outbound = unroutableChecker{}
		mx := s.listeners[0].handler.(mxHandler)
		mx.forwarder = rewritingForwarder{}
		s.listeners[0].handler = mx
		check(t, s.AddRelay(RelayConfig{Listen: f.cfg.Listen, MaxMessage: 1 << 20}))
	}
	f.serve()
	for i, tt := range []struct{ from, want mail.Address }{{"www-data@web.internal", "jansen@provider.example"}, {"fail@web.internal", ""}} {
		transcript := f.dialogueWith(f.dialAt(0), fmt.Sprintf("EHLO web\nMAIL FROM:<%s>\nRCPT TO:<x@else.example>\nRCPT TO:<a@customer.example>\nDATA\n\"hello\\r\\n.\\r\\n\"\nQUIT", tt.from))
		all := f.stored()
		if len(all) != i+1 {
			t.Fatalf("%s: it was not taken:\n%s", tt.from, transcript)
		}
		for n, target := range all[i].Targets {
			want := tt.want
			if !target.Queue.IsOutbound() {
				want = "" // the sender is not rewritten for local recipients
			}
			if c := all[i].Copies[n]; c.From != want || (c.OriginalFrom != "") != (want != "") {
				t.Errorf("%s: in %s it has %+v", tt.from, target.Queue, c)
			}
		}
	}
}

// If a customer has no contact address or mailbox, the sender is rewritten to the postmaster, who must not get a
// DSN for every failed message.
func TestRewriteToPostmasterSuppressesDSN(t *testing.T) {
	f := newFixture(t)
	f.beforeListen = func(s *Server) {
		s.deps.Outbound = unroutableChecker{}
		mx := s.listeners[0].handler.(mxHandler)
		mx.forwarder = rewritingForwarder{}
		s.listeners[0].handler = mx
		check(t, s.AddRelay(RelayConfig{Listen: f.cfg.Listen, MaxMessage: 1 << 20}))
	}
	f.serve()
	for i, from := range []string{"quiet", "www-data"} {
		transcript := f.dialogueWith(f.dialAt(0), fmt.Sprintf("EHLO web\nMAIL FROM:<%s@web.internal>\nRCPT TO:<x@else.example> NOTIFY=FAILURE\nRCPT TO:<a@customer.example> NOTIFY=FAILURE\nDATA\n\"hello\\r\\n.\\r\\n\"\nQUIT", from))
		all := f.stored()
		if len(all) != i+1 || len(all[i].Targets) != 2 {
			t.Fatalf("%s: it was not taken:\n%s", from, transcript)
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

// Postmaster mail is delivered locally, although the server's hostname is not a customer domain.
func TestACustomerCanWriteToThePostmaster(t *testing.T) {
	f := newFixture(t)
	f.beforeListen = func(s *Server) {
		s.deps.Outbound = allowAllChecker{}
		check(t, s.AddRelay(RelayConfig{Listen: f.cfg.Listen, MaxMessage: 1 << 20}))
	}
	f.serve()
	transcript := f.dialogueWith(f.dialAt(0), "EHLO office\nMAIL FROM:<a@customer.example>\nRCPT TO:<Postmaster>\nDATA\n\"hello\\r\\n.\\r\\n\"\nQUIT")
	if all := f.stored(); len(all) != 1 || all[0].Targets[0].Queue != "mailbox/postmaster" {
		t.Errorf("stored are %+v:\n%s", all, transcript)
	}
}
