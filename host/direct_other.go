//go:build !linux

package host

import "github.com/cockroachdb/pebble/v2/vfs"

// Direct makes large writes to f go past the kernel's cache, where the system can.
// reopened is the same file, opened once more; it is closed with f.
func Direct(f, reopened vfs.File) (vfs.File, error) { return f, reopened.Close() }
