//go:build cgo

package memory

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
)

func TestThreadsShareOneMallocArena(t *testing.T) {
	if os.Getenv("MALLOC_ARENA_MAX") != "" {
		t.Skip("MALLOC_ARENA_MAX overrides the limit")
	}
	const threads = 16
	before := countArenas(t)
	var started sync.WaitGroup
	started.Add(threads)
	for range threads {
		go func() {
			runtime.LockOSThread() // the runtime calls malloc and free to start another thread
			started.Done()
			<-t.Context().Done()
		}()
	}
	started.Wait()
	if added := countArenas(t) - before; added > 1 { // the Go heap may add one similar mapping
		t.Errorf("%d threads added %d malloc arenas, want none", threads, added)
	}
}

// countArenas returns the number of writable mappings that are aligned like the additional arenas of glibc.
func countArenas(t *testing.T) (n int) {
	const alignment = 64 << 20
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(maps)) {
		var start uint64
		if _, err := fmt.Sscanf(line, "%x-", &start); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		if start%alignment == 0 && strings.Contains(line, " rw-p ") {
			n++
		}
	}
	return n
}
