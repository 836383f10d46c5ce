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

// server answers as a test says; empty: as one that takes all. "bye" hangs up.
type server struct {
	host.Net
	answer func(line string) string
}

func (s server) Dial(context.Context, string, netip.Addr, string) (net.Conn, error) {
	ours, its := net.Pipe()
	go func() {
		defer its.Close()
		fmt.Fprint(its, "220 customer.example\r\n")
		for lines, text := bufio.NewScanner(its), false; lines.Scan(); {
			line := lines.Text()
			if text = text && line != "."; text {
				continue
			}
			reply := s.answer(line)
			switch {
			case reply == "bye":
				return
			case reply != "":
			case line == "DATA":
				reply, text = "354 go on", true
			default:
				reply = "250 ok"
			}
			fmt.Fprint(its, reply+"\r\n")
		}
	}()
	return ours, nil
}

func says(begin, reply string) func(string) string {
	return func(line string) string {
		if strings.HasPrefix(line, begin) {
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
		return says("RCPT", "550 no")(line)
	}
	hangsUp := func(line string) string {
		if strings.Contains(line, "%") {
			return "bye"
		}
		return says("RCPT", "550 no")(line)
	}
	for _, c := range []struct {
		name   string
		answer func(string) string
		first  int
		taken  string
		doubt  port25.Doubt
	}{
		{"open", says("-", ""), 0, "[1 2 3 4 5 6 7]", ""},
		{"closed", says("RCPT", "554 5.7.1 no"), 0, "[]", ""},
		{"Postfix as it comes", says("RCPT", "454 4.7.1 Relay access denied"), 0, "[]", ""},
		{"refuses after the text", says(".", "550 no"), 0, "[]", ""},
		{"wants a log-in", says("MAIL", "530 5.7.0 log in"), 0, "[]", ""},
		{"percent sign", percent, 0, "[3]", ""},
		{"greylist", says("RCPT", "450 later"), 0, "[]", port25.Unclear},
		{"refuses our sender", says("MAIL", "550 not you"), 0, "[]", port25.Unclear},
		{"refuses us", says("EHLO", "421 go away"), 0, "[]", port25.Unreached},
		{"has had enough", hangsUp, 0, "[]", ""},
		{"hangs up at what was open", hangsUp, 3, "[]", port25.Unclear},
	} {
		synctest.Test(t, func(t *testing.T) {
			test := Test{Host: host.Host{Net: server{answer: c.answer}}, Self: &smtpclient.Self{Hostname: "mx.provider.example"}, Server: netip.MustParseAddrPort("192.0.2.10:25"),
				Domain: "test.example", Token: token, First: c.first, Pause: 5 * time.Second, GoOn: func() bool { return true }}
			r := test.Run(t.Context())
			if fmt.Sprint(r.Taken) != c.taken || r.Doubt != c.doubt || strings.Contains(fmt.Sprint(r.Lines), token) {
				t.Errorf("%s: %+v", c.name, r)
			}
		})
	}
}

func TestItGoesSlowlyAndStopsAtTheFirstProof(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var named []string
		test := Test{Host: host.Host{Net: server{answer: func(line string) string {
			if strings.HasPrefix(line, "RCPT") {
				named = append(named, line)
			}
			return ""
		}}}, Self: &smtpclient.Self{Hostname: "mx.provider.example"}, Server: netip.MustParseAddrPort("[2001:db8::10]:25"),
			Domain: "test.example", Token: token, First: 3, Pause: 5 * time.Second, GoOn: func() bool { return len(named) < 2 }}
		began := time.Now()
		test.Run(t.Context())
		if len(named) != 2 || named[1] != "RCPT TO:<relaytest-"+token+"-3%test.example@[IPv6:2001:db8::10]>" || time.Since(began) != 10*time.Second {
			t.Errorf("%q in %s", named, time.Since(began))
		}
	})
}

func FuzzRecipient(f *testing.F) {
	for _, local := range []string{"relaytest-" + token + "-1", "RELAYTEST-" + strings.ToUpper(token) + "-7", "relaytest-" + token + "-8", "relaytest", "relaytest-0x" + token[2:] + "-1"} {
		f.Add(local)
	}
	f.Fuzz(func(t *testing.T, local string) {
		p, ok := Recipient(local)
		if !ok {
			return
		}
		if again, ok := Recipient(fmt.Sprintf("relaytest-%s-%d", p.Token, p.Form)); !ok || again != p || p.Form > len(forms) || strings.ContainsAny(p.Token, "xX/\x00") {
			t.Errorf("%q is read as %+v", local, p)
		}
	})
}

func TestInACaseARefusalOfTheTesterIsNoneOfTheRecipient(t *testing.T) {
	for answer, want := range map[[2]string]port25.Doubt{
		{"RCPT", "554 5.7.1 <x@tls.example>: Relay access denied"}:      "",
		{"RCPT", "550 relay not permitted"}:                             "",
		{"MAIL", "530 5.7.1 Client was not authenticated"}:              "",
		{"RCPT", "554 5.7.1 <x>: Client host rejected: Access denied"}:  port25.Unclear,
		{"RCPT", "554 5.7.1 Recipient address rejected: Access denied"}: port25.Unclear,
		{"RCPT", "550 Sender verify failed"}:                            port25.Unclear,
		{"RCPT", "550 5.1.8 no"}:                                        port25.Unclear,
		{"RCPT", "550 5.7.23 no"}:                                       port25.Unclear,
		{"MAIL", "530 5.7.0 Must issue a STARTTLS command first"}:       port25.Unclear,
		{"DATA", "554 no"}:                                              port25.Unclear,
		{".", "550 no"}:                                                 port25.Unclear,
	} {
		test := Test{Host: host.Host{Net: server{answer: says(answer[0], answer[1])}}, Self: &smtpclient.Self{Hostname: "mx.provider.example"},
			Server: netip.MustParseAddrPort("192.0.2.10:25"), Domain: "tls.example", Token: token, Retest: true, GoOn: func() bool { return true }}
		if r := test.Run(t.Context()); r.Doubt != want || strings.Contains(fmt.Sprint(r.Lines), "(inconclusive: ") != (want != "") {
			t.Errorf("%s: %q", answer, r.Doubt)
		}
	}
}

func TestOnlyTheEnvelopeHasTheToken(t *testing.T) {
	test := Test{Self: &smtpclient.Self{}, Domain: "test.example", Token: token}
	if text := test.message(1); strings.Contains(text, token) {
		t.Error(text)
	}
}
