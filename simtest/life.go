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

// life is one run of a node: from its start until it was stopped or its power
// failed. Goroutines cannot be killed, so after a power failure the old node
// goes on for a while, but on a disk and a network that are nobody's any more.
type life struct {
	computer *Computer
	number   int
	machine  *Machine
	disk     *disk
	node     *node.Node
	began    time.Time
	cancel   context.CancelFunc

	mu    sync.Mutex     // guards asked
	asked map[string]int // for which streams of chance, and how often

	ended chan struct{} // closed when Run has returned
	err   error         // of Run; read it after ended

	dead atomic.Bool
	once sync.Once
	died chan struct{} // closed when the power has failed
	at   time.Time     // when, or when it was stopped; read it after died
	left *disk         // what is found then
}

// rand is host.Host's. Who asks again is given another stream.
func (l *life) rand(name string) *rand.Rand {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.asked == nil {
		l.asked = map[string]int{}
	}
	if l.asked[name]++; l.asked[name] > 1 {
		name = fmt.Sprintf("%s, time %d", name, l.asked[name])
	}
	return l.computer.stream("node %d %s", l.number, name)
}

// boot begins a life.
func (n *Computer) boot() error {
	w := n.w
	l := &life{computer: n, number: len(n.gone) + 1, machine: w.Net.Machine(n.addr), disk: n.disk, began: time.Now(),
		ended: make(chan struct{}), died: make(chan struct{})}
	ctx, cancel := context.WithCancel(context.Background())
	l.cancel = cancel
	n.note("starts, life %d", l.number)
	n.installKey()
	if n.fuse > 0 {
		percent := n.sharePercent()
		l.disk.failAfter(n.fuse, func() { l.die(percent) })
		n.fuse = 0
	}
	made, err := node.New(node.Options{Config: n.config(), Host: n.host(l), Version: "simulated", SimulatedTime: true, Wall: n.wall,
		Log: slog.New(&pen{j: w.journal, who: n.called(l.number), dead: &l.dead})})
	if err != nil {
		cancel()
		l.machine.Fail(false)
		if !l.dead.Load() {
			return err
		}
		n.life = l // its power failed while it started
		close(l.ended)
		return nil
	}
	l.node = made
	n.life = l
	go func() {
		defer close(l.ended)
		l.err = made.Run(ctx)
	}()
	return nil
}

// die is a power failure, now. Any goroutine may call it, even one that is
// writing to the disk: the network goes first, so that nothing is promised any
// more that the disk does not hold.
func (l *life) die(percent int) {
	l.once.Do(func() {
		rng := l.computer.stream("crash %d", l.number)
		l.dead.Store(true) // it does not tell of the failure itself
		l.machine.Fail(rng.IntN(2) == 0)
		l.at = time.Now()
		l.left = l.disk.afterCrash(percent, rng)
		l.left.setFree(diskBytes / 2)
		l.cancel()
		close(l.died)
	})
}

// unsure is since when what a life did may not be recorded, seen from the moment at
// which its power failed.
func (l *life) unsure() time.Time {
	since := l.at.Add(-afterwards)
	if at := l.disk.since.Load(); at != 0 && time.Unix(0, at).Add(-afterwards).Before(since) {
		since = time.Unix(0, at).Add(-afterwards)
	}
	return since
}
