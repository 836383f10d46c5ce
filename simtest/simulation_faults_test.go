package simtest

import (
	"syscall"
	"time"
)

// hasClockSkew reports whether the run with this seed has clock jumps. Only some runs do, because jumps weaken
// checkLoginAttempts.
func hasClockSkew(seed uint64) bool { return seed%4 == 1 }

// abortSender simulates a sender that disconnects or goes silent at a random stage.
func (sim *simulation) abortSender() {
	msg := sim.w.NewMessage(300+sim.rng.IntN(5000), sim.randomAccount())
	stage := senderStages[sim.rng.IntN(len(senderStages))]
	idle := time.Duration(0)
	if sim.rng.IntN(2) == 0 {
		idle = sim.randomDuration(time.Minute, 20*time.Minute)
	}
	sim.w.countFault("a sender vanishes at %s", stage)
	sim.senders.Add(1)
	sim.w.Go(func() {
		defer sim.senders.Done()
		sim.w.SendAndAbort(msg, stage, idle)
	})
}

// disturbRADIUS duplicates or reorders RADIUS packets. Such packets must not trigger an extra push.
func (sim *simulation) disturbRADIUS() {
	name := sim.randomAccount()
	addr := sim.w.Server(name).addr
	var delays []time.Duration
	for range 1 + sim.rng.IntN(3) {
		delays = append(delays, sim.randomDuration(time.Millisecond, 10*time.Minute))
	}
	if sim.rng.IntN(3) > 0 {
		sim.w.countFault("RADIUS repeats a packet")
		sim.w.nas.TryLogin(name, addr)
		sim.w.nas.Retransmit(statusStart, name, sim.w.peers.account(name).session, addr, delays...)
		return
	}
	// Simulate a very short session whose Stop arrives before its Start.
	sim.w.countFault("RADIUS packets overtake each other")
	session := sim.w.nas.newSession()
	if sim.w.nas.sendAccounting(statusStop, name, session, addr) != nil {
		return // no node received the Stop, so the Start would count as a new login
	}
	sim.w.nas.Retransmit(statusStart, name, session, addr, delays...)
}

func (sim *simulation) restartNAS() {
	sim.w.countFault("the access server restarts")
	sim.w.nas.tryRestart()
}

// failDisk injects write errors into a random node's Raft log disk. The node may stop or keep running. Its power is
// cut later, which clears the fault.
func (sim *simulation) failDisk() {
	w, n := sim.w, sim.randomNode()
	if n.isDown() {
		return
	}
	for _, substr := range []string{"the node must stop", "snapshot failed", "failed to commit logs", "raft", "could not be closed", "the state store ends", "shutting down",
		"cannot write a large message", "Snapshot", "snapshots", "snapshot metadata"} {
		w.journal.allowError(substr)
	}
	err := []error{syscall.EIO, syscall.ENOSPC}[sim.rng.IntN(2)]
	w.countFault("the disk fails: %v", err)
	n.FailDiskAfter(1+sim.rng.IntN(40), err)
	proc := n.proc
	sim.failingDisk = proc.disk
	sim.after(sim.randomDuration(time.Minute, 20*time.Minute), func() {
		if n.proc != proc {
			return
		}
		if n.isDown() && !n.hasCrashed() {
			w.countFault("a node with a broken disk stops by itself")
		}
		n.cutPower()
	})
}

// slowDisk temporarily delays every Raft log sync on a random node.
func (sim *simulation) slowDisk() {
	d := sim.randomNode().disk
	delay := sim.randomDuration(5*time.Millisecond, 500*time.Millisecond)
	sim.w.countFault("the disk is slow")
	sim.w.Logf("each sync of the log takes %s", delay)
	d.syncDelay.Store(int64(delay))
	sim.after(sim.randomDuration(time.Minute, 30*time.Minute), func() { d.syncDelay.Store(0) })
}

// skewClock makes a random node's wall clock jump, and corrects it later.
func (sim *simulation) skewClock() {
	if !hasClockSkew(sim.w.Seed) {
		return
	}
	skew := sim.randomDuration(-20*time.Hour, 20*time.Hour)
	if sim.rng.IntN(3) == 0 {
		skew = sim.randomDuration(-10*time.Minute, 10*time.Minute)
	}
	direction := "forward"
	if skew < 0 {
		direction = "back"
	}
	sim.w.countFault("the clock jumps %s", direction)
	n := sim.randomNode()
	n.SetClockSkew(skew)
	sim.after(sim.randomDuration(time.Minute, 3*time.Hour), func() {
		sim.w.countFault("the clock is put right")
		n.SetClockSkew(0)
	})
}

// clearDiskFault cancels a pending disk failure, or crashes the node to clear one in progress. A node cannot start
// on a failing disk.
func (sim *simulation) clearDiskFault(n *Node) {
	d := n.proc.disk
	if sim.failingDisk == d { // the failure could otherwise hit the next startup
		d.failAtOp.Store(0)
	}
	if d.writeErr.Load() != nil {
		n.cutPower()
	}
}

var senderStages = []string{stageConnect, stageHello, stageMail, stageRcpt, stageData, stageBody, stageEndOfData, stageStored}
