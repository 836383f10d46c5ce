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

// TestMain is a cell, too, where a pool has started this program again.
func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == host.WorkerFlag {
		os.Exit(beCell())
	}
	goleak.VerifyTestMain(m)
}

func beCell() int {
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT)
	server, before := os.Getppid(), ways()
	refused := sandbox.ConfineWorker(4 * HardMemory) // the race detector needs several times what the program does
	limits := attachment.Usual()
	limits.Time /= 10
	err := serve(Process{In: os.Stdin, Out: os.Stdout, Refused: refused, Spent: host.CPUTime, Alone: func() bool { return os.Getppid() != server }}, limits,
		func(l *attachment.Look, a attachment.Attachment, size int64, r io.Reader) {
			behave(l, a, size, r, before)
		})
	if err != nil {
		return 1
	}
	return 0
}

// behave is what libraries do with files of these names.
func behave(l *attachment.Look, a attachment.Attachment, size int64, r io.Reader, before []string) {
	switch a.Names[0] {
	case "crash.zip":
		io.ReadFull(r, make([]byte, 1000))
		go panic("a bug in a library")
		select {}
	case "endless.zip":
		for i := 0; ; i++ {
			_ = i
		}
	case "huge.zip":
		for all := make([]byte, maxMemory+1); ; runtime.KeepAlive(all) {
			time.Sleep(time.Millisecond)
		}
	case "bomb.zip":
		_ = bytes.Repeat([]byte{1}, 4<<30)
	case "ways out.zip":
		if left := ways(); len(before) != 4 || len(left) > 0 {
			panic("before: " + strings.Join(before, ", ") + "; now: " + strings.Join(left, ", "))
		}
	}
	l.Open(a, size, r)
}

// ways gives what this process can still do beside reading and writing what is open.
func ways() (out []string) {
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

// world is a pool with real processes.
type world struct {
	*Pool
	t   testing.TB
	log *bytes.Buffer
	reg *metric.Registry
}

func newWorld(t testing.TB, most int) *world {
	w := &world{t: t, log: &bytes.Buffer{}, reg: metric.New()}
	w.Pool = New(host.System().StartWorker, most).Tell(slog.New(slog.NewTextHandler(w.log, nil)), w.reg)
	t.Cleanup(w.Close)
	return w
}

// damaged is what package attachment finds in a ZIP file that is none.
func damaged(name string) File {
	return file(name, "PK\x03\x04 and then something else")
}

func file(name, content string) File {
	return File{Attachment: attachment.Attachment{Names: []string{name}, Type: "application/zip"}, Size: int64(len(content)), Content: strings.NewReader(content)}
}

// looks gives what is found in files of these names, each as "name: what".
func (w *world) looks(ctx context.Context, names ...string) ([]string, error) {
	report, err := w.Look(ctx, func(look func(File) error) error {
		for _, name := range names {
			if err := look(damaged(name)); err != nil {
				return err
			}
		}
		return nil
	})
	var out []string
	for _, f := range report.Findings {
		out = append(out, strings.Join(f.Path, "/")+": "+f.What)
	}
	return out, err
}

func (w *world) wants(names []string, want ...string) {
	w.t.Helper()
	got, err := w.looks(context.Background(), names...)
	if err != nil || !slices.Equal(got, want) {
		w.t.Errorf("found %q, %v\nwant  %q\nlog: %s", got, err, want, w.log)
	}
}
