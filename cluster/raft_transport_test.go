package cluster

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// The leader's disk stalls indefinitely, as a full disk does until space is freed. The other nodes continue without
// it, and it later returns as a follower.
func TestLeaderWithStalledDiskIsReplaced(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		tc.addAccount(tc.leader(), "jansen")
		l := tc.leader()
		others := tc.followers()
		release := l.slow.stall()
		defer release()
		go l.sendMail(t.Context(), "stuck", "jansen")
		start := time.Now()
		tc.eventually("another node takes mail", func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if time.Since(start) > time.Minute {
				t.Fatal("the others wait for the leader")
			}
			_, err := others[0].sendMail(ctx, "goes on", "jansen")
			return err
		})
		if l.name == others[0].Leader() {
			t.Error("it leads")
		}
		release()
		tc.eventually("it is one of them again", func() error {
			if l.IsLeader() {
				return errors.New("it leads still")
			}
			return l.Barrier(t.Context())
		})
		tc.waitConverged()
	})
}

// Batches sent to the previous leader wait for the new leader's first entry, so that entry must not queue behind
// them.
func TestANewLeaderDoesNotWaitForWhatWentToTheLastOne(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, func(o *Options) { o.ApplyTimeout = time.Hour })
		tc.addAccount(tc.leader(), "jansen")
		l := tc.leader()
		release := l.slow.stall()
		defer release()
		for _, o := range tc.followers() {
			go o.sendMail(t.Context(), "on its way", "jansen")
		}
		tc.eventually("another node leads, and takes mail", func() error {
			for _, o := range tc.nodes {
				if o != l && o.leaderReady.Load() {
					_, err := o.sendMail(t.Context(), "goes on", "jansen")
					return err
				}
			}
			return errors.New("nobody has begun to")
		})
	})
}

// fakeSnapshot is an invalid snapshot stream that signals when it is closed.
type fakeSnapshot struct {
	io.Reader
	closed chan struct{}
}

func (r *fakeSnapshot) Close() error {
	close(r.closed)
	return nil
}

// Each snapshot costs the leader a scan of its whole state. A rejected snapshot is closed and not retried
// immediately, and the wait ends when the node loses leadership.
func TestRejectedSnapshotBacksOff(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 2, nil)
		l, f := tc.leader(), tc.followers()[0]
		_, term := l.leaderAndTerm()
		snap := &fakeSnapshot{strings.NewReader("no rows"), make(chan struct{})}
		req := raft.InstallSnapshotRequest{ProtocolVersion: 3, ID: []byte(l.name), Addr: []byte(l.name), SnapshotVersion: 1, Term: term,
			LastLogIndex: 1 << 40, LastLogTerm: term, Size: 7, Configuration: raft.EncodeConfiguration(l.raft.GetConfiguration().Configuration())}
		sent := make(chan error, 1)
		go func() {
			var resp raft.InstallSnapshotResponse
			sent <- (&guardedTransport{l.trans, l.Node}).InstallSnapshot(raft.ServerID(f.name), raft.ServerAddress(f.name), &req, &resp, snap)
		}()
		<-snap.closed
		select {
		case err := <-sent:
			t.Fatalf("it would be sent again at once after %v", err)
		case <-time.After(minSnapshotBackoff / 10):
		}
		tc.eventually("the other leads", func() error {
			if _, now := l.leaderAndTerm(); now != term { // on a busy machine an election may already have happened
				return nil
			}
			return l.TransferLeadership(t.Context(), f.name)
		})
		if err := <-sent; err == nil || !strings.Contains(err.Error(), "unrecognized file format") {
			t.Errorf("the reason is not known: %v", err)
		}

		var r snapshotBackoff
		var pauses []time.Duration
		for range 9 {
			pauses = append(pauses, r.next("n2", true))
		}
		if pauses[0] != minSnapshotBackoff || pauses[1] != 2*minSnapshotBackoff || pauses[8] != maxSnapshotBackoff {
			t.Errorf("it waits %v", pauses)
		}
		r.next("n2", false)
		if again := r.next("n2", true); again != minSnapshotBackoff {
			t.Errorf("the backoff after a successful snapshot is %v, want the minimum", again)
		}
	})
}

// Otherwise the leader would poll every removed node once a second for the rest of its term.
func TestSnapshotRetryEndsForRemovedNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		l := newTestCluster(t, 1, nil).leader()
		_, term := l.leaderAndTerm()
		done := make(chan struct{})
		go func() {
			defer close(done)
			l.awaitSnapshotRetry("n9", term, time.Hour, nil)
		}()
		select {
		case <-done:
		case <-time.After(time.Minute):
			t.Error("it is waited for")
		}
	})
}
