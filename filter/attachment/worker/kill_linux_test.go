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

// childPIDs returns the IDs of this process's children, including zombies.
func childPIDs(t testing.TB) (pids []int) {
	t.Helper()
	paths, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range paths {
		text, _ := os.ReadFile(name) // the process may have exited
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

func TestProbeLeavesNoWorker(t *testing.T) {
	fx := newFixture(t, 1)
	fx.Probe(t.Context())
	if pids := childPIDs(t); !fx.everStarted || len(pids) > 0 {
		t.Errorf("a worker was started: %t; child processes: %v", fx.everStarted, pids)
	}
}

func TestKilledWorkersHideNoFile(t *testing.T) {
	tier.LongUnderRace(t)
	fx := newFixture(t, 4)
	fx.Probe(t.Context())
	long := damagedZip("").Content.(*strings.Reader)
	head, _ := io.ReadAll(long)
	content := string(head) + strings.Repeat("x", 2<<20)
	names := []string{"one.zip", "two.zip", "three.zip"}
	var all sync.WaitGroup
	for range 10 {
		all.Go(func() {
			for range 5 {
				report, err := fx.Inspect(context.Background(), func(inspect func(File) error) error {
					for _, name := range names {
						if err := inspect(newFile(name, content)); err != nil {
							return err
						}
					}
					return nil
				})
				var findings []string
				for _, f := range report.Findings {
					findings = append(findings, f.Path[0])
				}
				// If a worker is killed during startup, the message is deferred.
				if err != nil && strings.Contains(err.Error(), "start attachment inspection worker") {
					continue
				}
				if err != nil || !slices.Equal(findings, names) {
					t.Errorf("found %q, %v", findings, err)
				}
			}
		})
	}
	done := make(chan struct{})
	go func() { all.Wait(); close(done) }()
	for killed := 0; ; killed++ {
		select {
		case <-done:
			fx.Close()
			if left := childPIDs(t); len(left) > 0 {
				t.Errorf("processes %v are left", left)
			}
			return
		case <-time.After(10 * time.Millisecond):
			if all := childPIDs(t); len(all) > 0 && killed < 200 {
				syscall.Kill(all[killed%len(all)], syscall.SIGKILL)
			}
		}
	}
}

// notifyReader closes a channel when a file has been read to its end.
type notifyReader struct {
	io.Reader
	done chan struct{}
	once sync.Once
}

func (r *notifyReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if err != nil {
		r.once.Do(func() { close(r.done) })
	}
	return n, err
}

func TestCancelKillsWorker(t *testing.T) {
	fx := newFixture(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	f := damagedZip("endless.zip")
	end := &notifyReader{Reader: f.Content, done: make(chan struct{})}
	f.Content = end
	go func() { <-end.done; cancel() }()
	if _, err := fx.Inspect(ctx, func(inspect func(File) error) error { return inspect(f) }); !errors.Is(err, context.Canceled) {
		t.Errorf("the error is %v", err)
	}
	if left := childPIDs(t); len(left) > 0 {
		t.Errorf("processes %v are left", left)
	}
	fx.wantFindings([]string{"one.zip"}, "one.zip"+damagedText)
}
