package delivery

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// These tests check that what interrupts one route, or one message, leaves the rest alone (guarantee B34).

const (
	bob          = "bob@jansen.example"
	slowTransfer = 8 * time.Minute
)

// slowServer returns a server that takes slowTransfer for the messages that begin with "slow".
func slowServer() *fakeMX {
	return &fakeMX{onData: func(_ *mxConn, msg *receivedMessage) string {
		if strings.HasPrefix(msg.body, "slow") {
			time.Sleep(slowTransfer)
		}
		return "250 ok"
	}}
}

// addCloud gives bob a route of his own, and returns its server.
func (f *fixture) addCloud() *fakeMX {
	f.setDomain(directory.KindPush, "192.0.2.20")
	return f.serve("192.0.2.20:25", slowServer())
}

// actWithin repeats an action on a message, as the cluster does, and reports whether it was done in time.
func (f *fixture) actWithin(limit time.Duration, action spool.Action, id mail.ID) bool {
	c := spool.Act{Action: action, Items: []spool.Item{{Queue: customerQueue, ID: id}}, By: "op"}
	for start := time.Now(); time.Since(start) < limit; f.advance(20 * time.Millisecond) {
		if got := f.act(c); len(got.Busy) == 0 {
			return got.Done == 1
		}
	}
	return false
}

func (f *fixture) wantBodies(m *fakeMX, want string) {
	f.t.Helper()
	if got := m.bodies(); got != want {
		f.t.Fatalf("the server has %q, want %q", got, want)
	}
}

func TestMessageThatIsNotInTransitIsChangedAtOnce(t *testing.T) {
	for _, action := range []spool.Action{spool.ActRemove, spool.ActHold, spool.ActBounce} {
		withFixture(t, func(t *testing.T, f *fixture) {
			office, cloud := f.addCustomer(slowServer()), f.addCloud()
			slow := f.enqueueFor("jansen", "slow\r\n")
			unwanted := f.enqueueFor("jansen", "unwanted\r\n")
			f.enqueueFor("jansen", "last\r\n")
			f.advance(time.Second)
			if !f.actWithin(time.Second, action, unwanted) {
				t.Fatalf("%s waits for the transfer of another message", action)
			}
			if f.actWithin(15*time.Second, action, slow) {
				t.Fatalf("%s has changed a message in transit", action)
			}
			f.enqueueFor("jansen", "new\r\n", bob)
			f.advance(time.Second)
			f.wantBodies(cloud, "new")
			f.advance(time.Hour)
			f.wantBodies(office, "slow last")
			if n := office.connections(); n != 1 {
				t.Errorf("%s: %d connections", action, n)
			}
		})
	}
}

// The attempt for bob's route begins between the confirmation of the recall and the action.
func TestRecallAppliesToLaterAttempts(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(slowServer())
		f.setDomain(directory.KindPush, "192.0.2.20")
		f.enqueueFor("jansen", "slow\r\n")
		id := f.enqueueFor("jansen", "recalled\r\n", bob)
		f.advance(2 * time.Second)
		f.actWithin(time.Millisecond, spool.ActRemove, id)
		cloud := f.addCloud()
		f.trigger(customerQueue, spool.CauseOperator)
		f.advance(5 * time.Second)
		f.wantBodies(cloud, "")

		f.advance(10 * time.Second) // the operator has given up
		f.wantBodies(cloud, "recalled")
	})
}

func TestRecalledMessageWaitsBrieflyAfterItsSession(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		office := f.addCustomer(&fakeMX{onData: acceptAfter(2 * time.Second)})
		f.enqueueFor("jansen", "1\r\n")
		id := f.enqueueFor("jansen", "2\r\n")
		f.advance(time.Second)
		f.actWithin(time.Millisecond, spool.ActRemove, id)
		f.advance(9 * time.Second)
		f.wantBodies(office, "1")
		f.advance(4 * time.Second)
		f.wantBodies(office, "1 2")
	})
}

func TestHoldPreventsTheBounceOfARejectionThatAwaitsEvidence(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := slowServer()
		m.script = replyTo("RCPT TO:<nobody@", "550 5.1.1 user unknown")
		f.addWorkingCustomer(m)
		f.scheduler.Pause(true) // alone, the first message would bounce at once
		id := f.enqueueFor("jansen", "typo\r\n", "nobody@jansen.example")
		f.enqueueFor("jansen", "slow\r\n")
		f.scheduler.Pause(false)
		f.advance(time.Second)
		if !f.actWithin(time.Second, spool.ActHold, id) {
			t.Fatal("the message was not held")
		}
		f.advance(time.Hour)
		f.wantBounces(0)
		f.wantQueued(customerQueue, 1)
	})
}

func TestStoppingSessionDelaysNoOtherRoute(t *testing.T) {
	for _, reason := range []string{"time limit", "ATRN"} {
		withFixture(t, func(t *testing.T, f *fixture) {
			office, cloud := f.addCustomer(slowServer()), f.addCloud()
			f.enqueueFor("jansen", "slow\r\n")
			f.enqueueFor("jansen", "next\r\n")
			f.advance(2 * time.Minute)
			if reason == "ATRN" {
				if _, err := f.requestATRN(f.scheduler); mail.KindOf(err) != mail.Conflict {
					t.Fatalf("the client gets %v", err)
				}
			}
			f.enqueueFor("jansen", "new\r\n", bob)
			f.advance(time.Second)
			f.wantBodies(cloud, "new")
			f.advance(slowTransfer)
			f.wantBodies(office, "slow next")
			if n := office.connections(); n != 2 {
				t.Errorf("%s: %d connections, want a new one after the transfer", reason, n)
			}
		}, func(c *Config) {
			if reason == "time limit" {
				c.SessionLimit = time.Minute
			}
		})
	}
}

func TestMessageTimeLimitAbortsOnlyItsRoute(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(slowServer())
		cloud := f.addCloud()
		f.enqueueFor("jansen", "slow\r\n")
		f.advance(5 * time.Minute)
		f.enqueueFor("jansen", "slow\r\n", bob)
		f.advance(3 * time.Minute)
		left := f.wantQueued(customerQueue, 2)
		if left[0].To[0].Deferral.Interruptions != 1 || left[1].Attempts != 0 || cloud.connections() != 1 {
			t.Errorf("queued: %+v", left)
		}
		f.advance(5*time.Minute + time.Second)
		f.wantBodies(cloud, "slow")
	}, func(c *Config) {
		c.SessionLimit = time.Minute
		c.MessageLimit = 6 * time.Minute
	})
}

func TestHoldingTheQueueStopsEveryRoute(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(slowServer())
		cloud := f.addCloud()
		f.enqueueFor("jansen", "slow\r\n")
		f.advance(time.Second)
		hold := spool.HoldQueue{Queue: customerQueue, By: "op"}
		if err := f.apply(hold, hold.Apply); err != nil {
			t.Fatal(err)
		}
		f.advance(time.Second)
		f.enqueueFor("jansen", "new\r\n", bob)
		f.advance(time.Hour)
		f.wantBodies(cloud, "")
	})
}

func TestATRNConnectionDelaysNoOtherRoute(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		office, cloud := f.addFirewalledCustomer(slowServer()), f.addCloud()
		f.enqueueFor("jansen", "slow\r\n")
		f.advance(time.Minute)
		if _, err := f.requestATRN(f.scheduler, "jansen.example"); err != nil {
			t.Fatal(err)
		}
		f.advance(slowTransfer - time.Minute)
		f.enqueueFor("jansen", "new\r\n", bob)
		f.advance(time.Second)
		f.wantBodies(cloud, "new")

		f.enqueueFor("jansen", "slow\r\n", bob) // it outlasts the ATRN connection
		f.advance(2 * time.Minute)
		f.wantBodies(office, "slow")
		f.net.blackhole(customerAddr, false)
		pushed := f.serve(customerAddr, &fakeMX{})
		f.enqueueFor("jansen", "pushed\r\n")
		f.login("jansen")
		f.advance(time.Second)
		f.wantBodies(pushed, "pushed")
		f.advance(slowTransfer)
		f.wantBodies(cloud, "new slow")
		f.wantQueued(customerQueue, 0)
	})
}

func TestTimeLimitEndsASessionWithTwoBusyRoutes(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(slowServer())
		f.addCloud()
		for _, to := range []string{"info@jansen.example", bob} {
			for range 5 {
				f.enqueueFor("jansen", "slow\r\n", to)
			}
			f.advance(20 * time.Second)
		}
		first := f.accountQueue("jansen").Claim.Session
		f.advance(2 * slowTransfer)
		if c := f.accountQueue("jansen").Claim; c == nil || c.Session == first {
			t.Errorf("the claim is %+v", c)
		}
	}, func(c *Config) { c.SessionLimit = time.Minute })
}

func TestATRNClaimIsNoOrphanBeforeItsSessionStarts(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addFirewalledCustomer(&fakeMX{})
		f.enqueueFor("jansen", "1\r\n")
		f.advance(time.Minute)
		if _, err := f.scheduler.ClaimATRN(t.Context(), "jansen", nil); err != nil {
			t.Fatal(err)
		}
		if idle, err := f.scheduler.IdleQueues(t.Context(), []spool.QueueName{customerQueue}); err != nil || len(idle) > 0 {
			t.Errorf("idle queues: %v, %v", idle, err)
		}
	})
}
