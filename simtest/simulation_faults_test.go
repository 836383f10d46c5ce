package simtest

import (
	"syscall"
	"time"
)

// hasClockSkew picks the worlds with a wrong clock: it makes the check of login
// windows weaker.
func hasClockSkew(seed uint64) bool { return seed%4 == 1 }

// abortSender is a sender who hangs up, or is not heard of again, in the middle.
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

// disturbRADIUS is an access server that repeats itself, and whose packets overtake each
// other: nothing of it may start a push of its own.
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
	// The line was up for a moment: its Stop overtakes its Start.
	sim.w.countFault("RADIUS packets overtake each other")
	session := sim.w.nas.newSession()
	if sim.w.nas.sendAccounting(statusStop, name, session, addr) != nil {
		return // nobody has heard it: the Start would be news
	}
	sim.w.nas.Retransmit(statusStart, name, session, addr, delays...)
}

func (sim *simulation) restartNAS() {
	sim.w.countFault("the access server restarts")
	sim.w.nas.tryRestart()
}

// failDisk lets the log's disk fail. The node stops by itself or goes on; in the
// end somebody cuts its power, and the disk is well again.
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

// slowDisk lets each sync of the log take its time.
func (sim *simulation) slowDisk() {
	d := sim.randomNode().disk
	delay := sim.randomDuration(5*time.Millisecond, 500*time.Millisecond)
	sim.w.countFault("the disk is slow")
	sim.w.Logf("each sync of the log takes %s", delay)
	d.syncDelay.Store(int64(delay))
	sim.after(sim.randomDuration(time.Minute, 30*time.Minute), func() { d.syncDelay.Store(0) })
}

// skewClock is a wall clock that leaps, and is put right later.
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

// clearDiskFault ends what is wrong with the disk, as a start on it would fail.
func (sim *simulation) clearDiskFault(n *Node) {
	d := n.proc.disk
	if sim.failingDisk == d { // or the next node would find it broken, and not start
		d.failAtOp.Store(0)
	}
	if d.writeErr.Load() != nil {
		n.cutPower()
	}
}

var senderStages = []string{stageConnect, stageHello, stageMail, stageRcpt, stageData, stageBody, stageEndOfData, stageStored}
