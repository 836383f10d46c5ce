package delivery

import (
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// asleep is n2 in the middle of a push of c2's queue when the process is stopped (as
// by SIGSTOP): it neither extends its claim nor hears anything. The other side's slowness
// stands for the writer who stands still.
func asleep(w *town, body string) {
	w.t.Helper()
	w.mail("c1", "1\r\n") // which n1 pushes for hours
	w.pass(time.Second)
	w.mail("c2", body)
	w.pass(5 * time.Second)
	if now := w.running(); now["n1"] != 1 || now["n2"] != 1 {
		w.t.Fatal(now)
	}
	w.nodes["n2"].part()
}

func patient(c *Config) {
	c.Sessions, c.CommandTimeout, c.DataTimeout = 2, time.Hour, 2*time.Hour
}

func keepsC1(i int) func(*mxConn, *arrived) string {
	if i == 0 {
		return slow(100 * time.Minute)
	}
	return nil
}

func TestASessionThatWakesAfterItsClaimBeginsNoBody(t *testing.T) {
	for _, offers := range [][]string{{"8BITMIME"}, {"PIPELINING"}} {
		cityStory(t, 2, func(t *testing.T, w *town) {
			first := true
			all := w.customers(2, func(i int) *mx {
				return &mx{offers: offers, final: keepsC1(i), script: func(c *mxConn, line string) (string, bool) {
					if i == 1 && line == "DATA" && first {
						first = false
						time.Sleep(15 * time.Minute)
					}
					return "", false
				}}
			})
			asleep(w, "2\r\n")
			w.pass(12 * time.Minute)
			if got := all[1].bodies(); got != "2" {
				t.Fatalf("the other node has not taken over: %q", got)
			}
			w.pass(time.Hour)
			if got := all[1].bodies(); got != "2" {
				t.Fatalf("%v: the woken session sent it too: %q", offers, got)
			}
			w.left(spool.AccountQueue("c2"), 0)
		}, patient)
	}
}

// The other node is refused, so that the message is still there to be ended.
func TestASessionThatWakesAfterItsClaimDoesNotEndAMessage(t *testing.T) {
	body := strings.Repeat(strings.Repeat("x", 62)+"\r\n", 40_000) // 2.4 MiB
	for _, offers := range [][]string{{"8BITMIME"}, {"PIPELINING"}, allOffers} {
		cityStory(t, 2, func(t *testing.T, w *town) {
			all := w.customers(2, func(i int) *mx {
				return &mx{offers: offers, final: keepsC1(i), script: func(c *mxConn, line string) (string, bool) {
					return "drop", i == 1 && c.n == 2
				}}
			})
			w.net.narrow(8*3000, 0) // 14 minutes
			asleep(w, body)
			w.net.narrow(8_000_000, 0) // for connections from now on
			w.pass(20 * time.Minute)
			if n, conns := len(all[1].got()), all[1].connections(); n != 0 || conns != 2 {
				t.Fatalf("%v: %d arrived over %d connections; the woken session ended its message", offers, n, conns)
			}
			w.pass(time.Hour)
			if n := len(all[1].got()); n != 1 {
				t.Fatalf("%v: %d arrived", offers, n)
			}
			w.left(spool.AccountQueue("c2"), 0)
		}, patient)
	}
}

// What had left whole when the claim ended is believed; what had not is sent again.
func TestWhatHadLeftBeforeTheClaimEndedIsBelieved(t *testing.T) {
	body := strings.Repeat(strings.Repeat("x", 62)+"\r\n", 20_000)
	story(t, func(t *testing.T, w *world) {
		m := w.jansen(&mx{offers: allOffers, final: slow(20 * time.Second)})
		w.net.narrow(8*10_000, 0) // two minutes
		w.pusher.Pause(true)
		w.mail("jansen", "1\r\n")
		w.mail("jansen", body)
		w.pusher.Pause(false)
		w.pass(10 * time.Second)
		w.ahead.Store(int64(time.Hour))
		w.pass(45 * time.Second)
		if got := m.bodies(); got != "1" {
			t.Fatalf("%q", got)
		}
		w.pass(30 * time.Minute)
		w.left(jansensQueue, 0)
		if got := m.got(); len(got) != 2 || got[0].body != "1\r\n" || got[1].body != body {
			t.Fatalf("%d messages arrived", len(got))
		}
	}, func(c *Config) { c.DataTimeout = 30 * time.Minute })
}

// laggards have no bodies for a while.
type laggards struct {
	Rows
	lags atomic.Bool
	err  error
}

func (l *laggards) ReadSmall(m *spool.Message) ([]byte, error) {
	if l.lags.Load() {
		return nil, l.err
	}
	return l.Rows.ReadSmall(m)
}

func (l *laggards) Open(m *spool.Message) (io.ReadCloser, error) {
	if l.lags.Load() {
		return nil, l.err
	}
	return l.Rows.Open(m)
}

func TestABodyThatIsNotHereYetIsNobodysFault(t *testing.T) {
	missing := &mail.Error{Op: "spool", Kind: mail.Broken, Err: &mail.Error{Op: "read a body", Kind: mail.NotFound, Err: io.EOF}}
	for _, err := range []error{missing, mail.Fail(mail.Unavailable, "the log is closed")} {
		story(t, func(t *testing.T, w *world) {
			rows := &laggards{Rows: w.pusher.Rows, err: err}
			rows.lags.Store(true)
			w.stop()
			w.pusher.Rows, w.ended = rows, make(chan struct{})
			w.start()
			m := w.jansen(&mx{offers: []string{"8BITMIME"}})
			w.mail("jansen", "1\r\n")
			w.mail("jansen", strings.Repeat("2", session.SmallBody+1)+"\r\n")
			w.pass(time.Minute)
			for _, msg := range w.left(jansensQueue, 2) {
				if msg.Attempts != 0 || msg.To[0].LastReply.Text != "" || msg.RetryAt != 0 {
					t.Fatalf("it was put on the message's account: %+v", msg)
				}
			}
			if m.connections() != 1 || len(w.owed()) != 0 {
				t.Fatal(m.connections(), w.owed())
			}
			rows.lags.Store(false)
			w.pass(5 * time.Minute)
			if w.left(jansensQueue, 0); len(m.got()) != 2 {
				t.Fatal(m.bodies())
			}
		})
	}
}
