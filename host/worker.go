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

// WorkerFlag is the one argument of this program when it is to look into files and do nothing else.
// It begins like a flag: a test binary that somebody starts so by mistake does not know it and
// ends, where it would run its tests after any other word, and start itself again in them.
const WorkerFlag = "-look-into-files"

// newWorkerStarter gives what starts this program again with WorkerFlag.
func newWorkerStarter() func() (io.ReadWriteCloser, error) {
	var once sync.Once
	return func() (io.ReadWriteCloser, error) {
		once.Do(setInheritedCloseOnExec)
		return startWorker()
	}
}

// startWorker starts one. It gets two pipes, and nothing else of ours: no environment, directory,
// terminal or descriptor.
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

// worker is a child process. It is waited for from its start on, so it never stays as a zombie.
type worker struct {
	stdin, stdout *os.File
	cmd           exec.Cmd
	stderr        headTailBuffer
	exited        chan struct{}
	err           error // how it ended, after that
}

// Read implements io.Reader.
func (w *worker) Read(b []byte) (int, error) { return w.stdout.Read(b) }

// Write implements io.Writer.
func (w *worker) Write(b []byte) (int, error) { return w.stdin.Write(b) }

// Close ends the process, whatever it does, and waits until it is gone. The error tells how it
// ended, and what it said last.
func (w *worker) Close() error {
	w.cmd.Process.Kill() // an error: it has ended
	<-w.exited
	w.stdin.Close()
	w.stdout.Close()
	if stderr := w.stderr.String(); stderr != "" {
		return fmt.Errorf("%w: %s", w.err, stderr)
	}
	return w.err
}

// maxStderrBytes is how much is kept of the beginning and of the end of what a cell says: the former
// is why a Go program crashes, and all its goroutines follow.
const maxStderrBytes = 2 << 10

type headTailBuffer struct{ head, tail []byte }

// Write implements io.Writer. Only exec's goroutine calls it, and it has ended when Wait returns.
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

// CPUTime is the processor time that this process has used.
func CPUTime() time.Duration {
	var u unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
