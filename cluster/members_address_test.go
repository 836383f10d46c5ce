package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/cluster/members/pki"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// stop shuts a node down gracefully.
func (tc *testCluster) stop(tn *testNode) {
	tc.t.Helper()
	if err := tn.Close(); err != nil {
		tc.t.Fatal(err)
	}
}

// withNewAddress gives a stopped node a new address, without starting it.
func (tc *testCluster) withNewAddress(tn *testNode) *testNode {
	tc.t.Helper()
	moved := &testNode{name: tn.name, address: tc.freeAddress(), disk: tn.disk}
	tc.nodes[tn.name] = moved
	return moved
}

// waitAddressKnown waits until the member records on all nodes have tn's address.
func (tc *testCluster) waitAddressKnown(tn *testNode) {
	tc.t.Helper()
	tc.eventually("all know where "+tn.name+" is", func() error {
		for _, r := range tc.nodes {
			if m, _, err := r.Membership().Member(tn.name); err != nil || m.Address != tn.address {
				return fmt.Errorf("%s thinks %s, %v", r.name, m.Address, err)
			}
		}
		return nil
	})
}

func TestANodeThatMovedWhileItWasOffIsFoundAgain(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		old := tc.followers()[0]
		tc.stop(old)
		tc.addAccount(tc.leader(), "jansen")
		moved := tc.withNewAddress(old)
		tc.start(moved)
		tc.waitAddressKnown(moved)
		if a, err := moved.Directory().Account("jansen"); err != nil || a == nil {
			t.Errorf("it does not have what came while it was off: %v, %v", a, err)
		}
		tc.waitConverged()
	})
}

// All nodes were down, and only one has kept its address. No leader can be elected until they have exchanged
// addresses.
func TestAMajorityThatMovedFindsItself(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		tc.waitConverged()
		stays := tc.leader()
		moved := tc.followers()
		for _, o := range append(moved, stays) {
			o.link.Close() // so that no node lingers for its peers
		}
		for _, o := range append(moved, stays) {
			tc.stop(o)
		}
		again := &testNode{name: stays.name, address: stays.address, disk: stays.disk}
		tc.nodes[stays.name] = again
		ready := make(chan error, 3)
		all := []*testNode{again, tc.withNewAddress(moved[0]), tc.withNewAddress(moved[1])}
		for _, o := range all {
			n, err := tc.open(tc.options(o))
			if err != nil {
				t.Fatal(err)
			}
			o.Node = n
			go func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				ready <- n.WaitReady(ctx)
			}()
		}
		for range all {
			if err := <-ready; err != nil {
				t.Fatal(err)
			}
		}
		for _, o := range all {
			tc.waitAddressKnown(o)
		}
		tc.waitConverged()
	})
}

// A copy of a data directory is started at another address. The original node keeps its membership and its mail.
func TestACopyElsewhereDoesNotTakeARunningNodesPlace(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		original := tc.followers()[0]
		copied := &testNode{name: original.name, address: tc.freeAddress(), disk: original.disk.CrashClone(vfs.CrashCloneCfg{})}
		n, err := tc.open(tc.options(copied))
		if err != nil {
			t.Fatal(err)
		}
		if err := n.advertiseAddress(t.Context()); authReason(err) != pki.DuplicateNode && (err == nil || !strings.Contains(err.Error(), "another process is already running as node")) {
			t.Errorf("the copy received %v", err)
		}
		for _, o := range tc.nodes {
			if at, _ := o.Node.address(original.name); at != original.address {
				t.Errorf("%s expects %s at %s, but it is at %s", o.name, original.name, at, original.address)
			}
			// Peers probe the registered address, even if they have had no recent contact with the node.
			if o != original {
				if err := o.applyAddressUpdate(t.Context(), addressUpdate{original.name, "copy", copied.address}, false); authReason(err) != pki.DuplicateNode {
					t.Errorf("%s says to the copy: %v", o.name, err)
				}
			}
		}
		if n.Leader() != "" {
			t.Errorf("the copy has the leader %s", n.Leader())
		}
		tc.addAccount(original, "jansen")
		tc.waitConverged()
	})
}

func authReason(err error) pki.Reason {
	if r := (*pki.AuthError)(nil); errors.As(err, &r) {
		return r.Reason
	}
	return ""
}
