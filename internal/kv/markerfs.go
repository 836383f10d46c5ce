package kv

import (
	"errors"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// markerSyncFS syncs the directory before creating a pebble marker file, so that a marker never survives without
// the file that it names. Pebble writes a new manifest and its marker, and syncs the directory only after both.
// POSIX allows a power failure before that sync to keep the marker and lose the manifest, after which the database
// cannot be opened.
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
