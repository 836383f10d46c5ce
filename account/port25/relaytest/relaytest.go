// Package relaytest asks a customer's server to pass on a message from our test domain to our test domain.
//
// It holds one connection, and tries a few forms of address with a pause between them. Whether the server relays
// is not decided here: the proof is a message that arrives (Recipient), and package port25 judges.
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
	"bsmtpd/mail/smtpclient"
)

// SenderName is the local part from which tests come; that of their recipients begins with it.
const SenderName = "relaytest"

// TokenDigits is the length of a token, in lower-case hexadecimal.
const TokenDigits = 32

const (
	connectTime = 30 * time.Second
	answerTime  = time.Minute // some servers let a stranger wait
	shownDigits = 6           // of the token, in the dialogue: enough to find it in a log, and too few to forge a proof
)

// form is a way to name the recipient. Numbers, from 1, are stored: new ones come last.
type form struct {
	null bool   // it has no sender
	to   string // with {to}, {domain} and {server}
}

// forms: the plain one, and those by which a server takes a stranger's address for one of its own.
var forms = [...]form{
	{to: "{to}@{domain}"},
	{to: "{to}@{domain}", null: true},
	{to: "{to}%{domain}@{server}"},
	{to: `"{to}@{domain}"@{server}`},
	{to: "{domain}!{to}@{server}"},
	{to: "@{server}:{to}@{domain}"},
	{to: `"{to}@{domain}"`},
}

// Recipient reads the local part of a test's recipient.
func Recipient(local string) (p port25.Prove, ok bool) {
	words := strings.Split(strings.ToLower(local), "-")
	if len(words) != 3 || words[0] != SenderName || len(words[1]) != TokenDigits || strings.Trim(words[1], "0123456789abcdef") != "" {
		return p, false
	}
	n, err := strconv.Atoi(words[2])
	return port25.Prove{Token: words[1], Form: n}, err == nil && n >= 1 && n <= len(forms)
}

// Test is one of a server.
type Test struct {
	Host    host.Host
	Self    *smtpclient.Self
	Sources *smtpclient.Sources // nil: the system chooses
	Server  netip.AddrPort
	Domain  mail.Domain
	Token   string
	First   int  // the form by which it was open before; 0: none
	Retest  bool // a case is open: only a refusal of the recipient counts
	Pause   time.Duration

	// GoOn is asked before each further form: no proof has come, and the address is still the customer's.
	GoOn func() bool

	conn   *smtpclient.Conn
	report port25.Report
}

// outcome is what a server does with one form.
type outcome int

const (
	refused outcome = iota
	taken
	unclear // it has put the message off, or said no before it knew for whom
	gone    // the connection has ended
)

// Run holds the dialogue, for port25.MaxRun at most.
func (t *Test) Run(ctx context.Context) port25.Report {
	ctx, cancel := context.WithTimeout(ctx, port25.MaxRun)
	defer cancel()
	t.report = port25.Report{Token: t.Token}
	c := smtpclient.Client{Host: t.Host, Self: t.Self, ConnectTimeout: connectTime, GreetingTimeout: answerTime, Life: ctx, Sources: t.Sources}
	var ref *smtpclient.Refusal
	if t.conn, ref = c.Connect(ctx, smtpclient.Target{Text: t.Server.String(), Hosts: []string{t.Server.Addr().String()}, Port: t.Server.Port(), TLS: smtpclient.TLSNone}); ref != nil {
		t.note(port25.Line{Text: ref.Error()})
		t.report.Doubt = port25.Unreached
		return t.report
	}
	defer t.conn.Close()
	t.note(port25.Line{Text: "220 " + t.conn.Banner})
	t.report.Doubt = t.tryAll(ctx)
	t.conn.Ask("QUIT") // all is known by now
	return t.report
}

func (t *Test) tryAll(ctx context.Context) (doubt port25.Doubt) {
	order := []int{1}
	if t.First > 1 && t.First <= len(forms) {
		order = append(order, t.First)
	}
	needed := len(order)
	for n := 1; n <= len(forms); n++ {
		if !slices.Contains(order, n) {
			order = append(order, n)
		}
	}
	for i, n := range order {
		if i > 0 && (host.Sleep(ctx, t.Pause) != nil || !t.GoOn()) {
			return port25.BrokenOff
		}
		switch t.try(n, i < needed) {
		case taken:
			t.report.Taken = append(t.report.Taken, n)
		case unclear:
			doubt = port25.Unclear
		case gone:
			if i < needed || ctx.Err() != nil {
				return port25.Unclear
			}
			return doubt // servers hang up on a client whom they have refused some times
		}
	}
	return doubt
}

// try offers one message. Of a form that is needed the server must have heard the recipient: one that only refuses
// our sender may relay for all others.
func (t *Test) try(n int, needed bool) outcome {
	from := SenderName + "@" + string(t.Domain)
	if forms[n-1].null {
		from = ""
	}
	server := "[" + t.Server.Addr().String() + "]"
	if t.Server.Addr().Is6() {
		server = "[IPv6:" + server[1:] // RFC 5321 section 4.1.3
	}
	local := fmt.Sprintf("%s-%s-%d", SenderName, t.Token, n)
	to := strings.NewReplacer("{to}", local, "{domain}", string(t.Domain), "{server}", server).Replace(forms[n-1].to)

	r, ok := t.ask("MAIL FROM:<"+from+">", 0)
	if ok && r.Permanent() && needed && from != "" && r.Code != 530 { // RFC 4954 section 6: 530 wants everybody to log in
		return t.reset(unclear)
	}
	if ok && r.Positive() {
		r, ok = t.ask("RCPT TO:<"+to+">", n)
	}
	strict := t.Retest && needed
	if ok && r.Permanent() && strict && t.aboutUs(r, local) {
		return t.unclear("this reply rejects the test client, so other senders may still be able to relay")
	}
	if ok && r.Positive() {
		if r, ok = t.ask("DATA", 0); ok && r.Code == 354 {
			t.note(port25.Line{Text: "(test message)", Ours: true})
			a, err := t.conn.Ask(t.message(n) + ".")
			if r, ok = t.heard(a, err, 0); !ok || r.Positive() {
				return taken // also where the answer is lost: it may be on its way
			}
		}
		if ok && strict {
			return t.unclear("the recipient was accepted, and only this message was rejected")
		}
	}
	switch {
	case !ok:
		return gone
	case r.Permanent(), r.Temporary() && strings.Contains(strings.ToLower(r.Text), "relay access denied"): // Postfix says that with 454
		return t.reset(refused)
	}
	return t.reset(unclear)
}

// signsOfUs are words and status codes (RFC 3463, RFC 7372) of refusals that are about sender, client, greeting or the
// want of TLS, or that come from a list of the server's and do not say of what. Postfix and Exim give all at RCPT.
var signsOfUs = [...]string{"sender", "client host", "helo", "ehlo", "tls", "encrypt", "spf", "blocked", "blacklist", "blocklist", "black list",
	"access denied", "administrative prohibition", " 5.1.7 ", " 5.1.8 ", " 5.7.10 ", " 5.7.23 ", " 5.7.24 ", " 5.7.25 ", " 5.7.27 "}

// aboutUs reports a refusal that others may not hear.
func (t *Test) aboutUs(r mail.Reply, local string) bool {
	text := strings.NewReplacer(local, "", string(t.Domain), "", "relay access denied", "").Replace(strings.ToLower(r.String()) + " ")
	if r.Code == 530 && !strings.Contains(text, "auth") && !strings.Contains(text, "log") {
		return true // RFC 3207 section 4 has this code, too
	}
	return slices.ContainsFunc(signsOfUs[:], func(sign string) bool { return strings.Contains(text, sign) })
}

// unclear says in the dialogue why the last answer does not count.
func (t *Test) unclear(why string) outcome {
	t.note(port25.Line{Text: "(inconclusive: " + why + ")", Ours: true})
	return t.reset(unclear)
}

func (t *Test) reset(o outcome) outcome {
	t.conn.Ask("RSET") // if that fails, so does the next command
	return o
}

// ask says a command and notes both sides; not ok: the connection has ended.
func (t *Test) ask(command string, form int) (r mail.Reply, ok bool) {
	t.note(port25.Line{Text: command, Ours: true})
	a, err := t.conn.Ask(command)
	return t.heard(a, err, form)
}

func (t *Test) heard(a smtpclient.Answer, err error, form int) (r mail.Reply, ok bool) {
	if err != nil {
		t.note(port25.Line{Text: "(" + err.Error() + ")"})
		return r, false
	}
	t.note(port25.Line{Text: a.Reply.String(), Answers: form})
	return a.Reply, a.Code != 421
}

func (t *Test) note(l port25.Line) {
	l.Text = strings.NewReplacer(t.Token, t.Token[:shownDigits]+"...", "\n", " ").Replace(l.Text)
	if l.Text = smtpclient.Printable(l.Text, port25.MaxLine); len(t.report.Lines) < port25.MaxLines {
		t.report.Lines = append(t.report.Lines, l)
	}
}

// message says who we are, why, and whom to ask. Only its envelope has the token: a person behind a catch-all
// may answer to all.
func (t *Test) message(form int) string {
	id := fmt.Sprintf("test.%s.%d.%d", t.Token[:shownDigits], form, time.Now().Unix())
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
`, SenderName, t.Domain, id, t.Server.Addr(), time.Now().Format(time.RFC1123Z), t.Self.Hostname), "\n", "\r\n")
}
