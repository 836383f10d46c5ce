//go:build linux

package host

import (
	"bytes"
	"io"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Data appended in chunks of any size reads back unchanged, even while the file is open for writing.
func TestDirectWritesRoundTrip(t *testing.T) {
	for name, fs := range map[string]vfs.FS{"disk": vfs.Default, "memory": vfs.NewMem()} {
		t.Run(name, func(t *testing.T) {
			file := "log"
			if name == "disk" {
				file = filepath.Join(t.TempDir(), file)
			}
			open := func() vfs.File {
				f, err := fs.OpenReadWrite(file, vfs.WriteCategoryUnspecified)
				if err != nil {
					t.Fatal(err)
				}
				return f
			}
			rng := rand.New(rand.NewPCG(1, 2))
			var want []byte
			for range 3 { // reopen the file at an arbitrary length
				f, err := Direct(open(), open())
				if err != nil {
					t.Fatal(err)
				}
				for range 12 {
					skip := []int{len(want) % BlockSize, len(want) % BlockSize, rng.IntN(BlockSize)}[rng.IntN(3)] // some buffers are misaligned
					p := AlignedBuffer(4 * MinDirectWrite)[skip:][:rng.IntN(3*MinDirectWrite)]
					for i := range p {
						p[i] = byte(rng.Uint32())
					}
					if n, err := f.WriteAt(p, int64(len(want))); n != len(p) || err != nil {
						t.Fatalf("%d of %d bytes were written: %v", n, len(p), err)
					}
					want = append(want, p...)
					if err := f.SyncData(); err != nil {
						t.Fatal(err)
					}
					offset := rng.IntN(len(want))
					got := make([]byte, len(want)-offset)
					if _, err := f.ReadAt(got, int64(offset)); err != nil && err != io.EOF || !bytes.Equal(got, want[offset:]) {
						t.Fatalf("bytes %d to %d are read otherwise, %v", offset, len(want), err)
					}
				}
				if err := f.Close(); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}
