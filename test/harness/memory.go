package harness

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

// MemoryCap is the peak resident memory, in bytes, that RunCapped and Server.StartCapped allow.
//
// They measure it, because a cgroup needs privileges and RLIMIT_AS counts the address space that Go only reserves.
// A process above the cap is killed, so that it cannot exhaust the machine's memory.
const MemoryCap = 512 << 20

// defaultCollector makes a Go program ignore the garbage collector settings in the environment of the test.
var defaultCollector = []string{"GOGC=", "GOMEMLIMIT="}

// RunCapped is like Run, but also fails the test if the command's memory exceeds MemoryCap. stdin may be nil.
func RunCapped(t testing.TB, stdin io.Reader, argv ...string) Result {
	t.Helper()
	needProc(t)
	var stdout, stderr strings.Builder
	p, err := StartWith(func(cmd *exec.Cmd) error {
		cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &stdout, &stderr
		return cmd.Start()
	}, argv, defaultCollector...)
	if err != nil {
		t.Fatal(err)
	}
	stop := p.watchMemory(MemoryCap)
	code, exited := p.Wait(Timeout)
	if !exited {
		p.Kill()
	}
	if err := stop(); err != nil {
		t.Fatalf("%s: %v", strings.Join(argv, " "), err)
	}
	if !exited {
		t.Fatalf("%s does not exit:\n%s", strings.Join(argv, " "), Tail(stdout.String()+stderr.String(), 40))
	}
	return Result{stdout.String(), stderr.String(), code}
}

// StartCapped is like Start, but also fails the test if the server's memory exceeds MemoryCap before the test ends.
func (s *Server) StartCapped(args ...string) {
	s.T.Helper()
	needProc(s.T)
	s.Env = append(s.Env, defaultCollector...)
	s.Start(args...)
	stop := s.Process().watchMemory(MemoryCap)
	s.T.Cleanup(func() {
		if err := stop(); err != nil {
			s.T.Errorf("%s: %v", s.Name(), err)
		}
	})
}

func needProc(t testing.TB) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("measuring memory needs Linux")
	}
}

// watchMemory kills the process if its memory exceeds limit. stop ends the watch, and returns an error if the peak
// was above limit at any time. The kernel records the peak, so the result does not depend on the polling interval.
func (p *Process) watchMemory(limit int64) (stop func() error) {
	done, result := make(chan struct{}), make(chan int64)
	go func() {
		var peak int64
		for stopped := false; !stopped; {
			select {
			case <-done:
				stopped = true
			case <-time.After(10 * time.Millisecond):
			}
			if peak = max(peak, p.peakMemory()); peak > limit {
				p.Kill()
			}
		}
		result <- peak
	}()
	return func() error {
		close(done)
		if peak := <-result; peak > limit {
			return fmt.Errorf("memory reached %d MiB; the cap is %d MiB", peak>>20, limit>>20)
		}
		return nil
	}
}

// peakMemory returns the peak resident memory of a running or exited process in bytes, or 0 if it is unknown.
func (p *Process) peakMemory() int64 {
	if p.Alive() {
		_, peak, _ := p.Memory()
		return peak
	}
	// A child's ru_maxrss starts at the peak of its parent, whose memory it shares until exec.
	_, inherited, _ := memoryOf(os.Getpid())
	if peak := int64(p.cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss) << 10; peak > inherited {
		return peak
	}
	return 0
}

// SparseFile creates a file of size bytes that starts with prefix and continues with NUL bytes, which take no disk
// space. It returns the path.
func SparseFile(t testing.TB, name, prefix string, size int64) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	err := os.WriteFile(path, []byte(prefix), 0o644)
	if err == nil {
		err = os.Truncate(path, size)
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// Repeat returns a reader of size bytes that repeats text, without holding them in memory.
func Repeat(text string, size int64) io.Reader {
	return io.LimitReader(&repeater{text: strings.Repeat(text, 1+(64<<10)/len(text))}, size)
}

type repeater struct {
	text string
	next int // offset in text
}

func (r *repeater) Read(b []byte) (int, error) {
	n := copy(b, r.text[r.next:])
	r.next = (r.next + n) % len(r.text)
	return n, nil
}
