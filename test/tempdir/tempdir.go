// Package tempdir creates temporary directories for tests that listen on Unix sockets.
package tempdir

import (
	"os"
	"testing"
)

// Short is like t.TempDir, but omits the test's name from the path. The path of a Unix socket is limited to 107 bytes,
// which that name and a long TMPDIR can exceed.
func Short(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "t")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}
