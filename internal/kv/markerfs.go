package kv

import (
	"errors"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// markerSyncFS is a file system on which a marker never outlives what it points to. Pebble writes
// a new list of its files and the marker that names it, and syncs the directory once, after
// both. By the letter of POSIX a power cut before that may keep the marker and lose the
// list, and then the database cannot be opened.
type markerSyncFS struct{ vfs.FS }

// Create implements vfs.FS.
func (m markerSyncFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasPrefix(m.PathBase(name), "marker.") {
		if err := m.syncDir(m.PathDir(name)); err != nil {
			return nil, err
		}
	}
	return m.FS.Create(name, c)
}

func (m markerSyncFS) syncDir(dir string) error {
	d, err := m.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// Unwrap implements vfs.FS.
func (m markerSyncFS) Unwrap() vfs.FS { return m.FS }
