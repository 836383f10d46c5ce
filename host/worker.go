package host

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// WorkerFlag, as the only argument, starts this program as an attachment inspection worker. The leading hyphen
// makes a test binary that is started this way by mistake exit with an unknown flag error. Otherwise the binary
// would run its tests and start itself recursively.
const WorkerFlag = "-look-into-files"

// newWorkerStarter returns the implementation of Host.StartWorker for the real machine.
func newWorkerStarter() func() (io.ReadWriteCloser, error) {
	var once sync.Once
	return func() (io.ReadWriteCloser, error) {
		once.Do(setInheritedCloseOnExec)
		return startWorker()
	}
}

// startWorker starts a worker process that is connected only by pipes. It inherits no environment, working
// directory, terminal or other file descriptors.
func startWorker() (io.ReadWriteCloser, error) {
	program, err := executablePath()
	if err != nil {
		return nil, err
	}
	childStdin, in, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	out, childStdout, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, childStdin.Close(), in.Close())
	}
	w := &worker{stdin: in, stdout: out, exited: make(chan struct{})}
	w.cmd = exec.Cmd{Path: program, Args: []string{"bsmtpd", WorkerFlag}, Env: []string{}, Dir: "/", Stdin: childStdin, Stdout: childStdout, Stderr: &w.stderr,
		SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	err = withoutPrivileges(w.cmd.Start)
	childStdin.Close()
	childStdout.Close()
	if err != nil {
		in.Close()
		out.Close()
		return nil, err
	}
	go func() {
		defer close(w.exited)
		w.err = w.cmd.Wait()
	}()
	return w, nil
}

// worker is a child process that inspects attachments. A goroutine waits for it from the start, so it never remains
// a zombie.
type worker struct {
	stdin, stdout *os.File
	cmd           exec.Cmd
	stderr        headTailBuffer
	exited        chan struct{}
	err           error // result of cmd.Wait; valid once exited is closed
}

// Read implements io.Reader.
func (w *worker) Read(b []byte) (int, error) { return w.stdout.Read(b) }

// Write implements io.Writer.
func (w *worker) Write(b []byte) (int, error) { return w.stdin.Write(b) }

// Close kills the process and waits for it to exit. The error contains the exit status and an excerpt of standard
// error.
func (w *worker) Close() error {
	w.cmd.Process.Kill() // fails if the process has already exited
	<-w.exited
	w.stdin.Close()
	w.stdout.Close()
	if stderr := w.stderr.String(); stderr != "" {
		return fmt.Errorf("%w: %s", w.err, stderr)
	}
	return w.err
}

// maxStderrBytes is how much is kept from each end of a worker's standard error. The beginning matters because a
// crashing Go program prints the cause first, followed by all goroutine stacks.
const maxStderrBytes = 2 << 10

// headTailBuffer keeps the first and last maxStderrBytes written to it.
type headTailBuffer struct{ head, tail []byte }

// Write implements io.Writer. It needs no lock: its only caller is a goroutine of package exec that finishes before
// Wait returns.
func (h *headTailBuffer) Write(b []byte) (int, error) {
	n := min(len(b), maxStderrBytes-len(h.head))
	h.head = append(h.head, b[:n]...)
	h.tail = append(h.tail, b[n:]...)
	if excess := len(h.tail) - maxStderrBytes; excess > 0 {
		h.tail = append(h.tail[:0], h.tail[excess:]...)
	}
	return len(b), nil
}

func (h *headTailBuffer) String() string {
	return strings.ToValidUTF8(string(bytes.TrimSpace(append(h.head[:len(h.head):len(h.head)], h.tail...))), "?")
}

// CPUTime returns the user and system CPU time that this process has used.
func CPUTime() time.Duration {
	var u unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
