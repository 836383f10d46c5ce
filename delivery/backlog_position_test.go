package delivery

import (
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// recordCounter counts the message records that are read.
type recordCounter struct {
	State
	records atomic.Int64
}

func (c *recordCounter) Messages(queue spool.QueueName, after mail.ID, err *error) iter.Seq[spool.Message] {
	return func(yield func(spool.Message) bool) {
		for m := range c.State.Messages(queue, after, err) {
			c.records.Add(1)
			if !yield(m) {
				return
			}
		}
	}
}

func TestNewMailSkipsALongBacklogAndKeepsItsRetry(t *testing.T) {
	const backlog = 3 * session.MaxPageMessages
	withFixture(t, func(t *testing.T, f *fixture) {
		f.stop()
		state := &recordCounter{State: f.scheduler.State}
		f.scheduler.State = state
		f.done = make(chan struct{})
		f.start()
		var hasRoom atomic.Bool
		m := f.addCustomer(&fakeMX{extensions: allExtensions, script: func(_ *mxConn, line string) (string, bool) {
			return "452 4.2.2 mailbox full", strings.HasPrefix(line, "RCPT TO:<dirk@") && !hasRoom.Load()
		}})
		f.scheduler.Pause(true)
		for range backlog {
			f.enqueueFor("jansen", "old\r\n", "dirk@jansen.example")
		}
		f.scheduler.Pause(false)
		f.advance(18 * time.Minute)
		hasRoom.Store(true)

		before := state.records.Load()
		f.enqueueFor("jansen", "new\r\n", "anna@jansen.example")
		f.advance(time.Second)
		if n := state.records.Load() - before; n > 2 || m.bodies() != "new" {
			t.Errorf("%d records were read, and %q arrived", n, m.bodies())
		}
		f.advance(3 * time.Minute)
		f.wantQueued(customerQueue, 0)
	})
}

func TestSteadyNewMailDoesNotPostponeOutboundMailWhoseHoldHasEnded(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addTwoMXHosts(&fakeMX{extensions: allExtensions}, nil)
		send := func() {
			f.enqueue(failoverQueue, mail.Envelope{From: "sender@example.net"}, "x\r\n", "a@world.example")
		}
		f.scheduler.Pause(true)
		f.copies = []spool.Copy{{Hold: &spool.Hold{By: "op", Until: f.now().Add(5 * time.Minute)}}}
		for range 2 * session.MaxPageMessages {
			send()
		}
		f.copies = nil
		f.scheduler.Pause(false)
		for range 25 {
			send()
			f.advance(time.Minute)
		}
		f.wantQueued(failoverQueue, 0)
	})
}
