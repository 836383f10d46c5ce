// Package relaytest is the SMTP client of an open relay test. A [Test] offers a customer's server messages whose
// sender and recipient are both in the provider's test domain.
//
// It uses one connection and tries several address forms, with a pause between them. It does not decide whether the
// server is an open relay. The proof is the arrival of a message (see [ParseRecipient]), which package port25
// evaluates.
package relaytest

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"bsmtpd/account/port25"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// SenderLocalPart is the local part of the test sender, and the prefix of the local parts of test recipients.
const SenderLocalPart = "relaytest"

// TokenDigits is the length of a token, in lowercase hexadecimal digits.
const TokenDigits = 32

const (
	connectTimeout     = 30 * time.Second
	replyTimeout       = time.Minute // some servers delay replies to unknown clients
	visibleTokenDigits = 6           // shown in transcripts: enough to search a log, too few to forge a test message
)

// addressForm is one way to write the test recipient. Forms are stored by number, starting at 1, so new ones must
// be appended.
type addressForm struct {
	nullSender bool   // use MAIL FROM:<>
	to         string // template with {to}, {domain} and {server}
}

// addressForms lists the plain form, followed by forms that can make a server mistake a remote recipient for a
// local one.
var addressForms = [...]addressForm{
	{to: "{to}@{domain}"},
	{to: "{to}@{domain}", nullSender: true},
	{to: "{to}%{domain}@{server}"},
	{to: `"{to}@{domain}"@{server}`},
	{to: "{domain}!{to}@{server}"},
	{to: "@{server}:{to}@{domain}"},
	{to: `"{to}@{domain}"`},
}

// ParseRecipient parses the local part of a test recipient into the command that records its arrival.
func ParseRecipient(local string) (cmd port25.ConfirmRelay, ok bool) {
	parts := strings.Split(strings.ToLower(local), "-")
	if len(parts) != 3 || parts[0] != SenderLocalPart || len(parts[1]) != TokenDigits || strings.Trim(parts[1], "0123456789abcdef") != "" {
		return cmd, false
	}
	n, err := strconv.Atoi(parts[2])
	return port25.ConfirmRelay{Token: parts[1], Form: n}, err == nil && n >= 1 && n <= len(addressForms)
}

// Test is one open relay test of a server.
type Test struct {
	Host            host.Host
	Self            *smtpclient.Identity
	Sources         *smtpclient.Sources // nil to let the system choose the source IP
	Server          netip.AddrPort
	Domain          mail.Domain
	Token           string
	LastRelayedForm int  // form that the server relayed previously; 0 if none
	Retest          bool // a case is open, so only a rejection of the recipient counts
	Pause           time.Duration

	// ShouldContinue is called before each form after the first. It reports whether no test message has arrived yet
	// and the customer still owns the address.
	ShouldContinue func() bool

	conn   *smtpclient.Conn
	report port25.ReportTest
}

// outcome is the server's response to one address form.
type outcome int

const (
	rejected outcome = iota
	accepted
	inconclusive // deferred, or rejected for a reason other than the recipient
	disconnected // the connection has ended
)

// Run conducts the SMTP session, for at most port25.MaxTestDuration, and returns its report.
func (t *Test) Run(ctx context.Context) port25.ReportTest {
	ctx, cancel := context.WithTimeout(ctx, port25.MaxTestDuration)
	defer cancel()
	t.report = port25.ReportTest{Token: t.Token}
	c := smtpclient.Client{Host: t.Host, Self: t.Self, ConnectTimeout: connectTimeout, GreetingTimeout: replyTimeout, ConnContext: ctx, Sources: t.Sources}
	var failure *smtpclient.ConnectError
	if t.conn, failure = c.Connect(ctx, smtpclient.Target{Name: t.Server.String(), Hosts: []string{t.Server.Addr().String()}, Port: t.Server.Port(), TLS: nexthop.TLSNone}); failure != nil {
		t.recordLine(port25.TranscriptLine{Text: failure.Error()})
		t.report.Inconclusive = port25.Unreachable
		return t.report
	}
	defer t.conn.Close()
	t.recordLine(port25.TranscriptLine{Text: "220 " + t.conn.Banner})
	t.report.Inconclusive = t.tryAllForms(ctx)
	t.conn.Command("QUIT") // the reply does not affect the result
	return t.report
}

func (t *Test) tryAllForms(ctx context.Context) (reason port25.InconclusiveReason) {
	order := []int{1}
	if t.LastRelayedForm > 1 && t.LastRelayedForm <= len(addressForms) {
		order = append(order, t.LastRelayedForm)
	}
	required := len(order)
	for n := 1; n <= len(addressForms); n++ {
		if !slices.Contains(order, n) {
			order = append(order, n)
		}
	}
	for i, n := range order {
		if i > 0 && (host.Sleep(ctx, t.Pause) != nil || !t.ShouldContinue()) {
			return port25.Aborted
		}
		switch t.tryForm(n, i < required) {
		case accepted:
			t.report.AcceptedForms = append(t.report.AcceptedForms, n)
		case inconclusive:
			reason = port25.AmbiguousReply
		case disconnected:
			if i < required || ctx.Err() != nil {
				return port25.AmbiguousReply
			}
			return reason // servers often disconnect after several rejections
		}
	}
	return reason
}

// tryForm offers one message with address form n. For a required form, rejecting the sender is inconclusive,
// because the server may still relay for other senders.
func (t *Test) tryForm(n int, required bool) outcome {
	from := SenderLocalPart + "@" + string(t.Domain)
	if addressForms[n-1].nullSender {
		from = ""
	}
	server := "[" + t.Server.Addr().String() + "]"
	if t.Server.Addr().Is6() {
		server = "[IPv6:" + server[1:] // RFC 5321 section 4.1.3
	}
	local := fmt.Sprintf("%s-%s-%d", SenderLocalPart, t.Token, n)
	to := strings.NewReplacer("{to}", local, "{domain}", string(t.Domain), "{server}", server).Replace(addressForms[n-1].to)

	r, ok := t.sendCommand("MAIL FROM:<"+from+">", 0)
	if ok && r.Permanent() && required && from != "" && r.Code != 530 { // 530 requires all clients to authenticate (RFC 4954 section 6)
		return t.reset(inconclusive)
	}
	if ok && r.Positive() {
		r, ok = t.sendCommand("RCPT TO:<"+to+">", n)
	}
	strict := t.Retest && required
	if ok && r.Permanent() && strict && t.isClientRejection(r, local) {
		return t.markInconclusive("this reply rejects the test client, so other senders may still be able to relay")
	}
	if ok && r.Positive() {
		if r, ok = t.sendCommand("DATA", 0); ok && r.Code == 354 {
			t.recordLine(port25.TranscriptLine{Text: "(test message)", FromClient: true})
			a, err := t.conn.Command(t.message(n) + ".")
			if r, ok = t.recordReply(a, err, 0); !ok || r.Positive() {
				return accepted // even without a reply, the message may be relayed
			}
		}
		if ok && strict {
			return t.markInconclusive("the recipient was accepted, and only this message was rejected")
		}
	}
	switch {
	case !ok:
		return disconnected
	case r.Permanent(), isDeferredRelayDenial(r):
		return t.reset(rejected)
	}
	return t.reset(inconclusive)
}

// markInconclusive notes in the transcript why the last reply is inconclusive, and resets the transaction.
func (t *Test) markInconclusive(reason string) outcome {
	t.recordLine(port25.TranscriptLine{Text: "(inconclusive: " + reason + ")", FromClient: true})
	return t.reset(inconclusive)
}

func (t *Test) reset(o outcome) outcome {
	t.conn.Command("RSET") // on failure, the next command fails too
	return o
}

// sendCommand sends a command and records it and its reply in the transcript. ok is false if the connection has
// ended.
func (t *Test) sendCommand(command string, form int) (r mail.Reply, ok bool) {
	t.recordLine(port25.TranscriptLine{Text: command, FromClient: true})
	a, err := t.conn.Command(command)
	return t.recordReply(a, err, form)
}

func (t *Test) recordReply(a smtpclient.Response, err error, form int) (r mail.Reply, ok bool) {
	if err != nil {
		t.recordLine(port25.TranscriptLine{Text: "(" + err.Error() + ")"})
		return r, false
	}
	t.recordLine(port25.TranscriptLine{Text: a.Reply.String(), ReplyToForm: form})
	return a.Reply, a.Code != 421
}

func (t *Test) recordLine(l port25.TranscriptLine) {
	l.Text = strings.NewReplacer(t.Token, t.Token[:visibleTokenDigits]+"...", "\n", " ").Replace(l.Text)
	if l.Text = smtpclient.Printable(l.Text, port25.MaxLineBytes); len(t.report.Transcript) < port25.MaxTranscriptLines {
		t.report.Transcript = append(t.report.Transcript, l)
	}
}

// message returns the test message, which explains who sent it, why, and whom to contact. The full token is only in
// the envelope. Otherwise a reply-all from the reader of a catch-all mailbox would look like a relayed message.
func (t *Test) message(form int) string {
	id := fmt.Sprintf("test.%s.%d.%d", t.Token[:visibleTokenDigits], form, time.Now().Unix())
	return strings.ReplaceAll(fmt.Sprintf(`From: Relay test <%[1]s@%[2]s>
To: Relay test <%[1]s@%[2]s>
Subject: Relay test of %[4]s
Date: %[5]s
Message-ID: <%[3]s@%[2]s>
Auto-Submitted: auto-generated

Your provider (%[6]s) is testing whether your mail server
at %[4]s is an open relay. The provider is both the sender and
the only recipient of this message. If your server relays it, you
will receive instructions for fixing the problem.

If you have questions, contact %[1]s@%[2]s.
`, SenderLocalPart, t.Domain, id, t.Server.Addr(), time.Now().Format(time.RFC1123Z), t.Self.Hostname), "\n", "\r\n")
}
