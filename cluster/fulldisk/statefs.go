package fulldisk

import (
	"path"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// StateFS is the file system of the state database. Where rows cannot be written,
// pebble tries again at once and says so each time: on a full disk thousands of
// times a second, and the log of that fills what is left. So failures take a
// while. Nobody waits for one but the writing itself, and commits when memory has
// no room for more rows.
//
// Where pebble could not try again, it waits until there is room: to open a file
// for reading, and to write the list of its files.
type StateFS struct {
	vfs.FS
	*Retrier
}

// isManifest reports a file in which pebble says which others count. It gives up, and
// the node with it, if it cannot write one.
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
