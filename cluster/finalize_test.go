package cluster

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/move"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/test/crashfs"
)

// diskOfPreviousRelease returns a disk with an empty data directory of node n1 at the previous protocol version.
func diskOfPreviousRelease(t *testing.T) *crashfs.FS {
	disk := crashfs.New()
	id := datadir.Identity{Format: datadir.Format, Cluster: "0123456789abcdef", Node: "n1", Protocol: machine.PreviousProtocol}
	if _, err := datadir.Create(host.Host{FS: host.MemFS(disk)}, "/data", id); err != nil {
		t.Fatal(err)
	}
	return disk
}

// newUpgradedCluster returns three nodes in the rollback window.
func newUpgradedCluster(t *testing.T, tweak func(*Options)) *testCluster {
	tc := newTestCluster(t, 0, tweak)
	tc.nodes["n1"] = &testNode{name: "n1", address: tc.freeAddress(), disk: diskOfPreviousRelease(t)}
	tc.start(tc.nodes["n1"])
	tc.join("n2")
	tc.join("n3")
	return tc
}

// checkProtocol returns an error unless the node's state, directory and new entries all have the given version.
func checkProtocol(n *Node, want int) error {
	active, activeErr := machine.ActiveProtocol(n.db)
	id, _, idErr := datadir.LoadIdentity(n.host, n.opts.Dir, "", false)
	if active != want || id.Protocol != want || n.entryProtocol() != want {
		return fmt.Errorf("%s: state %d, directory %d, entries %d, want %d", id.Node, active, id.Protocol, n.entryProtocol(), want)
	}
	return errors.Join(activeErr, idErr)
}

func (tc *testCluster) waitProtocol(want int) {
	tc.t.Helper()
	for _, tn := range tc.nodes {
		tc.eventually("the protocol version", func() error { return checkProtocol(tn.Node, want) })
	}
}

func wantObstacle(t *testing.T, n *Node, text string) {
	t.Helper()
	if _, err := n.Finalize(t.Context(), "op"); mail.KindOf(err) != mail.Conflict || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want a conflict with %q", err, text)
	}
}

func TestOnlyFinalizeEndsTheRollbackWindowOfAServer(t *testing.T) {
	t.Parallel()
	fx := &fixture{t: t, disk: diskOfPreviousRelease(t)}
	fx.start(false)
	fx.addAccount("jansen", 1<<20)
	since := fx.node.rollbackTimer.upgradedAt.Load()
	fx.crash(1) // the active version is now only in the log
	fx.start(false)
	if err := checkProtocol(fx.node, machine.PreviousProtocol); err != nil || since == 0 || fx.node.rollbackTimer.upgradedAt.Load() != since {
		t.Fatalf("after a crash, the window starts at %d instead of %d: %v", fx.node.rollbackTimer.upgradedAt.Load(), since, err)
	}

	protocol, _, _ := machine.CommonProtocol(fx.node.db)
	if err := machine.CheckProposal(machine.Finalize{Protocol: machine.ProtocolVersion}, protocol); err == nil || !strings.Contains(err.Error(), "bsmtpd cluster finalize") {
		t.Errorf("a command of the new version: %v", err)
	}
	for _, want := range []bool{true, false} {
		if changed, err := fx.node.Finalize(t.Context(), "op"); err != nil || changed != want {
			t.Fatalf("changed = %t, want %t: %v", changed, want, err)
		}
		fx.crash(2)
		fx.start(false)
		if err := checkProtocol(fx.node, machine.ProtocolVersion); err != nil {
			t.Fatal(err)
		}
	}
}

func TestNewSettingsWaitForFinalize(t *testing.T) {
	t.Parallel()
	fx := &fixture{t: t, disk: diskOfPreviousRelease(t)}
	fx.start(false)
	want := machine.DefaultSettings()
	want.Limits.Quota++
	want.Limits.DeferWhenFull = true
	want.Limits.SetDeletedLimit(1)
	if err := fx.node.PutSettings(t.Context(), want); err != nil {
		t.Fatal(err)
	}
	if got := fx.node.Settings().Limits; got.DeletedLimit() == 1 || !got.DeferWhenFull || got.Quota != want.Limits.Quota {
		t.Errorf("before finalizing: %+v", got)
	}
	if _, err := fx.node.Finalize(t.Context(), "op"); err != nil {
		t.Fatal(err)
	}
	if fx.node.Settings().Limits.DeletedLimit() != 1 {
		t.Error("finalizing has not applied the setting")
	}
	if err := fx.node.proposeSettings(t.Context()); err != nil { // as a new leader does
		t.Fatal(err)
	}
	if got := fx.node.Settings(); got != want {
		t.Errorf("after an election: %+v", got.Limits)
	}
}

func TestSalvageKeepsTheRollbackWindow(t *testing.T) {
	t.Parallel()
	fx := &fixture{t: t, disk: diskOfPreviousRelease(t)}
	fx.start(false)
	err := fx.node.writeLocal(func(tx kv.Tx) error { return tx.Delete([]byte("0/protocol")) })
	if err = errors.Join(err, fx.node.db.Flush(), fx.node.Close()); err != nil {
		t.Fatal(err)
	}
	if after, _ := salvageAndOpen(t, fx.disk, "/data", atrest.Keyring{}); !after.node.InRollbackWindow() {
		t.Error("the salvaged server would finalize the upgrade at its start")
	}
}

func TestFinalizeWaitsForAllMembersAndForMoves(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newUpgradedCluster(t, nil)
		leader, follower := tc.leader(), tc.followers()[0]
		tc.stop(follower)
		wantObstacle(t, leader.Node, follower.name+" does not respond")
		tc.start(follower)

		tc.addAccount(leader, "jansen")
		ref := move.Ref{Login: "jansen", ID: "0123456789abcdef"}
		begin := move.Begin{Ref: ref, To: move.Peer{URL: "https://other.example", Cluster: "other"}, Secret: move.Secret(strings.Repeat("s", 32)), By: "op"}
		if err := command.Do(t.Context(), leader, begin); err != nil {
			t.Fatal(err)
		}
		wantObstacle(t, follower.Node, "account jansen is moving")
		tc.waitProtocol(machine.PreviousProtocol)
	})
}

func TestTheUpgradeIsFinalizedWhenTheLastMembersWindowEnds(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const window = 40 * time.Second
		var allowed atomic.Bool // by n3
		tc := newUpgradedCluster(t, func(o *Options) {
			isLast := o.Node == "n3"
			o.RollbackWindow = func() (time.Duration, bool) { return window, !isLast || allowed.Load() }
		})
		time.Sleep(window + 2*finalizePollInterval)
		tc.waitProtocol(machine.PreviousProtocol)

		// n3 is rolled back, which its record shows, and is upgraded again.
		last := tc.nodes["n3"]
		tc.stop(last)
		m := last.view.Load().byName["n3"]
		rolledBack := membership.PutMember{Node: m.Node, Key: m.Key, Address: m.Address, Protocol: machine.PreviousProtocol}
		if _, err := command.Propose(t.Context(), tc.nodes["n1"], rolledBack); err != nil {
			t.Fatal(err)
		}
		allowed.Store(true)
		tc.start(last)
		end := last.finalizeAfter()
		time.Sleep(window / 2)
		tc.waitProtocol(machine.PreviousProtocol)

		tc.stop(last)
		tc.start(last)
		if got := last.finalizeAfter(); !got.Equal(end) {
			t.Errorf("a restart moved the end from %s to %s", end, got)
		}
		time.Sleep(window / 2)
		tc.waitProtocol(machine.ProtocolVersion)
	})
}

// An operator who removes the setting for a rollback, or starts a node after a long outage, must have time to act.
func TestAnOverdueRollbackWindowDoesNotEndAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var timer rollbackTimer
		timer.upgradedAt.Store(int64(mail.At(time.Now().Add(-100 * time.Hour))))
		for _, step := range []struct {
			name         string
			window, left time.Duration // a negative window means "never"
		}{
			{"a start", 50 * time.Hour, 5 * time.Hour},
			{"an hour", 50 * time.Hour, 4 * time.Hour},
			{"a longer window", 200 * time.Hour, 98 * time.Hour},
			{"a shorter window", 50 * time.Hour, 5 * time.Hour},
			{"never", -1, 0},
			{"the earlier window", 50 * time.Hour, 5 * time.Hour},
			{"zero", 0, 0},
		} {
			end := timer.end(time.Now(), step.window, step.window >= 0)
			if end.IsZero() != (step.window < 0) || max(0, time.Until(end)) != step.left {
				t.Errorf("after %s, the window ends in %s, want %s", step.name, time.Until(end), step.left)
			}
			time.Sleep(time.Hour)
		}
	})
}
