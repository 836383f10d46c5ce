package fulldisk

import (
	"path"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// RowsFS is the file system of the state database. Where rows cannot be written,
// pebble tries again at once and says so each time: on a full disk thousands of
// times a second, and the log of that fills what is left. So failures take a
// while. Nobody waits for one but the writing itself, and commits when memory has
// no room for more rows.
//
// Where pebble could not try again, it waits until there is room: to open a file
// for reading, and to write the list of its files.
type RowsFS struct {
	vfs.FS
	*Patience
}

// lists reports a file in which pebble says which others count. It gives up, and
// the node with it, if it cannot write one.
func lists(name string) bool {
	name = path.Base(name)
	return strings.HasPrefix(name, "MANIFEST") || strings.HasPrefix(name, "marker.")
}

var _ vfs.FS = RowsFS{}

// Open implements vfs.FS.
func (s RowsFS) Open(name string, opts ...vfs.OpenOption) (f vfs.File, err error) {
	err = s.Until("open "+path.Base(name), func() error {
		f, err = s.FS.Open(name, opts...)
		return err
	})
	return f, err
}

// Create implements vfs.FS.
func (s RowsFS) Create(name string, c vfs.DiskWriteCategory) (f vfs.File, err error) {
	create := func() error {
		f, err = s.FS.Create(name, c)
		return err
	}
	if !lists(name) {
		if err = create(); err != nil {
			return nil, s.unhurried(err)
		}
		return rowsFile{f, s}, nil
	}
	if err = s.Until("create "+path.Base(name), create); err != nil {
		return nil, s.unhurried(err)
	}
	return &list{File: f, wait: s.Patience, what: "the state store's manifest"}, nil
}

type rowsFile struct {
	vfs.File
	fs RowsFS
}

// Write implements io.Writer.
func (f rowsFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	return n, f.fs.unhurried(err)
}

// Sync implements vfs.File.
func (f rowsFile) Sync() error { return f.fs.unhurried(f.File.Sync()) }

// SyncData implements vfs.File.
func (f rowsFile) SyncData() error { return f.fs.unhurried(f.File.SyncData()) }

func (s RowsFS) unhurried(err error) error {
	if err != nil {
		s.note(err)
		time.Sleep(Pause)
	}
	return err
}
