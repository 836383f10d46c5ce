package worker

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"bsmtpd/filter/attachment"
	"bsmtpd/host"
	"bsmtpd/host/sandbox"
	"bsmtpd/internal/metric"
)

// TestMain runs as a worker if a pool has re-executed the test binary.
func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == host.WorkerFlag {
		os.Exit(runWorker())
	}
	goleak.VerifyTestMain(m)
}

func runWorker() int {
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT)
	server, before := os.Getppid(), allowedOperations()
	refused := sandbox.ConfineWorker(4 * HardMemoryLimit) // the race detector multiplies memory use
	limits := attachment.DefaultLimits()
	limits.Time /= 10
	err := serve(Process{In: os.Stdin, Out: os.Stdout, SandboxFailures: refused, CPUTime: loopCPUTime, ParentExited: func() bool { return os.Getppid() != server }}, limits,
		func(ins *attachment.Inspector, a attachment.Attachment, size int64, r io.Reader) {
			faultyInspect(ins, a, size, r, before)
		})
	if err != nil {
		return 1
	}
	return 0
}

// loopStart is the worker's CPU time at the start of an endless loop, or nil if there has been none.
var loopStart atomic.Pointer[time.Duration]

// loopCPUTime returns the CPU time used since loopStart. Other work is not counted, so that it cannot exceed the time
// limit on a slow machine.
func loopCPUTime() time.Duration {
	start := loopStart.Load()
	if start == nil {
		return 0
	}
	return host.CPUTime() - *start
}

// faultyInspect simulates library faults or checks the sandbox, depending on the file name.
func faultyInspect(ins *attachment.Inspector, a attachment.Attachment, size int64, r io.Reader, before []string) {
	switch a.Names[0] {
	case "crash.zip":
		io.ReadFull(r, make([]byte, 1000))
		go panic("a bug in a library")
		select {}
	case "endless.zip":
		loopStart.Store(new(host.CPUTime()))
		for i := 0; ; i++ {
			_ = i
		}
	case "huge.zip":
		for buf := make([]byte, maxMemory+1); ; runtime.KeepAlive(buf) {
			time.Sleep(time.Millisecond)
		}
	case "bomb.zip":
		_ = bytes.Repeat([]byte{1}, 4<<30)
	case "ways out.zip":
		if left := allowedOperations(); len(before) != 4 || len(left) > 0 {
			panic("before: " + strings.Join(before, ", ") + "; now: " + strings.Join(left, ", "))
		}
	}
	ins.Inspect(a, size, r)
}

// allowedOperations tries several operations that the sandbox must block, and returns the ones that succeed.
func allowedOperations() (out []string) {
	if f, err := os.Open("/dev/null"); err == nil {
		out = append(out, "open a file")
		f.Close()
	}
	if fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM, 0); err == nil {
		out = append(out, "make a socket")
		unix.Close(fd)
	}
	if exec.Command("/bin/true").Run() == nil {
		out = append(out, "start a program")
	}
	if unix.Chdir("/") == nil {
		out = append(out, "ask for directories")
	}
	return out
}

// fixture is a pool with real processes.
type fixture struct {
	*Pool
	t   testing.TB
	log *bytes.Buffer
	reg *metric.Registry
}

func newFixture(t testing.TB, size int) *fixture {
	fx := &fixture{t: t, log: &bytes.Buffer{}, reg: metric.New()}
	fx.Pool = New(host.System().StartWorker, size).Instrument(slog.New(slog.NewTextHandler(fx.log, nil)), fx.reg)
	t.Cleanup(fx.Close)
	return fx
}

// damagedZip returns a file with a ZIP signature that package attachment reports as damaged.
func damagedZip(name string) File {
	return newFile(name, "PK\x03\x04 and then something else")
}

func newFile(name, content string) File {
	return File{Names: []string{name}, Type: "application/zip", Size: int64(len(content)), Content: strings.NewReader(content)}
}

// inspectFiles inspects damaged ZIP files with the given names, and returns each finding as "name: description".
func (fx *fixture) inspectFiles(ctx context.Context, names ...string) ([]string, error) {
	report, err := fx.Inspect(ctx, func(inspect func(File) error) error {
		for _, name := range names {
			if err := inspect(damagedZip(name)); err != nil {
				return err
			}
		}
		return nil
	})
	var out []string
	for _, f := range report.Findings {
		out = append(out, strings.Join(f.Path, "/")+": "+f.Description)
	}
	return out, err
}

func (fx *fixture) wantFindings(names []string, want ...string) {
	fx.t.Helper()
	got, err := fx.inspectFiles(context.Background(), names...)
	if err != nil || !slices.Equal(got, want) {
		fx.t.Errorf("found %q, %v\nwant  %q\nlog: %s", got, err, want, fx.log)
	}
}
