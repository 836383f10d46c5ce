//go:build !linux

package host

import "github.com/cockroachdb/pebble/v2/vfs"

// Direct closes reopened and returns f unchanged. Bypassing the page cache is implemented only on Linux.
func Direct(f, reopened vfs.File) (vfs.File, error) { return f, reopened.Close() }
