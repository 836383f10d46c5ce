package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/account/move"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Data of the previous release keeps that release's protocol version until the upgrade is finalized; see
// machine.MaxProtocol. Meanwhile the replicated state can hold nothing new, so each node records the time of its own
// upgrade in its identity file, and the leader asks the members for it.

const (
	finalizePollInterval = 2 * time.Second

	// After a start or a change of the setting, at least 1/noticeDivisor of the window remains. Otherwise an operator who
	// repairs a node or prepares a rollback could finalize the upgrade by accident.
	noticeDivisor = 10
)

// rollbackTimer measures this node's rollback window.
type rollbackTimer struct {
	termAtStart uint64       // the Raft term before this start
	upgradedAt  atomic.Int64 // a mail.Time; see recordUpgrade

	mu          sync.Mutex    // guards the fields below
	window      time.Duration // the latest Options.RollbackWindow
	windowSince time.Time     // when this process first saw that value; zero if finalization is manual
}

// end returns the end of the window under the current setting, or the zero time if it has none. now is the cluster time.
func (t *rollbackTimer) end(now time.Time, window time.Duration, automatic bool) time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	upgradedAt := mail.Time(t.upgradedAt.Load())
	if !automatic || upgradedAt == 0 {
		t.windowSince = time.Time{}
		return time.Time{}
	}
	if t.windowSince.IsZero() || window != t.window {
		t.window, t.windowSince = window, time.Now()
	}
	end := upgradedAt.Std().Add(window)
	if earliest := now.Add(window/noticeDivisor - time.Since(t.windowSince)); earliest.After(end) {
		return earliest
	}
	return end
}

// InRollbackWindow reports whether the data comes from the previous release, and the upgrade is not finalized.
func (n *store) InRollbackWindow() bool {
	active, _ := machine.ActiveProtocol(n.db) // after a resync or salvage, it may be lower than the directory's
	return active == machine.PreviousProtocol || n.directoryProtocol() == machine.PreviousProtocol
}

// recordUpgrade notes since when this node has run this release. The time starts again if the previous release has run
// in between. A member knows that from its record, and sets restart. A node without peers knows it from the Raft term,
// which rises at each start.
func (n *membershipReconciler) recordUpgrade(restart bool) error {
	if !n.InRollbackWindow() {
		return nil
	}
	return n.updateIdentity(func(id *datadir.Identity) {
		termChanged := !n.published.hadPeers.Load() && id.Upgrade.Term != n.rollbackTimer.termAtStart
		if restart || termChanged || id.Upgrade.At == 0 {
			id.Upgrade.At = n.Now()
		}
		id.Upgrade.Term = n.raft.CurrentTerm()
		n.rollbackTimer.upgradedAt.Store(int64(id.Upgrade.At))
	})
}

// ensureUpgradeRecorded calls recordUpgrade once. A failure only lengthens the window.
func (n *membershipReconciler) ensureUpgradeRecorded() {
	if n.rollbackTimer.upgradedAt.Load() != 0 {
		return
	}
	if err := n.recordUpgrade(false); err != nil {
		n.log.Warn("cannot record the start of the rollback window", "error", err)
	}
}

// finalizeAfter returns the time from which this node allows automatic finalization, or the zero time if it does not.
func (n *membershipReconciler) finalizeAfter() time.Time {
	if n.opts.RollbackWindow == nil || !n.InRollbackWindow() {
		return time.Time{}
	}
	window, automatic := n.opts.RollbackWindow()
	return n.rollbackTimer.end(n.Now().Std(), window, automatic)
}

// RollbackWindow describes the rollback window, or returns nil if there is none. members is the result of Status.
func (n *Node) RollbackWindow(members []MemberStatus) *wire.RollbackWindow {
	if !n.InRollbackWindow() {
		return nil
	}
	w, automatic := &wire.RollbackWindow{}, true
	for _, m := range members {
		switch {
		case !m.Reachable:
			w.Obstacles = append(w.Obstacles, fmt.Sprintf("node %s does not respond (start or remove it)", m.Node))
		case m.Self.Protocol < machine.ProtocolVersion:
			w.Obstacles = append(w.Obstacles, fmt.Sprintf("node %s runs an older release (upgrade it)", m.Node))
		case m.Protocol < machine.ProtocolVersion:
			w.Obstacles = append(w.Obstacles, fmt.Sprintf("node %s has not announced its version yet (wait, or restart it)", m.Node))
		}
		automatic = automatic && !m.Self.FinalizeAfter.IsZero()
		if m.Self.FinalizeAfter.After(w.Until) {
			w.Until = m.Self.FinalizeAfter
		}
	}
	if !automatic {
		w.Until = time.Time{}
	}
	if n.view.Load().partial {
		w.Obstacles = append(w.Obstacles, "a member record is damaged (remove that node)")
	}
	// The two clusters of a move have compared their protocol versions only at its start.
	if login, err := movingAccount(move.Reader{R: n.db}); err != nil {
		w.Obstacles = append(w.Obstacles, "the account moves cannot be read: "+err.Error())
	} else if login != "" {
		w.Obstacles = append(w.Obstacles, fmt.Sprintf("account %s is moving (wait, or cancel the move)", login))
	}
	return w
}

// movingAccount returns an account that is being copied to or from another cluster, or "".
func movingAccount(moves move.Reader) (mail.Login, error) {
	var outErr, inErr error
	for out := range moves.ActiveOutgoing(&outErr) {
		if out.IsRunning() {
			return out.Login, nil
		}
	}
	for in := range moves.AllStaged(&inErr) {
		return in.Login, nil
	}
	return "", errors.Join(outErr, inErr)
}

// Finalize ends the rollback window, and reports whether there was one. Every member must respond, because an
// unreachable node may be in the middle of a rollback.
func (n *Node) Finalize(ctx context.Context, by string) (changed bool, err error) {
	if err := n.Barrier(ctx); err != nil {
		return false, err
	}
	members, err := n.Status(ctx)
	if err != nil {
		return false, err
	}
	w := n.RollbackWindow(members)
	if w == nil { // an upgrade from an older release may be in progress
		return false, n.CheckMembers()
	}
	if len(w.Obstacles) > 0 {
		return false, mail.Fail(mail.Conflict, "the upgrade cannot be finalized yet: "+strings.Join(w.Obstacles, "; "))
	}
	return true, n.proposeFinalize(ctx, by)
}

func (n *Node) proposeFinalize(ctx context.Context, by string) error {
	_, err := propose[machine.None](ctx, &n.proposer, machine.Finalize{Protocol: machine.ProtocolVersion, By: by}, nil)
	if err == nil && n.InRollbackWindow() {
		err = mail.Fail(mail.Conflict, "the upgrade was not finalized, because the protocol version has changed meanwhile; try again")
	}
	if err == nil {
		n.proposeWithheldSettings(ctx) // finalizeLoop retries
	}
	return err
}

// finalizeLoop finalizes the upgrade when the rollback windows of all members have ended.
func (n *Node) finalizeLoop() {
	for host.Sleep(n.ctx, finalizePollInterval) == nil {
		if !n.caughtUp.Load() {
			continue
		}
		if n.directoryProtocol() == machine.ProtocolVersion && !n.InRollbackWindow() {
			if n.proposeWithheldSettings(n.ctx) {
				return
			}
			continue
		}
		n.ensureUpgradeRecorded() // the window can also open later, when the last member reaches the previous release
		if err := n.finalizeIfDue(); err != nil && n.ctx.Err() == nil {
			n.log.Info("cannot finalize the upgrade; retrying", "error", err)
		}
	}
}

func (n *Node) finalizeIfDue() error {
	hasPassed := func(t time.Time) bool { return !t.IsZero() && !n.Now().Std().Before(t) }
	if !hasPassed(n.finalizeAfter()) || !n.leaderReady.Load() {
		return nil
	}
	members, err := n.Status(n.ctx)
	if err != nil {
		return err
	}
	if w := n.RollbackWindow(members); w == nil || len(w.Obstacles) > 0 || !hasPassed(w.Until) {
		return nil
	}
	return n.proposeFinalize(n.ctx, "node.rollback_window")
}
