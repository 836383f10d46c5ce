package kv

import "github.com/cockroachdb/pebble/v2"

// pinVersion returns pebble's current list of files, and keeps the list and the files until release is called.
// A compaction clears a list that nothing refers to, even while it is read. Pass db.DebugCurrentVersion as
// current: its result type is not exported.
func pinVersion[V comparable](db *pebble.DB, current func() V) (version V, release func()) {
	for {
		version = current()
		it, _ := db.NewIter(nil) // refers to the current list; it fails only for invalid options
		if current() == version {
			return version, func() { it.Close() }
		}
		it.Close()
	}
}
