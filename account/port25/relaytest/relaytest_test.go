package relaytest

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/port25"
	"bsmtpd/host"
	"bsmtpd/mail/smtpclient"
)

const token = "0123456789abcdef0123456789abcdef"

// fakeServer is an SMTP server whose replies come from respond. An empty reply accepts the command, and "bye"
// closes the connection.
type fakeServer struct {
	host.Net
	respond func(line string) string
}

func (s fakeServer) Dial(context.Context, string, netip.Addr, string) (net.Conn, error) {
	clientConn, serverConn := net.Pipe()
	go func() {
		defer serverConn.Close()
		fmt.Fprint(serverConn, "220 customer.example\r\n")
		for lines, inData := bufio.NewScanner(serverConn), false; lines.Scan(); {
			line := lines.Text()
			if inData = inData && line != "."; inData {
				continue
			}
			reply := s.respond(line)
			switch {
			case reply == "bye":
				return
			case reply != "":
			case line == "DATA":
				reply, inData = "354 go on", true
			default:
				reply = "250 ok"
			}
			fmt.Fprint(serverConn, reply+"\r\n")
		}
	}()
	return clientConn, nil
}

func replyTo(prefix, reply string) func(string) string {
	return func(line string) string {
		if strings.HasPrefix(line, prefix) {
			return reply
		}
		return ""
	}
}

func TestOnlyARefusalOfTheRecipientCountsAsClosed(t *testing.T) {
	percent := func(line string) string {
		if strings.Contains(line, "%") {
			return ""
		}
		return replyTo("RCPT", "550 no")(line)
	}
	hangsUp := func(line string) string {
		if strings.Contains(line, "%") {
			return "bye"
		}
		return replyTo("RCPT", "550 no")(line)
	}
	for _, c := range []struct {
		name            string
		answer          func(string) string
		lastRelayedForm int
		accepted        string
		inconclusive    port25.InconclusiveReason
	}{
		{"open", replyTo("-", ""), 0, "[1 2 3 4 5 6 7]", ""},
		{"closed", replyTo("RCPT", "554 5.7.1 no"), 0, "[]", ""},
		{"Postfix as it comes", replyTo("RCPT", "454 4.7.1 Relay access denied"), 0, "[]", ""},
		{"refuses after the text", replyTo(".", "550 no"), 0, "[]", ""},
		{"wants a log-in", replyTo("MAIL", "530 5.7.0 log in"), 0, "[]", ""},
		{"percent sign", percent, 0, "[3]", ""},
		{"greylist", replyTo("RCPT", "450 later"), 0, "[]", port25.AmbiguousReply},
		{"refuses our sender", replyTo("MAIL", "550 not you"), 0, "[]", port25.AmbiguousReply},
		{"refuses us", replyTo("EHLO", "421 go away"), 0, "[]", port25.Unreachable},
		{"has had enough", hangsUp, 0, "[]", ""},
		{"hangs up at what was open", hangsUp, 3, "[]", port25.AmbiguousReply},
	} {
		synctest.Test(t, func(t *testing.T) {
			test := Test{Host: host.Host{Net: fakeServer{respond: c.answer}}, Self: &smtpclient.Identity{Hostname: "mx.provider.example"}, Server: netip.MustParseAddrPort("192.0.2.10:25"),
				Domain: "test.example", Token: token, LastRelayedForm: c.lastRelayedForm, Pause: 5 * time.Second, ShouldContinue: func() bool { return true }}
			r := test.Run(t.Context())
			if fmt.Sprint(r.AcceptedForms) != c.accepted || r.Inconclusive != c.inconclusive || strings.Contains(fmt.Sprint(r.Transcript), token) {
				t.Errorf("%s: %+v", c.name, r)
			}
		})
	}
}

func TestItGoesSlowlyAndStopsAtTheFirstProof(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rcpts []string
		test := Test{Host: host.Host{Net: fakeServer{respond: func(line string) string {
			if strings.HasPrefix(line, "RCPT") {
				rcpts = append(rcpts, line)
			}
			return ""
		}}}, Self: &smtpclient.Identity{Hostname: "mx.provider.example"}, Server: netip.MustParseAddrPort("[2001:db8::10]:25"),
			Domain: "test.example", Token: token, LastRelayedForm: 3, Pause: 5 * time.Second, ShouldContinue: func() bool { return len(rcpts) < 2 }}
		start := time.Now()
		test.Run(t.Context())
		if len(rcpts) != 2 || rcpts[1] != "RCPT TO:<relaytest-"+token+"-3%test.example@[IPv6:2001:db8::10]>" || time.Since(start) != 10*time.Second {
			t.Errorf("%q in %s", rcpts, time.Since(start))
		}
	})
}

func FuzzRecipient(f *testing.F) {
	for _, local := range []string{"relaytest-" + token + "-1", "RELAYTEST-" + strings.ToUpper(token) + "-7", "relaytest-" + token + "-8", "relaytest", "relaytest-0x" + token[2:] + "-1"} {
		f.Add(local)
	}
	f.Fuzz(func(t *testing.T, local string) {
		p, ok := ParseRecipient(local)
		if !ok {
			return
		}
		if again, ok := ParseRecipient(fmt.Sprintf("relaytest-%s-%d", p.Token, p.Form)); !ok || again != p || p.Form > len(addressForms) || strings.ContainsAny(p.Token, "xX/\x00") {
			t.Errorf("%q is read as %+v", local, p)
		}
	})
}

func TestClientRejectionIsInconclusiveInRetest(t *testing.T) {
	for answer, want := range map[[2]string]port25.InconclusiveReason{
		{"RCPT", "554 5.7.1 <x@tls.example>: Relay access denied"}:      "",
		{"RCPT", "550 relay not permitted"}:                             "",
		{"MAIL", "530 5.7.1 Client was not authenticated"}:              "",
		{"RCPT", "554 5.7.1 <x>: Client host rejected: Access denied"}:  port25.AmbiguousReply,
		{"RCPT", "554 5.7.1 Recipient address rejected: Access denied"}: port25.AmbiguousReply,
		{"RCPT", "550 Sender verify failed"}:                            port25.AmbiguousReply,
		{"RCPT", "550 5.1.8 no"}:                                        port25.AmbiguousReply,
		{"RCPT", "550 5.7.23 no"}:                                       port25.AmbiguousReply,
		{"MAIL", "530 5.7.0 Must issue a STARTTLS command first"}:       port25.AmbiguousReply,
		{"DATA", "554 no"}:                                              port25.AmbiguousReply,
		{".", "550 no"}:                                                 port25.AmbiguousReply,
	} {
		test := Test{Host: host.Host{Net: fakeServer{respond: replyTo(answer[0], answer[1])}}, Self: &smtpclient.Identity{Hostname: "mx.provider.example"},
			Server: netip.MustParseAddrPort("192.0.2.10:25"), Domain: "tls.example", Token: token, Retest: true, ShouldContinue: func() bool { return true }}
		if r := test.Run(t.Context()); r.Inconclusive != want || strings.Contains(fmt.Sprint(r.Transcript), "(inconclusive: ") != (want != "") {
			t.Errorf("%s: %q", answer, r.Inconclusive)
		}
	}
}

func TestOnlyTheEnvelopeHasTheToken(t *testing.T) {
	test := Test{Self: &smtpclient.Identity{}, Domain: "test.example", Token: token}
	if text := test.message(1); strings.Contains(text, token) {
		t.Error(text)
	}
}
