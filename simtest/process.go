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
	"bsmtpd/simtest/simnet"
	"bsmtpd/spool/body"
)

// process is one run of a node, from its start until a shutdown or power failure. Goroutines cannot be killed, so a
// crashed process keeps running for a while, but its disk and network are detached from the simulation.
type process struct {
	owner      *Node
	generation int
	machine    *simnet.Machine
	disk       *disk
	node       *node.Node
	startedAt  time.Time
	cancel     context.CancelFunc

	mu        sync.Mutex     // guards randCalls
	randCalls map[string]int // number of calls to rand, by stream name

	done chan struct{} // closed when Run has returned
	err  error         // result of Run; valid once done is closed

	crashed        atomic.Bool
	once           sync.Once
	crashDone      chan struct{} // closed when crash has completed
	endedAt        time.Time     // time of the crash or stop; after a crash, wait for crashDone
	diskAfterCrash *disk         // the disk contents that survived the crash
}

// rand implements host.Host.Rand. Repeated calls with the same name return different streams.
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

// startProcess starts a new process on the node's disk.
func (n *Node) startProcess() error {
	w := n.w
	if w.Store == nil && w.Config.Objects.IsSet() {
		w.Store = w.newObjectStore()
		w.checker.objects = objectChecker{store: w.Store, verified: map[body.RemoteChunk]bool{}}
	}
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
		n.proc = p // the process crashed during startup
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

// crash simulates an immediate power failure. Any goroutine may call it, even in the middle of a disk write. It
// disconnects the network first, so that the node cannot acknowledge anything that is missing from the surviving
// disk.
func (p *process) crash(percent int) {
	p.once.Do(func() {
		rng := p.owner.rng("crash %d", p.generation)
		p.crashed.Store(true) // suppress log lines about the failure itself
		p.machine.Fail(rng.IntN(2) == 0)
		p.endedAt = time.Now()
		p.diskAfterCrash = p.disk.afterCrash(percent, rng)
		p.diskAfterCrash.setFree(diskBytes / 2)
		p.cancel()
		close(p.crashDone)
	})
}

// unrecordedSince returns the time after which a crashed process may not have recorded its work. That is
// commitWindow before the crash, or before its disk failed if that came first.
func (p *process) unrecordedSince() time.Time {
	since := p.endedAt.Add(-commitWindow)
	if at := p.disk.failedAt.Load(); at != 0 && time.Unix(0, at).Add(-commitWindow).Before(since) {
		since = time.Unix(0, at).Add(-commitWindow)
	}
	return since
}
