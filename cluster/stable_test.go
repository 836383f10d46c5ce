package cluster

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// brokenLogFS fails file creation and syncs in the log directory once fail is set.
type brokenLogFS struct {
	host.FS
	fail atomic.Bool
}

func (f *brokenLogFS) broken(name string) bool {
	return f.fail.Load() && strings.Contains(name, "/"+datadir.LogDir+"/")
}

func (f *brokenLogFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if f.broken(name) {
		return nil, syscall.EIO
	}
	return f.FS.Create(name, c)
}

func (f *brokenLogFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.OpenReadWrite(name, c, o...)
	return &brokenLogFile{file, f, name}, err
}

type brokenLogFile struct {
	vfs.File
	fs   *brokenLogFS
	name string
}

func (f *brokenLogFile) SyncData() error {
	if f.fs.broken(f.name) {
		return syscall.EIO
	}
	return f.File.SyncData()
}

// A node that cannot write its log loses leadership and starts an election. Raft then saves the new term and panics
// if that fails. The node must shut down cleanly instead.
func TestALogThatCannotBeWrittenIsNoPanic(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	broken := &brokenLogFS{}
	fx.restartWith(func(h *host.Host, _ *Options) { broken.FS, h.FS = h.FS, broken })
	broken.fail.Store(true)
	if _, err := fx.sendMail("lost", "jansen"); err == nil {
		t.Error("mail was taken that could not be written")
	}
	<-fx.fatal
	time.Sleep(10 * 50 * time.Millisecond) // several election timeouts
	fx.node.Close()
}

// noMetaFS fails to write the log's meta file once fail is set.
type noMetaFS struct {
	host.FS
	fail atomic.Bool
}

func (f *noMetaFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if f.fail.Load() && strings.Contains(name, "/"+datadir.LogDir+"/"+"meta") {
		return nil, syscall.EIO
	}
	return f.FS.Create(name, c)
}

// A failed log truncation is a fatal disk error, like a failed write.
func TestTruncationFailureStopsNode(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	disk := &noMetaFS{}
	fx.restartWith(func(h *host.Host, _ *Options) { disk.FS, h.FS = h.FS, disk })
	for range trailingLogs + 40 { // more than one segment
		if _, err := fx.sendMail(strings.Repeat("kept", 200), "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	disk.fail.Store(true)
	fx.node.takeSnapshot()
	if fx.node.Failed() == nil {
		t.Error("the node goes on with a log that it could not cut")
	}
	<-fx.fatal
	fx.node.Close()
}
