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

// stallSecondNode simulates n2 being frozen, as by SIGSTOP, while it delivers the queue of c2. It can neither renew
// its claim nor receive RPCs. A slow receiver simulates the frozen writer.
func stallSecondNode(f *clusterFixture, body string) {
	f.t.Helper()
	f.enqueueFor("c1", "1\r\n") // keeps n1 busy for a long time
	f.advance(time.Second)
	f.enqueueFor("c2", body)
	f.advance(5 * time.Second)
	if running := f.countSessions(); running["n1"] != 1 || running["n2"] != 1 {
		f.t.Fatal(running)
	}
	f.nodes["n2"].partition()
}

func withLongTimeouts(c *Config) {
	c.Sessions, c.CommandTimeout, c.DataTimeout = 2, time.Hour, 2*time.Hour
}

func stallFirstCustomer(i int) func(*mxConn, *receivedMessage) string {
	if i == 0 {
		return acceptAfter(100 * time.Minute)
	}
	return nil
}

func TestASessionThatWakesAfterItsClaimBeginsNoBody(t *testing.T) {
	for _, offers := range [][]string{{"8BITMIME"}, {"PIPELINING"}} {
		withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
			first := true
			all := f.addCustomers(2, func(i int) *fakeMX {
				return &fakeMX{extensions: offers, onData: stallFirstCustomer(i), script: func(c *mxConn, line string) (string, bool) {
					if i == 1 && line == "DATA" && first {
						first = false
						time.Sleep(15 * time.Minute)
					}
					return "", false
				}}
			})
			stallSecondNode(f, "2\r\n")
			f.advance(12 * time.Minute)
			if got := all[1].bodies(); got != "2" {
				t.Fatalf("the other node has not taken over: %q", got)
			}
			f.advance(time.Hour)
			if got := all[1].bodies(); got != "2" {
				t.Fatalf("%v: the woken session sent it too: %q", offers, got)
			}
			f.wantQueued(spool.AccountQueue("c2"), 0)
		}, withLongTimeouts)
	}
}

// The server drops the other node's connection, so the message is still queued when the stalled session could
// complete it.
func TestASessionThatWakesAfterItsClaimDoesNotEndAMessage(t *testing.T) {
	body := strings.Repeat(strings.Repeat("x", 62)+"\r\n", 40_000) // 2.4 MiB
	for _, offers := range [][]string{{"8BITMIME"}, {"PIPELINING"}, allExtensions} {
		withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
			all := f.addCustomers(2, func(i int) *fakeMX {
				return &fakeMX{extensions: offers, onData: stallFirstCustomer(i), script: func(c *mxConn, line string) (string, bool) {
					return "drop", i == 1 && c.n == 2
				}}
			})
			f.net.setBandwidth(8*3000, 0) // the body takes 14 minutes
			stallSecondNode(f, body)
			f.net.setBandwidth(8_000_000, 0) // applies only to new connections
			f.advance(20 * time.Minute)
			if n, conns := len(all[1].received()), all[1].connections(); n != 0 || conns != 2 {
				t.Fatalf("%v: %d arrived over %d connections; the woken session ended its message", offers, n, conns)
			}
			f.advance(time.Hour)
			if n := len(all[1].received()); n != 1 {
				t.Fatalf("%v: %d arrived", offers, n)
			}
			f.wantQueued(spool.AccountQueue("c2"), 0)
		}, withLongTimeouts)
	}
}

// A message that was fully sent before the claim expired is recorded as delivered. A partially sent one is sent
// again.
func TestMailSentBeforeClaimExpiryIsRecorded(t *testing.T) {
	body := strings.Repeat(strings.Repeat("x", 62)+"\r\n", 20_000)
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions, onData: acceptAfter(20 * time.Second)})
		f.net.setBandwidth(8*10_000, 0) // the body takes two minutes
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "1\r\n")
		f.enqueueFor("jansen", body)
		f.scheduler.Pause(false)
		f.advance(10 * time.Second)
		f.clockSkew.Store(int64(time.Hour))
		f.advance(45 * time.Second)
		if got := m.bodies(); got != "1" {
			t.Fatalf("%q", got)
		}
		f.advance(30 * time.Minute)
		f.wantQueued(customerQueue, 0)
		if got := m.received(); len(got) != 2 || got[0].body != "1\r\n" || got[1].body != body {
			t.Fatalf("%d messages arrived", len(got))
		}
	}, func(c *Config) { c.DataTimeout = 30 * time.Minute })
}

// laggingState is a State whose body reads fail with err while lagging is set.
type laggingState struct {
	State
	lagging atomic.Bool
	err     error
}

func (l *laggingState) ReadSmall(m *spool.Message) ([]byte, error) {
	if l.lagging.Load() {
		return nil, l.err
	}
	return l.State.ReadSmall(m)
}

func (l *laggingState) Open(m *spool.Message) (io.ReadCloser, error) {
	if l.lagging.Load() {
		return nil, l.err
	}
	return l.State.Open(m)
}

func TestUnreplicatedBodyDoesNotCountAsAttempt(t *testing.T) {
	missing := &mail.Error{Op: "spool", Kind: mail.Broken, Err: &mail.Error{Op: "read a body", Kind: mail.NotFound, Err: io.EOF}}
	for _, err := range []error{missing, mail.Fail(mail.Unavailable, "the log is closed")} {
		withFixture(t, func(t *testing.T, f *fixture) {
			state := &laggingState{State: f.scheduler.State, err: err}
			state.lagging.Store(true)
			f.stop()
			f.scheduler.State, f.done = state, make(chan struct{})
			f.start()
			m := f.addCustomer(&fakeMX{extensions: []string{"8BITMIME"}})
			f.enqueueFor("jansen", "1\r\n")
			f.enqueueFor("jansen", strings.Repeat("2", session.MaxSmallBody+1)+"\r\n")
			f.advance(time.Minute)
			for _, msg := range f.wantQueued(customerQueue, 2) {
				if msg.Attempts != 0 || msg.To[0].LastReply.Text != "" || msg.RetryAt != 0 {
					t.Fatalf("it was put on the message's account: %+v", msg)
				}
			}
			if m.connections() != 1 || len(f.pendingDSNs()) != 0 {
				t.Fatal(m.connections(), f.pendingDSNs())
			}
			state.lagging.Store(false)
			f.advance(5 * time.Minute)
			if f.wantQueued(customerQueue, 0); len(m.received()) != 2 {
				t.Fatal(m.bodies())
			}
		})
	}
}
