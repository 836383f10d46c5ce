package delivery

import (
	"context"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestAQueueLeftByAKilledSessionIsPushedAtOnce(t *testing.T) {
	for _, c := range []struct {
		node, want string
		clustered  bool
	}{
		{"n1", "1", false},
		{"n1", "1", true},
		{"n2", "", true},    // the other node's session may still be running
		{"old", "1", false}, // the state was restored from that machine's backup
	} {
		node, want := c.node, c.want
		withFixture(t, func(t *testing.T, f *fixture) {
			m := f.addCustomer(&fakeMX{extensions: allExtensions})
			f.stop()
			f.enqueueFor("jansen", "1\r\n")
			claim := spool.Claim{Queue: customerQueue, Node: node, Session: 7, Until: mail.At(time.Now().Add(10 * time.Minute)), Cause: spool.CauseNew}
			if r, err := f.Claim(context.Background(), claim); err != nil || r.Denial != spool.Granted {
				t.Fatal(r, err)
			}
			f.done = make(chan struct{})
			if c.clustered {
				f.scheduler.Remote = unreachableRemote{}
			}
			f.start()
			f.advance(time.Second)
			if got := m.bodies(); got != want {
				t.Fatalf("claimed by %s: %q was pushed, want %q", node, got, want)
			}
			f.advance(10 * time.Minute)
			f.wantQueued(customerQueue, 0)
		})
	}
}

// unreachableRemote is a Remote that cannot reach any other node.
type unreachableRemote struct{}

func (unreachableRemote) Nodes() []RemoteNode { return nil }

func (unreachableRemote) Push(context.Context, string, Assignment, func()) (Report, error) {
	return Report{}, NotStarted(mail.Unavailable, "nobody answers")
}

func (unreachableRemote) FindOrphans(context.Context, string, []spool.QueueName) ([]spool.QueueName, string, error) {
	return nil, "", mail.Fail(mail.Unavailable, "nobody answers")
}
