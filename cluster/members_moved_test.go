package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/cluster/pki"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// off ends a node in order.
func (s *several) off(o *one) {
	s.t.Helper()
	if err := o.Close(); err != nil {
		s.t.Fatal(err)
	}
}

// elsewhere starts a node that was off at another address.
func (s *several) elsewhere(o *one) *one {
	s.t.Helper()
	moved := &one{name: o.name, address: freeAddress(s.t), disk: o.disk}
	s.nodes[o.name] = moved
	return moved
}

// known waits until every node's rows say where a node is.
func (s *several) known(o *one) {
	s.t.Helper()
	s.eventually("all know where "+o.name+" is", func() error {
		for _, r := range s.nodes {
			if m, _, err := r.Roster().Member(o.name); err != nil || m.Address != o.address {
				return fmt.Errorf("%s thinks %s, %v", r.name, m.Address, err)
			}
		}
		return nil
	})
}

func TestANodeThatMovedWhileItWasOffIsFoundAgain(t *testing.T) {
	s := newSeveral(t, 3, nil)
	old := s.followers()[0]
	s.off(old)
	s.account(s.leader(), "jansen")
	moved := s.elsewhere(old)
	s.start(moved)
	s.known(moved)
	if a, err := moved.Directory().Account("jansen"); err != nil || a == nil {
		t.Errorf("it does not have what came while it was off: %v, %v", a, err)
	}
	s.equal()
}

// All were off, and only one is where it was: nobody can lead before they have told each
// other where they are.
func TestAMajorityThatMovedFindsItself(t *testing.T) {
	s := newSeveral(t, 3, nil)
	s.equal()
	stays := s.leader()
	moved := s.followers()
	for _, o := range append(moved, stays) {
		o.link.Close() // nobody waits for the others
	}
	for _, o := range append(moved, stays) {
		s.off(o)
	}
	again := &one{name: stays.name, address: stays.address, disk: stays.disk}
	s.nodes[stays.name] = again
	begun := make(chan error, 3)
	all := []*one{again, s.elsewhere(moved[0]), s.elsewhere(moved[1])}
	for _, o := range all {
		n, err := Open(s.options(o))
		if err != nil {
			t.Fatal(err)
		}
		o.Node = n
		go func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			begun <- n.WaitReady(ctx)
		}()
	}
	for range all {
		if err := <-begun; err != nil {
			t.Fatal(err)
		}
	}
	for _, o := range all {
		s.known(o)
	}
	s.equal()
}

// Somebody copies a data directory and starts it elsewhere: the node that runs keeps its
// place, and its mail.
func TestACopyElsewhereDoesNotTakeARunningNodesPlace(t *testing.T) {
	s := newSeveral(t, 3, nil)
	real := s.followers()[0]
	copied := &one{name: real.name, address: freeAddress(t), disk: real.disk.CrashClone(vfs.CrashCloneCfg{})}
	n, err := Open(s.options(copied))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	if err := n.sayWhere(t.Context()); trustReason(err) != pki.DuplicateNode && (err == nil || !strings.Contains(err.Error(), "another process is already running as node")) {
		t.Errorf("the copy was told %v", err)
	}
	for _, o := range s.nodes {
		if at, _ := o.Node.address(real.name); at != real.address {
			t.Errorf("%s looks for %s at %s, and it is at %s", o.name, real.name, at, real.address)
		}
		// The others ask at the address, even if nothing was heard from the node for long.
		if o != real {
			if err := o.hearMoved(t.Context(), moving{real.name, "copy", copied.address}, false); trustReason(err) != pki.DuplicateNode {
				t.Errorf("%s says to the copy: %v", o.name, err)
			}
		}
	}
	if n.Leader() != "" {
		t.Errorf("the copy has the leader %s", n.Leader())
	}
	s.account(real, "jansen")
	s.equal()
}

func trustReason(err error) pki.Reason {
	if r := (*pki.AuthError)(nil); errors.As(err, &r) {
		return r.Reason
	}
	return ""
}
