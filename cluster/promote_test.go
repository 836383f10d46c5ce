package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/members/bootstrap"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/test/crashfs"
)

// requestJoin asks the leader to admit a node, and does not start the node.
func (tc *testCluster) requestJoin(ctx context.Context, tn *testNode) error {
	l := tc.leader()
	token, err := l.NewToken(ctx, 1, time.Hour, "test")
	if err != nil {
		return err
	}
	h, opts := tc.options(tn)
	_, err = bootstrap.Join(ctx, h, bootstrap.JoinOptions{Dir: opts.Dir, Node: tn.name, Address: l.address, Token: token.Text(), Advertise: opts.Listen, Version: "test"})
	return err
}

// The joining node answers status requests, but Raft's messages do not reach it.
func TestJoiningNodeWithoutStateGetsNoVote(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, nil)
		l, o := tc.leader(), &testNode{name: "n2", address: tc.freeAddress(), disk: crashfs.New()}
		tc.eventually("n2 is admitted", func() error { return tc.requestJoin(t.Context(), o) })
		h, opts := tc.options(o)
		_, opts.transport = raft.NewInmemTransport("n2")
		isolated, err := tc.open(h, opts)
		if err != nil {
			t.Fatal(err)
		}
		defer isolated.Close()
		if got := isolated.entryProtocol(); got != 0 {
			t.Errorf("without member records it proposes entries of version %d, at which an older member would stop", got)
		}
		hasRole := func(want string) error {
			if got := roleOf("n2", "", l.raft.GetConfiguration().Configuration()); got != want {
				return fmt.Errorf("n2 is a %s, want %s", got, want)
			}
			return nil
		}
		tc.eventually("n2 answers", func() error {
			_, err := l.fetchStatus(t.Context(), "n2")
			return err
		})
		if l.isUpToDate("n2") {
			t.Fatal("a node with an empty log counts as up to date")
		}
		tc.eventually("n2 has no vote", func() error { return hasRole(RoleLearner) })
		isolated.Close()
		tc.nodes[o.name] = o
		tc.start(o)
		tc.eventually("n2 has a vote", func() error { return hasRole(RoleVoter) })
	})
}

// A new node must not inherit the place of a removed node in the Raft configuration.
func TestJoinWaitsUntilNameLeavesRaftConfiguration(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, nil)
		l, o := tc.leader(), &testNode{name: "n2", address: tc.freeAddress(), disk: crashfs.New()}
		var token pki.Token
		tc.eventually("a token", func() (err error) {
			token, err = l.NewToken(t.Context(), 1, time.Hour, "test")
			return err
		})
		// While the member list is marked as partial, the leader removes no server.
		complete := l.view.Load()
		partial := *complete
		partial.partial = true
		l.view.Store(&partial)
		if err := l.raft.AddNonvoter("n2", "n2", 0, configChangeTimeout).Error(); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		h, opts := tc.options(o)
		_, err := bootstrap.Join(ctx, h, bootstrap.JoinOptions{Dir: opts.Dir, Node: o.name, Address: l.address, Token: token.Text(), Advertise: opts.Listen, Version: "test"})
		if err == nil {
			t.Fatal("n2 was admitted while its name was in the Raft configuration")
		}
		l.view.CompareAndSwap(&partial, complete)
		tc.eventually("n2 is admitted", func() error { return tc.requestJoin(t.Context(), o) })
	})
}
