package datadir

import (
	"path"

	"bsmtpd/host"
)

// testCopyName is a file in the data directory of a test copy. It duplicates Identity.TestCopy, so that the result of
// a salvage is a test copy even if the identity is unreadable.
const testCopyName = "test-copy"

// IsTestCopy reports whether dir is the data directory of a test copy. It also works on a damaged directory.
func IsTestCopy(h host.Host, dir string) bool {
	if _, err := h.FS.Stat(path.Join(dir, testCopyName)); err == nil {
		return true
	}
	id, _ := readIdentity(h, dir, "", []string{LogDir, StateDir, SnapshotDir}) // the zero value after an error
	return id.TestCopy
}

// markTestCopy writes the file testCopyName.
func markTestCopy(fsys host.FS, dir string) error {
	return host.WriteFile(fsys, path.Join(dir, testCopyName), []byte("This data directory is a test copy. Removing this file does not change that.\n"))
}
