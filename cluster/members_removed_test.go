package cluster

import (
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/members/pki"
)

// failureAfterStart starts a node, and returns the error with which it has stopped after a few checks, or nil.
func (tc *testCluster) failureAfterStart(tn *testNode) error {
	n, err := tc.open(tc.options(tn))
	if err != nil {
		return err
	}
	defer n.Close()
	time.Sleep(5 * removalCheckInterval)
	return n.Failed()
}

func TestNodeThatAppliedItsRemovalDoesNotStart(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 2, nil)
		l, removed := tc.leader(), tc.followers()[0]
		if err := removed.remove(t, removed, false); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if err := removed.Failed(); err != nil {
			t.Error("the running node has stopped:", err)
		}
		removed.Close()
		l.Close()
		if _, err := tc.open(tc.options(removed)); !errors.Is(err, ErrRemoved) {
			t.Errorf("got %v, want ErrRemoved", err)
		}
	})
}

func TestNodeThatWasRemovedWhileDownStops(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		l, removed := tc.leader(), tc.followers()[0]
		time.Sleep(2 * reconcileInterval) // the peers file is saved
		tc.crash(removed, 1)
		if err := l.remove(t, removed, false); err != nil {
			t.Fatal(err)
		}
		delete(tc.nodes, removed.name)
		if err := tc.failureAfterStart(removed); !errors.Is(err, ErrRemoved) {
			t.Errorf("got %v, want ErrRemoved", err)
		}
		tc.join(removed.name)
		if err := tc.failureAfterStart(removed); !errors.Is(err, ErrRemoved) {
			t.Errorf("after its name was reused: got %v, want ErrRemoved", err)
		}
		for _, tn := range tc.nodes {
			tn.Close()
		}
		if err := tc.failureAfterStart(removed); err != nil {
			t.Errorf("it stops although no peer responds: %v", err)
		}
	})
}

// A node has rejoined under its old name. A peer that knows only of the removal rejects it as revoked.
func TestLaggingPeerDoesNotStopAMember(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 4, nil)
		l, others := tc.leader(), tc.followers()
		lagging, old := others[0], others[1]
		if err := l.remove(t, old, false); err != nil {
			t.Fatal(err)
		}
		old.Close()
		delete(tc.nodes, old.name)
		tc.waitConverged()
		lagging.Close()
		delete(tc.nodes, lagging.name)
		rejoined := tc.join(old.name)
		for _, tn := range tc.nodes {
			tn.Close()
		}
		var err error
		for _, tn := range []*testNode{lagging, rejoined} {
			if tn.Node, err = tc.open(tc.options(tn)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(5 * removalCheckInterval)
		_, err = rejoined.fetchStatus(t.Context(), lagging.name)
		if rejection, ok := errors.AsType[*pki.AuthError](err); !ok || rejection.Reason != pki.Revoked {
			t.Fatalf("the lagging peer answers %v", err)
		}
		if err := rejoined.Failed(); err != nil {
			t.Error(err)
		}
	})
}

// One peer has a newer member list without this node, as it could on an abandoned branch of the log.
func TestPeerThatAcceptsANodeOutweighsOneThatRejectsIt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		nodes := slices.Collect(maps.Values(tc.nodes))
		member, forked := nodes[0], nodes[1]
		peers := *forked.view.Load().peers
		peers.Applied += 1000
		peers.Members = slices.DeleteFunc(slices.Clone(peers.Members), func(p datadir.Peer) bool { return p.Node == member.name })
		forked.view.Store(viewFromPeers(&peers))
		if err := member.askPeersAboutRemoval(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
