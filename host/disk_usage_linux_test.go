package host

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// The next Raft log segment uses disk space before anything is written to it.
func TestAllocatedSizeIncludesPreallocation(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	const keepSize, size = 1, 1 << 20
	if err := syscall.Fallocate(int(f.Fd()), keepSize, 0, size); err != nil {
		t.Skip(err)
	}
	info, err := f.Stat()
	if err != nil || info.Size() != 0 || AllocatedSize(info) < size {
		t.Errorf("%d bytes, %d on disk, %v", info.Size(), AllocatedSize(info), err)
	}
}
