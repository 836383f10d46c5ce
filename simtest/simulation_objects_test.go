package simtest

import (
	"context"
	"time"

	"bsmtpd/spool/body"
)

// This file has the random events of the runs with an object store.

// hasObjectStore reports whether the run with this seed has an object store.
func hasObjectStore(seed uint64) bool { return seed%2 == 0 || seed%8 == 5 }

var objectFaults = []ObjectFault{ObjectThrottled, ObjectLostRequest, ObjectLostReply, ObjectLateReply, ObjectLateRequest, ObjectCorruptReply, ObjectShortReply, ObjectCorruptWrite}

func (sim *simulation) objectEvents() []weightedEvent {
	if sim.w.Store == nil {
		return nil
	}
	sim.w.journal.allowError("missing or corrupt") // a reply can be corrupt twice in a row
	return []weightedEvent{{20, sim.misbehaveStore}, {5, sim.stopStore}, {10, sim.interruptUpload}, {15, sim.operateStore}}
}

// misbehaveStore temporarily gives the object store a random fault.
func (sim *simulation) misbehaveStore() {
	sim.w.Store.SetBehavior(ObjectBehavior{Fault: objectFaults[sim.rng.IntN(len(objectFaults))],
		Probability: 0.1 + sim.rng.Float64(), Delay: sim.randomDuration(time.Second, 10*time.Minute)})
	sim.sendRandomMail()
	sim.after(sim.randomDuration(2*time.Minute, 20*time.Minute), func() { sim.w.Store.SetBehavior(ObjectBehavior{}) })
}

func (sim *simulation) stopStore() {
	sim.w.countFault("object store: it is down")
	sim.w.Store.SetDown(true)
	sim.after(sim.randomDuration(time.Minute, 30*time.Minute), func() { sim.w.Store.SetDown(false) })
}

// interruptUpload makes the leader crash or resign between its next upload and the commit.
func (sim *simulation) interruptUpload() {
	w, leader := sim.w, sim.w.cluster.leader()
	if leader == nil {
		return
	}
	proc, percent, resign := leader.proc, leader.survivalPercent(), len(w.cluster.nodes) > 1 && sim.rng.IntN(2) == 0
	uploaded, resume := make(chan struct{}), make(chan struct{})
	w.Store.AfterNextUpload(func() {
		close(uploaded)
		<-resume
	})
	defer close(resume)
	defer w.Store.AfterNextUpload(nil)
	w.TrySendMail(2, sim.randomAccount()+"@"+providerDomain)
	select {
	case <-uploaded:
	case <-time.After(3 * w.Config.Objects.MoveAfter):
		return
	}
	switch {
	case leader.isDown():
	case resign:
		w.countFault("object store: the leader changes between upload and commit")
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		w.Logf("the leader resigns after an upload: %v", proc.node.Cluster().TransferLeadership(ctx, ""))
	default:
		w.countFault("object store: the leader crashes between upload and commit")
		proc.crash(percent)
	}
}

// operateStore runs a random command for the object store. It usually leaves the store enabled.
func (sim *simulation) operateStore() {
	run := func(command string) {
		if !sim.healing && sim.w.TryObjects(command) == nil {
			sim.w.countFault("object store: objects %s", command)
		}
	}
	switch sim.rng.IntN(4) {
	case 0:
		sim.enableStore()
	case 1:
		run("drain")
		delay := sim.randomDuration(0, 5*time.Minute)
		if sim.rng.IntN(2) == 0 {
			sim.after(delay, func() { run("disable") })
		}
		sim.after(delay+sim.randomDuration(time.Second, 5*time.Minute), sim.enableStore)
	default:
		run("compact")
	}
}

// enableStore enables the object store. It retries, because that needs all members.
func (sim *simulation) enableStore() {
	if !sim.healing && sim.w.TryObjects("enable") != nil {
		sim.after(2*time.Minute, sim.enableStore)
	}
}

// checkStore verifies after heal that the store works without an operator's help, and holds no garbage. In some runs it
// then drains and disables the store.
func (sim *simulation) checkStore() {
	w := sim.w
	if w.Store == nil {
		return
	}
	w.Objects("enable")
	messages := w.SendMail(1, "jansen@"+providerDomain)
	w.WaitUploaded(messages...)
	w.WaitPurged()
	if sim.rng.IntN(2) == 0 {
		w.DrainAndDisable()
	}
}

// WaitUploaded waits until the first chunk of each message is remote.
func (w *World) WaitUploaded(messages ...*Message) {
	w.t.Helper()
	for _, msg := range messages {
		id := msg.Acceptances()[0].ID
		for start := time.Now(); !w.isRemote(id); w.Sleep(10 * time.Second) {
			if time.Since(start) > 20*time.Minute {
				w.Fatalf("message %d is not uploaded: %v", msg.Number, w.cluster.Instance().Objects().Warnings())
			}
		}
	}
}

func (w *World) isRemote(id body.ID) bool {
	for m := range w.cluster.messages() {
		if m.ID == id {
			c, err := w.cluster.spoolState().Bodies().RemoteChunk(body.ChunkID{Body: m.Body})
			w.must("read a chunk's location", err)
			return c != nil
		}
	}
	return false
}

// DrainAndDisable makes all mail local, disables the store, and verifies that it is empty.
func (w *World) DrainAndDisable() {
	w.t.Helper()
	w.Objects("drain")
	w.Objects("disable") // fails until the drain has finished
	if keys := w.Store.Keys(); len(keys) > 0 || w.cluster.storeMode() != body.StoreOff {
		w.reportViolation(14, "the disabled store holds %v", keys)
	}
}
