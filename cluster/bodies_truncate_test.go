package cluster

import (
	"errors"
	"fmt"
	"os"
	"path"
	"sync/atomic"
	"syscall"
	"testing"

	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool/body"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
)

// unreadableFS fails all reads of one file with EIO.
type unreadableFS struct {
	host.FS
	name    atomic.Value // base name of the file, as a string
	noLinks atomic.Bool  // makes Link fail
}

func (u *unreadableFS) Link(from, to string) error {
	if u.noLinks.Load() {
		return syscall.EPERM
	}
	return u.FS.Link(from, to)
}

func (u *unreadableFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	f, err := u.FS.Open(name, o...)
	return &unreadableFile{f, u, path.Base(name)}, err
}

type unreadableFile struct {
	vfs.File
	fs   *unreadableFS
	name string
}

func (u *unreadableFile) ReadAt(p []byte, off int64) (int, error) {
	if u.fs.name.Load() == u.name {
		return 0, syscall.EIO
	}
	return u.File.ReadAt(p, off)
}

// newFullLogFixture returns a fixture with mail in many log segments, which are truncated step at a time, and the
// name of the fourth segment. Most of the mail has been delivered, so truncation copies out the rest.
func newFullLogFixture(t *testing.T, step int64) (fx *fixture, disk *unreadableFS, bodies map[mail.ID]string, fourth string) {
	fx = newFixture(t)
	fx.restartWith(func(_ *host.Host, o *Options) { o.LogBytes = 1 << 20 })
	fx.addAccount("jansen", 1<<30)
	bodies = map[mail.ID]string{}
	for n := range 200 {
		got, err := fx.sendMail(testBody(n, 1000), "jansen")
		if err != nil {
			t.Fatal(err)
		}
		if n%3 == 0 {
			bodies[got.ID] = testBody(n, 1000)
		} else {
			fx.markDelivered(got.ID)
		}
	}
	disk = &unreadableFS{}
	disk.name.Store("")
	fx.restartWith(func(h *host.Host, o *Options) {
		disk.FS, h.FS = h.FS, disk
		o.SnapshotBytes = 4 * step * int64(o.SegmentBytes)
	})
	full, _ := fx.node.logs.SealedSegments()
	if len(full) < 8 {
		t.Fatalf("the log has only %d full segments", len(full))
	}
	return fx, disk, bodies, segment.FileName(full[3])
}

// truncateLog truncates the log as far as possible.
func (fx *fixture) truncateLog() {
	fx.node.truncateEagerly.Store(true) // RequestTruncation would also start a concurrent truncation in snapshotLoop
	fx.node.takeSnapshot()
}

// A read error may be temporary, and the segment holds the only copy of its mail, so it must stay in the log.
func TestUnreadableMailIsNotTruncated(t *testing.T) {
	t.Parallel()
	fx, disk, bodies, fourth := newFullLogFixture(t, 1)
	before, _ := fx.node.logs.SealedSegments()
	disk.name.Store(fourth)
	fx.truncateLog()
	if after, _ := fx.node.logs.SealedSegments(); segment.FileName(after[0]) != fourth {
		t.Errorf("%d of %d segments are left, from %s on; those before %s are to be cut", len(after), len(before), segment.FileName(after[0]), fourth)
	}
	disk.name.Store("")
	for id, body := range bodies {
		if got := fx.readBody("account/jansen", id); got != body {
			t.Errorf("body %s is read as %.20q", id, got)
		}
	}
	fx.truncateLog()
	if after, _ := fx.node.logs.SealedSegments(); segment.FileName(after[0]) <= fourth {
		t.Errorf("the disk is well again, and %s is still there", segment.FileName(after[0]))
	}
	for id, body := range bodies {
		if got := fx.readBody("account/jansen", id); got != body {
			t.Errorf("body %s came home as %.20q", id, got)
		}
	}
}

// A bad sector must not block truncation forever, because an ever-growing log would stop the server. The segment is
// retained, so its mail survives if the disk recovers later.
func TestMailThatCannotBeReadForLongDoesNotKeepTheLog(t *testing.T) {
	t.Parallel()
	fx, disk, bodies, fourth := newFullLogFixture(t, 2) // the fourth segment shares a step with the readable third
	disk.name.Store(fourth)
	for range maxReadFailures + 1 {
		fx.truncateLog()
		fx.node.pruneRetained(true)
	}
	if after, _ := fx.node.logs.SealedSegments(); segment.FileName(after[0]) <= fourth {
		t.Errorf("%s is still there", segment.FileName(after[0]))
	}
	fx.wantMostReadable(bodies)
	disk.name.Store("")
	fx.node.pruneRetained(true)
	if files, _ := fx.node.retained.Size(); files != 0 {
		t.Errorf("%d files are still kept", files)
	}
	for id, body := range bodies {
		if got := fx.readBody("account/jansen", id); got != body {
			t.Errorf("body %s came home as %.20q", id, got)
		}
	}
}

// If an unreadable segment cannot be retained, its mail is abandoned so that the log can be truncated.
func TestMailThatCanNeverBeReadIsGivenUpWhereNoFileCanBeKept(t *testing.T) {
	t.Parallel()
	fx, disk, bodies, fourth := newFullLogFixture(t, 1)
	disk.noLinks.Store(true)
	disk.name.Store(fourth)
	for range maxReadFailures + 1 {
		fx.truncateLog()
	}
	if after, _ := fx.node.logs.SealedSegments(); segment.FileName(after[0]) <= fourth {
		t.Errorf("%s is still there", segment.FileName(after[0]))
	}
	fx.wantMostReadable(bodies)
}

// wantMostReadable checks that some bodies, at most half, are reported as damaged and that the others are intact.
func (fx *fixture) wantMostReadable(bodies map[mail.ID]string) {
	fx.t.Helper()
	good, lost := 0, 0
	for id, body := range bodies {
		m, _, err := fx.node.Spool().Message("account/jansen", id)
		if err != nil {
			fx.t.Fatal(err)
		}
		got, err := fx.node.Spool().ReadSmall(&m)
		switch {
		case err == nil && string(got) == body:
			good++
		case mail.KindOf(err) == mail.Broken:
			lost++
		default:
			fx.t.Errorf("body %s is read as %.20q, %v", id, got, err)
		}
	}
	if good < lost || lost == 0 {
		fx.t.Errorf("%d bodies are good and %d cannot be read", good, lost)
	}
}

// Each segment costs a file descriptor and an entry in a metadata file, which is rewritten for every new segment.
func TestALogHasFewSegments(t *testing.T) {
	for _, o := range []Options{{}, {LogBytes: 256 << 10}, {LogBytes: 256 << 10, SnapshotBytes: 256 << 20}, {LogBytes: 1 << 36, SnapshotBytes: 256 << 20}} {
		o = o.withDefaults()
		if n := (o.LogBytes + o.SnapshotBytes) / int64(o.SegmentBytes); n > 1100 || o.SegmentBytes > raftlog.MaxSegmentBytes {
			t.Errorf("%d bytes of log, cut every %d, are in %d segments of %d", o.LogBytes, o.SnapshotBytes, n, o.SegmentBytes)
		}
	}
}

// A read that fails because the segment was closed concurrently does not indicate damage. It must be retried, and
// the mail must not be truncated.
func TestReadFromClosedSegmentIsRetried(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	n := fx.node
	n.chunks = bodystore.New(failingLog{fmt.Errorf("read: %w", os.ErrClosed)}, nil, nil)
	chunks := []body.LogChunk{{Body: 1, Pos: body.LogPos{Index: 1, Len: 1}}}
	var readErr *logReadError
	if err := n.readChunks(chunks, false); !errors.As(err, &readErr) {
		t.Errorf("it is answered with %v", err)
	}
}

// failingLog is a log whose reads all fail with err.
type failingLog struct{ err error }

func (f failingLog) GetLog(uint64, *raft.Log) error { return f.err }
