package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"bsmtpd/test/tier"
)

// children are the processes that this one has started and that still run, or are zombies.
func children(t testing.TB) (pids []int) {
	t.Helper()
	all, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range all {
		text, _ := os.ReadFile(name) // it may have ended
		var pid, parent int
		var state string
		fmt.Sscan(string(text), &pid)
		if _, rest, ok := strings.Cut(string(text), ") "); ok {
			fmt.Sscan(rest, &state, &parent)
		}
		if parent == os.Getpid() {
			pids = append(pids, pid)
		}
	}
	return pids
}

func TestCellsThatAreKilledInTheMiddleHideNoFile(t *testing.T) {
	tier.LongUnderRace(t)
	w := newWorld(t, 4)
	w.Try(t.Context())
	long := damaged("").Content.(*strings.Reader)
	head, _ := io.ReadAll(long)
	content := string(head) + strings.Repeat("x", 2<<20)
	names := []string{"one.zip", "two.zip", "three.zip"}
	var all sync.WaitGroup
	for range 10 {
		all.Go(func() {
			for range 5 {
				report, err := w.Look(context.Background(), func(look func(File) error) error {
					for _, name := range names {
						if err := look(file(name, content)); err != nil {
							return err
						}
					}
					return nil
				})
				var found []string
				for _, f := range report.Findings {
					found = append(found, f.Path[0])
				}
				if err != nil && strings.Contains(err.Error(), "start attachment inspection worker") { // it was killed before it had begun: the message is deferred
					continue
				}
				if err != nil || !slices.Equal(found, names) {
					t.Errorf("found %q, %v", found, err)
				}
			}
		})
	}
	done := make(chan struct{})
	go func() { all.Wait(); close(done) }()
	for killed := 0; ; killed++ {
		select {
		case <-done:
			w.Close()
			if left := children(t); len(left) > 0 {
				t.Errorf("processes %v are left", left)
			}
			return
		case <-time.After(10 * time.Millisecond):
			if all := children(t); len(all) > 0 && killed < 200 {
				syscall.Kill(all[killed%len(all)], syscall.SIGKILL)
			}
		}
	}
}

// told closes a channel when a file has been read to its end.
type told struct {
	io.Reader
	done chan struct{}
	once sync.Once
}

func (r *told) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if err != nil {
		r.once.Do(func() { close(r.done) })
	}
	return n, err
}

func TestWhoWaitsNoLongerLeavesNoProcessAtWork(t *testing.T) {
	w := newWorld(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	f := damaged("endless.zip")
	end := &told{Reader: f.Content, done: make(chan struct{})}
	f.Content = end
	go func() { <-end.done; cancel() }()
	if _, err := w.Look(ctx, func(look func(File) error) error { return look(f) }); !errors.Is(err, context.Canceled) {
		t.Errorf("the error is %v", err)
	}
	if left := children(t); len(left) > 0 {
		t.Errorf("processes %v are left", left)
	}
	w.wants([]string{"one.zip"}, "one.zip"+isDamaged)
}
