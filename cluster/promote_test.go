package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"bsmtpd/cluster/bootstrap"
	"bsmtpd/cluster/pki"
)

// requestJoin asks the leader to admit a node, and does not start the node.
func (s *several) requestJoin(ctx context.Context, o *one) error {
	l := s.leader()
	token, err := l.NewToken(ctx, 1, time.Hour, "test")
	if err != nil {
		return err
	}
	h, opts := s.options(o)
	_, err = bootstrap.Join(ctx, h, bootstrap.JoinOptions{Dir: opts.Dir, Node: o.name, Address: l.address, Token: token.Text(), Advertise: opts.Listen, Version: "test"})
	return err
}

// The joining node answers status requests, but Raft's messages do not reach it.
func TestJoiningNodeWithoutStateGetsNoVote(t *testing.T) {
	s := newSeveral(t, 1, nil)
	l, o := s.leader(), &one{name: "n2", address: freeAddress(t), disk: vfs.NewCrashableMem()}
	s.eventually("n2 is admitted", func() error { return s.requestJoin(t.Context(), o) })
	h, opts := s.options(o)
	_, opts.transport = raft.NewInmemTransport("n2")
	isolated, err := Open(h, opts)
	if err != nil {
		t.Fatal(err)
	}
	defer isolated.Close()
	if got := isolated.protocol(); got != 1 {
		t.Errorf("without member records it proposes entries of version %d, at which an older member would stop", got)
	}
	hasRole := func(want string) error {
		if got := roleOf("n2", "", l.raft.GetConfiguration().Configuration()); got != want {
			return fmt.Errorf("n2 is a %s, want %s", got, want)
		}
		return nil
	}
	s.eventually("n2 answers", func() error {
		_, err := l.askStatus(t.Context(), "n2")
		return err
	})
	if l.upToDate("n2") {
		t.Fatal("a node with an empty log counts as up to date")
	}
	s.eventually("n2 has no vote", func() error { return hasRole(RoleLearner) })
	isolated.Close()
	s.nodes[o.name] = o
	s.start(o)
	s.eventually("n2 has a vote", func() error { return hasRole(RoleVoter) })
}

// A new node must not inherit the place of a removed node in the Raft configuration.
func TestJoinWaitsUntilNameLeavesRaftConfiguration(t *testing.T) {
	s := newSeveral(t, 1, nil)
	l, o := s.leader(), &one{name: "n2", address: freeAddress(t), disk: vfs.NewCrashableMem()}
	var token pki.Token
	s.eventually("a token", func() (err error) {
		token, err = l.NewToken(t.Context(), 1, time.Hour, "test")
		return err
	})
	// While the member list is marked as partial, the leader removes no server.
	complete := l.book.Load()
	partial := *complete
	partial.partial = true
	l.book.Store(&partial)
	if err := l.raft.AddNonvoter("n2", "n2", 0, changeTime).Error(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	h, opts := s.options(o)
	_, err := bootstrap.Join(ctx, h, bootstrap.JoinOptions{Dir: opts.Dir, Node: o.name, Address: l.address, Token: token.Text(), Advertise: opts.Listen, Version: "test"})
	if err == nil {
		t.Fatal("n2 was admitted while its name was in the Raft configuration")
	}
	l.book.CompareAndSwap(&partial, complete)
	s.eventually("n2 is admitted", func() error { return s.requestJoin(t.Context(), o) })
}
