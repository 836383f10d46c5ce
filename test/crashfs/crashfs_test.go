package crashfs

import (
	"errors"
	"io"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Each of these operations deadlocks on pebble's own file system.
func TestCrashCloneDuringOperation(t *testing.T) {
	closeFile := func(f io.Closer, err error) error {
		if err != nil {
			return err
		}
		return f.Close()
	}
	for name, operation := range map[string]func(*FS) error{
		"Link":          func(f *FS) error { return errors.Join(f.Link("file", "link"), f.Remove("link")) },
		"Lock":          func(f *FS) error { return closeFile(f.Lock("lock")) },
		"ReuseForWrite": func(f *FS) error { return closeFile(f.ReuseForWrite("file", "file", vfs.WriteCategoryUnspecified)) },
	} {
		t.Run(name, func(t *testing.T) {
			const rounds = 20_000
			disk := New()
			if err := closeFile(disk.Create("file", vfs.WriteCategoryUnspecified)); err != nil {
				t.Fatal(err)
			}
			var crashes sync.WaitGroup
			defer crashes.Wait()
			crashes.Go(func() {
				for range rounds {
					if names, err := disk.CrashClone(vfs.CrashCloneCfg{}).List("/"); err != nil || len(names) > 0 {
						t.Errorf("unsynced files after a crash: %q, %v", names, err)
						return
					}
				}
			})
			for range rounds {
				if err := operation(disk); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}
