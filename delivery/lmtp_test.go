package delivery

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail/nexthop"
)

// addRoute creates the account jansen with a route to 192.0.2.10.
func (f *fixture) addRoute(route, password string) {
	r, err := nexthop.Parse(route)
	if err != nil {
		f.t.Fatal(err)
	}
	r.Password = password
	f.dir.putAccount("jansen", directory.Account{Route: r, Changed: f.now()})
}

// lmtpReplies are the replies to the message data by local part. Other recipients get 250.
var lmtpReplies = map[string]string{
	"later":    "451 4.2.0 Internal error occurred",
	"full":     "552 5.2.2 Quota exceeded (mailbox for user is full)",
	"filtered": "550 5.2.0 You are on my blacklist",
	"gone":     "550 5.1.1 User doesn't exist",
}

// forEachLMTPMode runs fn with a server that behaves like Dovecot on this server's machine. It has no postmaster.
func forEachLMTPMode(t *testing.T, fn func(t *testing.T, f *fixture, m *fakeMX)) {
	for name, extensions := range map[string][]string{"BDAT": allExtensions, "DATA": extensionsExcept("CHUNKING"), "lockstep": {"8BITMIME"}} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				m := &fakeMX{banner: "220 bsmtp.example.net Dovecot ready.", extensions: extensions, delay: 10 * time.Millisecond}
				m.script = func(c *mxConn, line string) (string, bool) {
					switch {
					case strings.HasPrefix(line, "LHLO "):
						return "", c.command("EHLO")
					case strings.HasPrefix(line, "RCPT TO:<postmaster@"), strings.HasPrefix(line, "RCPT TO:<nobody@"):
						return lmtpReplies["gone"], true
					}
					return "500 5.5.1 Unknown command", strings.HasPrefix(line, "EHLO") || strings.HasPrefix(line, "HELO")
				}
				m.onData = func(_ *mxConn, a *receivedMessage) string {
					var replies []string
					for _, to := range a.to {
						local, _, _ := strings.Cut(extractAddress(to), "@")
						if replies = append(replies, lmtpReplies[local]); lmtpReplies[local] == "" {
							replies[len(replies)-1] = "250 2.0.0 Saved"
						}
					}
					return strings.Join(replies, "\r\n")
				}
				f.addRoute("lmtp://192.0.2.10", "")
				fn(t, f, f.serve("192.0.2.10:24", m))
			})
		})
	}
}

// B32
func TestLMTPRepliesApplyToOneRecipientEach(t *testing.T) {
	forEachLMTPMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		f.enqueueFor("jansen", "1\r\n", "a@jansen.example", "nobody@jansen.example", "later@jansen.example", "gone@jansen.example", "b@jansen.example", "full@jansen.example")
		f.enqueueFor("jansen", "2\r\n", "nobody@jansen.example")
		f.enqueueFor("jansen", "3\r\n")
		f.advance(21 * time.Minute)
		if to := f.wantQueued(customerQueue, 1)[0].To; len(to) != 1 || to[0].Address != "later@jansen.example" || to[0].LastReply.Code != 451 {
			t.Errorf("still queued: %+v", to)
		}
		bounced := ""
		for _, dsn := range f.pendingDSNs() {
			for _, to := range dsn.To {
				bounced += strings.TrimSuffix(string(to.Address), "@jansen.example") + " "
			}
		}
		if bounced != "nobody gone full nobody " || m.bodies() != "1 3" {
			t.Errorf("bounced %q, delivered %q", bounced, m.bodies())
		}
	})
}

// A server that sends too few replies must not have its reply to the next command taken for a delivery.
func TestLMTPRecipientsWithoutAReplyAreSentAgain(t *testing.T) {
	for _, after := range []string{"drop", ""} {
		forEachLMTPMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
			f.enqueueFor("jansen", "proof\r\n")
			f.advance(time.Minute)
			answered := make(chan string, 100)
			m.setOnData(func(c *mxConn, a *receivedMessage) string {
				answered <- strings.TrimSpace(a.body) + extractAddress(a.to[0])[:1]
				c.reply("250 2.0.0 Saved")
				return after
			})
			f.scheduler.Pause(true)
			f.enqueueFor("jansen", "1\r\n", "a@jansen.example", "b@jansen.example", "c@jansen.example")
			f.enqueueFor("jansen", "2\r\n", "a@jansen.example")
			f.scheduler.Pause(false)
			f.advance(2 * time.Hour)
			f.wantQueued(customerQueue, 0)
			got := ""
			for len(answered) > 0 {
				got += <-answered + " "
			}
			if got != "1a 1b 1c 2a " || len(f.pendingDSNs()) > 0 {
				t.Errorf("after %q: answered %q, bounces %+v", after, got, f.pendingDSNs())
			}
		})
	}
}

func TestOneMailboxDoesNotBlockANewLMTPRoute(t *testing.T) {
	for _, local := range []string{"full", "filtered", "nobody"} {
		forEachLMTPMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
			f.scheduler.Pause(true)
			for range 3 {
				f.enqueueFor("jansen", "x\r\n", local+"@jansen.example")
			}
			f.scheduler.Pause(false)
			f.advance(time.Second * 3)
			f.wantQueued(customerQueue, 3)
			if p := f.problem(customerQueue); p != nil || f.accountQueue("jansen").Failing {
				t.Errorf("%s: the server is blamed: %+v", local, p)
			}
		})
	}
}

func TestLMTPServerWithoutUsersIsReported(t *testing.T) {
	forEachLMTPMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		f.enqueueFor("jansen", "x\r\n", "nobody@jansen.example")
		f.advance(time.Hour)
		if f.wantQueued(customerQueue, 1); f.problem(customerQueue) == nil {
			t.Error("no alert")
		}
	})
}
