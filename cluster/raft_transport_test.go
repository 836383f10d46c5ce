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

// The leader's disk stands still, as a full one does while somebody makes room: for as
// long as that takes. The others go on without it, and it comes back as one of them.
func TestALeaderWhoseDiskStandsStillIsNotWaitedFor(t *testing.T) {
	s := newSeveral(t, 3, nil)
	l := s.leader()
	s.account(l, "jansen")
	others := s.followers()
	release := l.slow.stalled()
	defer release()
	go l.mail(t.Context(), "stuck", "jansen")
	began := time.Now()
	s.eventually("another node takes mail", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if time.Since(began) > time.Minute {
			t.Fatal("the others wait for the leader")
		}
		_, err := others[0].mail(ctx, "goes on", "jansen")
		return err
	})
	if l.name == others[0].Leader() {
		t.Error("it leads")
	}
	release()
	s.eventually("it is one of them again", func() error {
		if l.IsLeader() {
			return errors.New("it leads still")
		}
		return l.Barrier(t.Context())
	})
	s.equal()
}

// What went to the last leader waits for the first entry of the next one, which must not
// stand in the same line.
func TestANewLeaderDoesNotWaitForWhatWentToTheLastOne(t *testing.T) {
	s := newSeveral(t, 3, func(o *Options) { o.ApplyTimeout = time.Hour })
	l := s.leader()
	s.account(l, "jansen")
	release := l.slow.stalled()
	defer release()
	for _, o := range s.followers() {
		go o.mail(t.Context(), "on its way", "jansen")
	}
	s.eventually("another node leads, and takes mail", func() error {
		for _, o := range s.nodes {
			if o != l && o.leads.Load() {
				_, err := o.mail(t.Context(), "goes on", "jansen")
				return err
			}
		}
		return errors.New("nobody has begun to")
	})
}

// rowsSent is a copy of all rows that a follower cannot take.
type rowsSent struct {
	io.Reader
	closed chan struct{}
}

func (r *rowsSent) Close() error {
	close(r.closed)
	return nil
}

// Each copy of all rows costs the leader a look at all of them. One that is refused is
// not made again at once, and not kept either; and who does not lead any more sends none.
func TestAFollowerThatRefusesTheRowsIsNotSentThemAgainAtOnce(t *testing.T) {
	s := newSeveral(t, 2, nil)
	l, f := s.leader(), s.followers()[0]
	_, term := l.leader()
	rows := &rowsSent{strings.NewReader("no rows"), make(chan struct{})}
	req := raft.InstallSnapshotRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte(l.name), Addr: []byte(l.name)}, SnapshotVersion: 1, Term: term,
		LastLogIndex: 1 << 40, LastLogTerm: term, Size: 7, Configuration: raft.EncodeConfiguration(l.raft.GetConfiguration().Configuration())}
	sent := make(chan error, 1)
	go func() {
		var resp raft.InstallSnapshotResponse
		sent <- (&raftPort{l.trans, l.Node}).InstallSnapshot(raft.ServerID(f.name), raft.ServerAddress(f.name), &req, &resp, rows)
	}()
	<-rows.closed
	select {
	case err := <-sent:
		t.Fatalf("it would be sent again at once after %v", err)
	case <-time.After(refusedPause / 10):
	}
	s.eventually("the other leads", func() error {
		if _, now := l.leader(); now != term { // on a busy machine it may have come to that by itself
			return nil
		}
		return l.Transfer(t.Context(), f.name)
	})
	if err := <-sent; err == nil || !strings.Contains(err.Error(), "unrecognized file format") {
		t.Errorf("the reason is not known: %v", err)
	}

	var r refused
	var pauses []time.Duration
	for range 9 {
		pauses = append(pauses, r.count("n2", true))
	}
	if pauses[0] != refusedPause || pauses[1] != 2*refusedPause || pauses[8] != refusedMost {
		t.Errorf("it waits %v", pauses)
	}
	r.count("n2", false)
	if again := r.count("n2", true); again != refusedPause {
		t.Errorf("after one that was taken it waits %v", again)
	}
}

// Else each would be asked every second for as long as this node leads.
func TestANodeThatWasRemovedIsNotWaitedForWithTheRows(t *testing.T) {
	l := newSeveral(t, 1, nil).leader()
	_, term := l.leader()
	done := make(chan struct{})
	go func() {
		defer close(done)
		l.awaitTaker("n9", term, time.Hour, nil)
	}()
	select {
	case <-done:
	case <-time.After(time.Minute):
		t.Error("it is waited for")
	}
}
