package fulldisk

import (
	"path"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// StateFS is the file system of the state store. When a table cannot be written, Pebble logs the error and retries
// at once. On a full disk that happens thousands of times a second, and the log output fills any remaining space.
// StateFS therefore delays each error by RetryInterval. The delay affects only the background write, and commits
// once the memtables are full.
//
// Operations that Pebble cannot retry wait for resources instead: opening a file for reading, and writing the
// manifest.
type StateFS struct {
	vfs.FS
	*Retrier
}

// isManifest reports whether name is a manifest or marker file, which lists Pebble's live files. A failure to write
// one is fatal for Pebble and the node.
func isManifest(name string) bool {
	name = path.Base(name)
	return strings.HasPrefix(name, "MANIFEST") || strings.HasPrefix(name, "marker.")
}

var _ vfs.FS = StateFS{}

// Open implements vfs.FS.
func (s StateFS) Open(name string, opts ...vfs.OpenOption) (f vfs.File, err error) {
	err = s.Retry("open "+path.Base(name), func() error {
		f, err = s.FS.Open(name, opts...)
		return err
	})
	return f, err
}

// Create implements vfs.FS.
func (s StateFS) Create(name string, c vfs.DiskWriteCategory) (f vfs.File, err error) {
	create := func() error {
		f, err = s.FS.Create(name, c)
		return err
	}
	if !isManifest(name) {
		if err = create(); err != nil {
			return nil, s.delayOnError(err)
		}
		return stateFile{f, s}, nil
	}
	if err = s.Retry("create "+path.Base(name), create); err != nil {
		return nil, s.delayOnError(err)
	}
	return &manifestFile{File: f, retrier: s.Retrier, label: "the state store's manifest"}, nil
}

// stateFile is a file of the state store whose write errors are delayed; see StateFS.
type stateFile struct {
	vfs.File
	fs StateFS
}

// Write implements io.Writer.
func (f stateFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	return n, f.fs.delayOnError(err)
}

// Sync implements vfs.File.
func (f stateFile) Sync() error { return f.fs.delayOnError(f.File.Sync()) }

// SyncData implements vfs.File.
func (f stateFile) SyncData() error { return f.fs.delayOnError(f.File.SyncData()) }

func (s StateFS) delayOnError(err error) error {
	if err != nil {
		s.recordFailure(err)
		time.Sleep(RetryInterval)
	}
	return err
}
