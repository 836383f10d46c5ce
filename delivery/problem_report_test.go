package delivery

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The server rejects one sender's mail because of this relay's IP address, but accepts other senders. It must not
// be reported as rejecting all mail.
func TestOneDeferredMessageReportsNoProblem(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = replyTo("MAIL FROM:<sender", "550 5.7.23 SPF check failed")
		f.addCustomer(m)
		f.markRouteChanged()
		f.enqueueFor("jansen", "1\r\n")
		f.advance(3 * time.Hour)
		f.wantQueued(customerQueue, 1)
		f.wantAlert(false)
	})
}

// The server rejects only mail with forged senders. It must not be reported as rejecting all mail, however long no
// other mail arrives.
func TestForgedMailReportsNoProblem(t *testing.T) {
	for from, reply := range map[mail.Address]string{"anna@bank.example": "550 5.7.23 SPF check failed", "info@jansen.example": "553 5.7.1 Sender address rejected: not logged in",
		"anna@gone.example": "554 5.3.5 Local configuration error"} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.addCustomer(&fakeMX{extensions: allExtensions, script: func(c *mxConn, line string) (string, bool) {
				if strings.HasPrefix(line, "MAIL FROM:<"+string(from)) {
					return reply, true
				}
				return acceptOnly("info")(c, line) // postmaster is rejected too
			}})
			f.scheduler.Pause(true)
			f.enqueue(customerQueue, mail.Envelope{From: from}, "forged\r\n", "info@jansen.example")
			f.enqueueFor("jansen", "1\r\n")
			f.scheduler.Pause(false)
			for range 5 {
				f.advance(time.Hour)
				if problem := f.problem(customerQueue); problem != nil {
					t.Fatalf("%s: %+v", reply, problem)
				}
			}
			f.wantQueued(customerQueue, 1)
		})
	}
}

// Delivery results are committed before the server's status, so that a shutdown during a slow status update causes
// no duplicates.
func TestResultsAreRecordedBeforeProblemIsCleared(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var fixed atomic.Bool
		f.addCustomer(&fakeMX{extensions: allExtensions, script: func(c *mxConn, line string) (string, bool) {
			return "530 5.7.1 Client was not authenticated", !fixed.Load() && strings.HasPrefix(line, "MAIL")
		}})
		f.enqueueFor("jansen", "1\r\n")
		f.advance(time.Minute)
		fixed.Store(true)
		left := -1
		f.onCommand = func(command any) {
			if b, ok := command.(spool.SetProblem); ok && b.Rejection == nil {
				left = len(f.messages(customerQueue))
			}
		}
		f.login("jansen")
		f.advance(time.Minute)
		if left != 0 {
			t.Fatal(left, "messages would be sent again")
		}
	}, func(c *Config) { c.ReportInterval = time.Second })
}

// A server with a failed user database defers all mail for hours and then rejects every user. Deferrals must not
// count as rejections, and an attempt with many recipients counts only once.
func TestDeferralsDoNotCountAsRejections(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var phase atomic.Int32
		m.script = func(c *mxConn, line string) (string, bool) {
			switch {
			case phase.Load() == 1 && strings.HasPrefix(line, "RCPT"):
				return "451 4.3.0 lookup failure", true
			case phase.Load() == 2:
				return acceptOnly()(c, line)
			}
			return "", false
		}
		f.addCustomer(m)
		f.enqueueFor("jansen", "yesterday\r\n")
		f.advance(time.Hour)
		phase.Store(1)
		f.enqueueFor("jansen", "1\r\n")
		f.advance(4 * time.Hour)
		phase.Store(2)
		var all []string
		for i := range 10 {
			all = append(all, fmt.Sprintf("%d@jansen.example", i))
		}
		f.enqueueFor("jansen", "2\r\n", all...)
		f.advance(15 * time.Minute)
		f.wantQueued(customerQueue, 2)
		f.advance(5 * time.Minute)
		if left := f.messages(customerQueue); len(left) == 0 || left[len(left)-1].Attempts > 2 {
			t.Fatalf("%+v", left)
		}
		phase.Store(0)
		f.advance(time.Hour)
		if f.wantQueued(customerQueue, 0); m.bodies() != "yesterday 1 2" {
			t.Fatal(m.bodies(), len(f.pendingDSNs()))
		}
	})
}
