package simtest

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/node"
)

// process is one run of a node: from its start until it was stopped or its power
// failed. Goroutines cannot be killed, so after a power failure the old node
// goes on for a while, but on a disk and a network that are nobody's any more.
type process struct {
	owner      *Node
	generation int
	machine    *Machine
	disk       *disk
	node       *node.Node
	startedAt  time.Time
	cancel     context.CancelFunc

	mu        sync.Mutex     // guards asked
	randCalls map[string]int // for which streams of chance, and how often

	done chan struct{} // closed when Run has returned
	err  error         // of Run; read it after ended

	crashed        atomic.Bool
	once           sync.Once
	crashDone      chan struct{} // closed when the power has failed
	endedAt        time.Time     // when, or when it was stopped; read it after died
	diskAfterCrash *disk         // what is found then
}

// rand is host.Host's. Who asks again is given another stream.
func (p *process) rand(name string) *rand.Rand {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.randCalls == nil {
		p.randCalls = map[string]int{}
	}
	if p.randCalls[name]++; p.randCalls[name] > 1 {
		name = fmt.Sprintf("%s, time %d", name, p.randCalls[name])
	}
	return p.owner.rng("node %d %s", p.generation, name)
}

// startProcess begins a life.
func (n *Node) startProcess() error {
	w := n.w
	p := &process{owner: n, generation: len(n.pastProcs) + 1, machine: w.Net.AddMachine(n.addr), disk: n.disk, startedAt: time.Now(),
		done: make(chan struct{}), crashDone: make(chan struct{})}
	ctx, cancel := context.WithCancel(context.Background())
	p.cancel = cancel
	n.logEvent("starts, life %d", p.generation)
	n.installKey()
	if n.crashAfterOps > 0 {
		percent := n.survivalPercent()
		p.disk.failAfter(n.crashAfterOps, func() { p.crash(percent) })
		n.crashAfterOps = 0
	}
	instance, err := node.New(node.Options{Config: n.config(), Host: n.host(p), Version: "simulated", SimulatedTime: true, Wall: n.wallClock,
		Log: slog.New(&journalHandler{j: w.journal, source: n.logName(p.generation), crashed: &p.crashed})})
	if err != nil {
		cancel()
		p.machine.Fail(false)
		if !p.crashed.Load() {
			return err
		}
		n.proc = p // its power failed while it started
		close(p.done)
		return nil
	}
	p.node = instance
	n.proc = p
	go func() {
		defer close(p.done)
		p.err = instance.Run(ctx)
	}()
	return nil
}

// crash is a power failure, now. Any goroutine may call it, even one that is
// writing to the disk: the network goes first, so that nothing is promised any
// more that the disk does not hold.
func (p *process) crash(percent int) {
	p.once.Do(func() {
		rng := p.owner.rng("crash %d", p.generation)
		p.crashed.Store(true) // it does not tell of the failure itself
		p.machine.Fail(rng.IntN(2) == 0)
		p.endedAt = time.Now()
		p.diskAfterCrash = p.disk.afterCrash(percent, rng)
		p.diskAfterCrash.setFree(diskBytes / 2)
		p.cancel()
		close(p.crashDone)
	})
}

// unrecordedSince is since when what a life did may not be recorded, seen from the moment at
// which its power failed.
func (p *process) unrecordedSince() time.Time {
	since := p.endedAt.Add(-commitWindow)
	if at := p.disk.failedAt.Load(); at != 0 && time.Unix(0, at).Add(-commitWindow).Before(since) {
		since = time.Unix(0, at).Add(-commitWindow)
	}
	return since
}
