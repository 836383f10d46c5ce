package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// Process is a running or exited child process. On Linux it is killed when the test process exits, even if the test
// process is killed.
type Process struct {
	Log Log // standard output and standard error
	cmd *exec.Cmd

	stopped atomic.Bool // Kill or Stop was called

	exited   chan struct{} // closed when the process has exited
	err      error         // result of cmd.Wait; valid once exited is closed
	exitedAt time.Time     // valid once exited is closed
}

// Start starts the command argv, with env added to the current environment.
func Start(argv []string, env ...string) (*Process, error) {
	return StartWith((*exec.Cmd).Start, argv, env...)
}

// StartWith is Start with a function that starts the prepared command, and may change it first.
func StartWith(spawn func(*exec.Cmd) error, argv []string, env ...string) (*Process, error) {
	p := &Process{cmd: exec.Command(argv[0], argv[1:]...), exited: make(chan struct{})}
	p.cmd.Env = append(os.Environ(), env...)
	p.cmd.Stdout, p.cmd.Stderr = &p.Log, &p.Log
	p.cmd.WaitDelay = 10 * time.Second // its children may outlive it and keep the output pipe open
	killOnParentExit(p.cmd)
	if err := spawn(p.cmd); err != nil {
		return nil, err
	}
	go func() {
		p.err = p.cmd.Wait()
		p.exitedAt = time.Now()
		close(p.exited)
	}()
	return p, nil
}

// PID returns the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Alive reports whether the process is running.
func (p *Process) Alive() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// Signal sends s to the process. It does nothing if the process has exited.
func (p *Process) Signal(s syscall.Signal) { p.cmd.Process.Signal(s) }

// Wait waits up to timeout for the process to exit. It returns the exit code, which is -1 if a signal terminated
// the process.
func (p *Process) Wait(timeout time.Duration) (code int, exited bool) {
	select {
	case <-p.exited:
		return p.cmd.ProcessState.ExitCode(), true
	case <-time.After(timeout):
		return 0, false
	}
}

// FailedAt returns when the process exited with an error or was terminated by a signal. It returns the zero time if
// the process is running or exited cleanly.
func (p *Process) FailedAt() time.Time {
	if p.Alive() || p.err == nil {
		return time.Time{}
	}
	return p.exitedAt
}

// Kill sends SIGKILL, to simulate a crash, and waits for the exit.
func (p *Process) Kill() {
	p.stopped.Store(true)
	p.cmd.Process.Kill()
	<-p.exited
}

// Stop sends SIGTERM, as a service manager does, and waits for the exit. Unless the process exits cleanly within
// timeout, Stop returns an error that includes the end of the log.
func (p *Process) Stop(timeout time.Duration) error {
	p.stopped.Store(true)
	p.Signal(syscall.SIGTERM)
	select {
	case <-p.exited:
		if p.err != nil {
			return fmt.Errorf("it did not end well: %w\n%s", p.err, p.Log.Tail(30))
		}
		return nil
	case <-time.After(timeout):
	}
	p.Signal(syscall.SIGQUIT) // makes a Go program dump its goroutines
	select {
	case <-p.exited:
	case <-time.After(timeout):
		p.Kill()
	}
	return fmt.Errorf("it did not stop within %s:\n%s", timeout, p.Log.Tail(300))
}

// UnexpectedExit returns how the process exited, if it did so without a call of Kill or Stop. Otherwise it returns nil.
func (p *Process) UnexpectedExit() error {
	if p.Alive() || p.stopped.Load() {
		return nil
	}
	return errors.New(p.cmd.ProcessState.String())
}

// CheckLogged returns an error unless the log contains text.
func (p *Process) CheckLogged(text string) error {
	if !strings.Contains(p.Log.String(), text) {
		return fmt.Errorf("the log does not contain %q", text)
	}
	return nil
}

// WaitUntil polls check until it returns nil. It returns an error with the end of the log if the process
// exits first, or after Timeout.
func (p *Process) WaitUntil(check func() error) error {
	var err error
	Poll(func() error {
		alive := p.Alive() // read first, so that check sees all output of a process that has exited
		if err = check(); alive {
			return err
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("%w; the log ends with:\n%s", err, p.Log.Tail(40))
	}
	return nil
}

// WaitForLog waits as WaitUntil does until the log contains text.
func (p *Process) WaitForLog(text string) error {
	return p.WaitUntil(func() error { return p.CheckLogged(text) })
}

// Addr returns the address that "bsmtpd serve" printed for a configuration key such as "smtpd.listen": the last
// one if there are several, and "" if there is none.
func (p *Process) Addr(key string) string {
	for line := range strings.Lines(p.Log.String()) {
		if strings.HasPrefix(line, key+" ") {
			fields := strings.Fields(line)
			return fields[len(fields)-1]
		}
	}
	return ""
}

// Memory returns the current and the peak resident memory in bytes. It needs /proc.
func (p *Process) Memory() (current, peak int64, err error) { return memoryOf(p.PID()) }

func memoryOf(pid int) (current, peak int64, err error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, 0, err
	}
	for key, kib := range map[string]*int64{"VmRSS:": &current, "VmHWM:": &peak} {
		_, value, _ := strings.Cut(string(status), key)
		if _, err := fmt.Sscan(value, kib); err != nil {
			return 0, 0, fmt.Errorf("no %s in the status of process %d: %w", key, pid, err)
		}
	}
	return current << 10, peak << 10, nil
}
