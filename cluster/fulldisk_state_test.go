package cluster

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// fullFS fails the creation of state store tables with ENOSPC while full is set. The log, being preallocated, is
// not affected.
type fullFS struct {
	host.FS
	full  atomic.Bool
	tries atomic.Int64
}

func (f *fullFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if f.full.Load() && strings.HasSuffix(name, ".sst") {
		f.tries.Add(1)
		return nil, syscall.ENOSPC
	}
	return f.FS.Create(name, c)
}

// On a full disk the node neither stops nor retries in a busy loop.
func TestStateFlushIsRetriedOnFullDisk(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.addAccount("jansen", 1<<20)
		disk := &fullFS{}
		fx.restartWith(func(h *host.Host, _ *Options) { disk.FS, h.FS = h.FS, disk })
		if _, err := fx.sendMail("before", "jansen"); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		disk.full.Store(true)
		fx.node.fsm.snapshotDue <- struct{}{}
		for disk.tries.Load() < 3 {
			if time.Since(start) > time.Minute {
				t.Fatalf("%d tries to write rows", disk.tries.Load())
			}
			time.Sleep(time.Millisecond)
		}
		if took := time.Since(start).Truncate(10 * time.Millisecond); took != time.Second {
			t.Errorf("three tries took %s, want 1s", took)
		}
		got, err := fx.sendMail("meanwhile", "jansen")
		if err != nil {
			t.Fatalf("mail is not accepted although the log has space: %v", err)
		}
		disk.full.Store(false)
		if err := fx.node.Close(); err != nil {
			t.Fatal(err)
		}
		fx.start(false)
		if b := fx.readBody("account/jansen", got.ID); b != "meanwhile" {
			t.Errorf("the message is %q", b)
		}
		fx.node.Close()
	})
}

// Close must not wait indefinitely for free space.
func TestNodeCanBeClosedOnFullDisk(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.addAccount("jansen", 1<<20)
		disk := &fullFS{}
		fx.restartWith(func(h *host.Host, _ *Options) { disk.FS, h.FS = h.FS, disk })
		if _, err := fx.sendMail("kept", "jansen"); err != nil {
			t.Fatal(err)
		}
		disk.full.Store(true)
		start := time.Now()
		if err := fx.node.Close(); err == nil {
			t.Error("Close does not report that the state store was not flushed")
		}
		if took := time.Since(start); took != 5*time.Second {
			t.Errorf("Close took %s, want 5s", took)
		}
		disk.full.Store(false) // lets the abandoned flush finish
	})
}
