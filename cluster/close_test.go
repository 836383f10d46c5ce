package cluster

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/host"
)

// SIGTERM must stop the node even if its disk is unresponsive.
func TestNodeStopsWithStalledDisk(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.addAccount("jansen", 1<<20)
		disk := &slowFS{}
		fx.restartWith(func(h *host.Host, o *Options) { disk.FS, h.FS = h.FS, disk })
		release := disk.stall()
		defer release()
		go fx.sendMail("stuck", "jansen")
		for !fx.node.logs.Writing.HasRunFor(time.Millisecond) {
			time.Sleep(time.Millisecond)
		}
		start := time.Now()
		if err := fx.node.Close(); err == nil || !strings.Contains(err.Error(), "disk is stalled") {
			t.Errorf("Close returned %v, want an error about the stalled disk", err)
		}
		if took := time.Since(start); took != 5*time.Second {
			t.Errorf("Close took %s, want 5s", took)
		}
	})
}

// Raft completes no futures after its shutdown, so Close must not leave forwarded batches waiting.
func TestANodeThatStopsAnswersTheOthers(t *testing.T) {
	for range 5 {
		fx := newFixture(t)
		_, term := fx.node.leaderAndTerm()
		var callers sync.WaitGroup
		var seq atomic.Uint64
		for range 50 {
			callers.Go(func() {
				for {
					b := newBatch([]*proposal{{}})
					h := machine.Header{Term: term, Origin: 77, Seq: seq.Add(1)}
					h.AppendTo(b.entry[:0])
					if _, err := fx.node.seenBatches.doOnce("n2", h, func() (uint64, error) { return fx.node.appendForwarded(h, b.entry) }); err != nil {
						return
					}
				}
			})
		}
		time.Sleep(10 * time.Millisecond)
		if err := fx.node.Close(); err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() { callers.Wait(); close(done) }()
		select {
		case <-done:
		case <-time.After(time.Minute):
			t.Fatal("another node's batch waits for ever")
		}
	}
}
