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

// SIGTERM must be enough, also where the disk does not answer any more.
func TestANodeStopsThoughItsDiskStandsStill(t *testing.T) {
	w := newWorld(t)
	w.account("jansen", 1<<20)
	disk := &slowFS{}
	w.on(func(h *host.Host, o *Options) { disk.FS, h.FS = h.FS, disk })
	release := disk.stalled()
	defer release()
	go w.mail("stuck", "jansen")
	for !w.node.logs.Writing.HasRunFor(time.Millisecond) {
		time.Sleep(time.Millisecond)
	}
	closed := make(chan error, 1)
	go func() { closed <- w.node.Close() }()
	select {
	case err := <-closed:
		if err == nil || !strings.Contains(err.Error(), "disk is stalled") {
			t.Errorf("it says %v", err)
		}
	case <-time.After(time.Minute):
		t.Error("it waits for its disk")
	}
}

// Raft that was shut down answers nobody any more.
func TestANodeThatStopsAnswersTheOthers(t *testing.T) {
	for range 5 {
		w := newWorld(t)
		_, term := w.node.leader()
		var asking sync.WaitGroup
		var seq atomic.Uint64
		for range 50 {
			asking.Go(func() {
				for {
					b := newParcel([]*proposal{{}})
					h := machine.Header{Term: term, Origin: 77, Seq: seq.Add(1)}
					h.AppendTo(b.entry[:0])
					if _, err := w.node.inbox.take(h, func() (uint64, error) { return w.node.orderFor(h, b.entry) }); err != nil {
						return
					}
				}
			})
		}
		time.Sleep(10 * time.Millisecond)
		if err := w.node.Close(); err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() { asking.Wait(); close(done) }()
		select {
		case <-done:
		case <-time.After(time.Minute):
			t.Fatal("another node's batch waits for ever")
		}
	}
}
