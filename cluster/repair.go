package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/bodies/bodyrepair"
	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/bodies/reclaim"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"
)

// A node with peers fetches damaged message bodies from them while it runs (package bodyrepair). It repairs other
// damage that it cannot drop by a resync (resync.go), and also bodies that it has failed to fetch.

// repairInterval is how often a node that still serves checks whether it can stop for a repair.
const repairInterval = 5 * time.Second

// selfRepairText is part of the advice of a damaged node.
const selfRepairText = "this node repairs itself from its peers"

// canRepair reports whether a resync can replace this node's state.
func (n *base) canRepair() bool {
	return !n.opts.offline && n.opts.Listen != "" && canResync(n.host, n.opts.Dir, n.opts.Node)
}

// damageAdvice returns the operator's next step for damage that has not stopped the node. fetching means that
// base.bodyRepair is working on it.
func (n *base) damageAdvice(fetching bool) string {
	switch {
	case !n.canRepair():
	case fetching:
		return "check the disk; " + selfRepairText + " by fetching the affected message data"
	default:
		return "check the disk; " + selfRepairText + " when all of them are healthy and form a quorum without it"
	}
	return salvageAdvice(n.opts.Dir)
}

// requestRepair requests a resync for damage that stops the node, if it has peers. It returns what the operator has to do.
func (n *base) requestRepair(damage error) (advice string, requested bool) {
	if !n.canRepair() {
		return salvageAdvice(n.opts.Dir), false
	}
	if err := datadir.RequestResync(n.host, n.opts.Dir, damage.Error()); err != nil {
		return fmt.Sprintf("the repair from its peers could not be requested (%s): replace this node", err), false
	}
	return "check the disk, and start the node again: " + selfRepairText, true
}

// repairAtStart requests a resync if damage has ended a start, and reports whether to start over.
func (n *Node) repairAtStart(err error) bool {
	if !kv.IsDamage(err) && !errors.Is(err, datadir.ErrDamaged) || host.ExplainPermissionError(n.host.FS, n.opts.Dir, err) != nil {
		return false
	}
	if n.Failed() != nil || n.opts.restartOf != nil { // Options.OnFatal has been called, or this is the second attempt
		return false
	}
	_, requested := n.requestRepair(err)
	if requested {
		n.metrics.badReads.Inc()
		n.log.Error("the data directory is damaged; check the disk. "+selfRepairText, "error", err)
	}
	return requested
}

// repairLoop stops the node for a resync when it has lasting damage and the cluster can do without it.
// Until then the node avoids being the leader.
func (n *Node) repairLoop() {
	for {
		select {
		case <-n.stop:
			return
		case <-n.damage.found:
		}
		for {
			if host.Sleep(n.ctx, repairInterval) != nil {
				return
			}
			d := n.persistentDamage()
			if d == nil {
				break
			}
			if n.canRepair() && n.peersAreHealthy() {
				// The peer that was missing may just have returned.
				if n.bodyRepair.Pass(n.ctx, n.bodyRepairNode()); n.ctx.Err() != nil || !n.peersAreHealthy() {
					continue
				}
				if d = n.persistentDamage(); d == nil {
					break
				}
				n.Resign(n.ctx)
				n.fail(d)
				return
			}
			n.transferToHealthyPeer()
			n.dropper.noSuccessor.Store(n.IsLeader())
		}
		n.dropper.noSuccessor.Store(false)
	}
}

// transferToHealthyPeer transfers leadership to a healthy voter, if there is one. A damaged leader may be unable to
// send a follower the entries or the snapshot that it needs.
func (n *Node) transferToHealthyPeer() {
	if !n.IsLeader() {
		return
	}
	ctx, cancel := context.WithTimeout(n.ctx, statusTimeout+resignTimeout)
	defer cancel()
	committed := n.raft.CommitIndex()
	members, _ := n.Status(ctx) // none after an error
	for _, m := range members {
		if m.Role == RoleVoter && m.isHealthy() && m.Self.LastIndex >= committed && n.TransferLeadership(ctx, m.Node) == nil {
			n.log.Warn("this node is damaged and has transferred leadership", "to", m.Node)
			return
		}
	}
}

// isHealthy reports whether a member is in service and reports no damage.
func (m *MemberStatus) isHealthy() bool {
	_, damaged := wire.JoinWarnings(m.Self.Warnings, m.Self.WarningTopics, m.Self.WarningDetails).Find(wire.WarningSelfRepair)
	hasUnknownWarning := len(m.Self.WarningDetails) < len(m.Self.Warnings) // from a member before 1.2.0, and possibly about damage
	return m.Reachable && !m.Self.Leaving && len(m.Self.NotReady) == 0 && !damaged && !hasUnknownWarning
}

// bodyRepairLoop fetches damaged and lost message bodies from the peers.
func (n *Node) bodyRepairLoop() { n.bodyRepair.Run(n.ctx, n.bodyRepairNode()) }

func (n *Node) bodyRepairNode() bodyrepair.Node {
	return bodyrepair.Node{
		DB: n.db, Log: n.log, Segment: n.segmentOf, WriteLocal: n.writeLocal,
		NewLog: func() body.Log { return bodystore.New(n.logs.WAL, n.retained, nil) },
		Epoch:  n.streams.currentEpoch, CheckEpoch: n.streams.checkEpoch,
		Peers: n.PeerNames, Fetch: n.bodySync.client.Fetch,
		OnRepaired: func() {
			n.deletions.Add(reclaim.Everything, 0) // releases a retained segment that has no mail left
			select {
			case n.fsm.snapshotDue <- struct{}{}: // the next start must not replay a damaged entry
			default:
			}
		},
		OnFailed:       n.damage.wakeRepair,
		RepairedChunks: n.metrics.repairedChunks, UnrepairedChunks: n.metrics.unrepairedChunks,
	}
}

// persistentDamage returns damage that only a resync can repair, or nil.
func (n *Node) persistentDamage() *kv.DamageError {
	return cmp.Or(n.otherDamage(), n.bodyRepair.Failure())
}

// otherDamage returns the damage outside message bodies that was found last, if reading it again fails too.
func (n *Node) otherDamage() *kv.DamageError {
	n.damage.mu.Lock()
	d := n.damage.other
	n.damage.mu.Unlock()
	if d == nil {
		return nil
	}
	if d.Retry != nil {
		if kv.IsDamage(d.Retry()) {
			return d
		}
		return nil
	}
	if !n.canRepair() { // Locate reads a whole file
		return nil
	}
	if gaps, _ := n.db.Locate(d); len(gaps) > 0 {
		return d
	}
	return nil
}

// peersAreHealthy reports whether all other voters are healthy and form a quorum without this node.
func (n *Node) peersAreHealthy() bool {
	ctx, cancel := context.WithTimeout(n.ctx, 2*statusTimeout)
	defer cancel()
	members, err := n.Status(ctx)
	voters, peers := 0, 0
	for _, m := range members {
		if m.Role != RoleVoter && m.Role != RoleLeader {
			continue
		}
		if voters++; m.Node == n.opts.Node {
			continue
		}
		if peers++; !m.isHealthy() {
			return false
		}
	}
	return err == nil && 2*peers > voters
}

// A repair moves the damaged state into a subdirectory. The code below removes that directory when the new
// state is known to replace it. Otherwise the directory may hold the only copy of some mail, and the
// node warns until an operator removes it.

// keepName is a file in a damaged state that says why the node must not remove it. The reason outlives
// its evidence: an unreadable message may bounce or be removed before the next start.
const (
	keepName      = "keep.txt"
	maxKeepReason = 64 << 10
)

// keptState is a damaged state that the node has not removed.
type keptState struct {
	dir    string
	reason error
}

func (k keptState) warning() string {
	return fmt.Sprintf(`this node was repaired from its peers, but %v. Keep %s: it may hold the only copy of some messages. Extract them with "bsmtpd spool salvage NEWDIR --data %[2]s" (see "Mail in a former state" in doc/howto/recovery.md), then remove it`, k.reason, k.dir)
}

// keptWarnings returns a warning for each kept state that still exists.
func (n *Node) keptWarnings() (out []string) {
	if kept := n.keptStates.Load(); kept != nil {
		for _, k := range *kept {
			if _, err := n.host.FS.Stat(k.dir); !errors.Is(err, fs.ErrNotExist) {
				out = append(out, k.warning())
			}
		}
	}
	return out
}

// removeDamagedStates waits until the node has caught up, and then removes or reports each damaged state.
func (n *Node) removeDamagedStates() {
	names, _ := datadir.OldDirs(n.host, n.opts.Dir, datadir.DamagedPrefix) // after an error, the next start tries again
	if len(names) == 0 {
		return
	}
	for n.resync.Load() != nil || n.Leader() == "" || n.Barrier(n.ctx) != nil {
		if host.Sleep(n.ctx, resyncRetry) != nil {
			return
		}
	}
	var kept []keptState
	unreadable := n.checkBodies()
	for _, name := range names {
		k := keptState{dir: path.Join(n.opts.Dir, name)}
		earlier := n.loadKeepReason(k.dir)
		k.reason = cmp.Or(earlier, unreadable, n.checkSameHistory(k.dir))
		if n.ctx.Err() != nil || n.Failed() != nil {
			return
		}
		if k.reason != nil {
			kept = append(kept, k)
			n.log.Error(k.warning())
			if earlier == nil {
				n.saveKeepReason(k)
			}
		} else if err := n.host.FS.RemoveAll(k.dir); err != nil {
			n.log.Warn("the damaged state is no longer needed, but could not be removed", "dir", k.dir, "error", err)
		}
	}
	n.keptStates.Store(&kept)
}

// loadKeepReason returns why an earlier start kept a damaged state, or nil if none did.
func (n *Node) loadKeepReason(dir string) error {
	text, err := host.ReadFile(n.host.FS, path.Join(dir, keepName), maxKeepReason)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("the result of an earlier check is unreadable (%w)", err)
	}
	return errors.New(string(text))
}

func (n *Node) saveKeepReason(k keptState) {
	if err := host.WriteFile(n.host.FS, path.Join(k.dir, keepName), []byte(k.reason.Error())); err != nil {
		n.log.Error("the damaged state could not be marked as needed; salvage it before the next start", "dir", k.dir, "error", err)
	}
}

// checkBodies returns an error if a body is unreadable. A leader sends a snapshot without the chunks that
// it cannot read.
func (n *Node) checkBodies() error {
	from, to := body.ChunkKeyRange()
	return kv.Each(n.db, kv.Range{From: from, To: to}, func(key, value []byte) error {
		if _, inLog := body.DecodeLogPos(key, value); !inLog || n.ctx.Err() != nil {
			return n.ctx.Err()
		}
		_, _, err := n.Spool().Canonical(key, value)
		if err == nil {
			return nil
		}
		if current, getErr := n.db.Get(key); current == nil && getErr == nil { // deleted meanwhile
			return nil
		}
		id, _ := body.IDFromKey(key)
		return fmt.Errorf("body %s is unreadable in its new state (%w)", id, err)
	})
}

// checkSameHistory returns an error if the cluster lacks the last entry that a damaged state had applied.
// The node was then diverged too, and the repair has hidden that.
func (n *Node) checkSameHistory(dir string) error {
	data, err := host.ReadFile(n.host.FS, path.Join(dir, datadir.AppliedName), appliedBytes)
	applied := decodeApplied(data)
	if err != nil && !errors.Is(err, fs.ErrNotExist) || len(data) > 0 && applied == (logPosition{}) {
		return errors.New("its former log position is unreadable, so the cluster may lack entries that it had applied")
	}
	excluded, err := machine.HistoryExcludes(n.db, applied.Index, applied.Term)
	if excluded {
		return fmt.Errorf("the cluster lacks log entry %d, which the node had applied", applied.Index)
	}
	return err
}
