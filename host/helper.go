package host

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Limits on the output of the operator's commands.
const (
	maxShellStdout = 64 << 10
	maxShellStderr = 300 // bytes of standard error quoted when the command fails
)

// runShell runs a shell command with args as its positional parameters, and returns its standard output. Errors
// never include that output.
func runShell(ctx context.Context, timeout time.Duration, command string, args ...string) (*limitedBuffer, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stdout, stderr := &limitedBuffer{limit: maxShellStdout}, &limitedBuffer{limit: maxShellStderr}
	cmd := exec.CommandContext(ctx, "/bin/sh", append([]string{"-c", command, "/bin/sh"}, args...)...)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = stdout, stderr, time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) } // the whole process group
	switch err := cmd.Run(); {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return nil, fmt.Errorf("timed out after %s", timeout)
	case err != nil && !errors.Is(err, exec.ErrWaitDelay): // a background agent may keep the pipes open
		if detail := strings.Join(strings.Fields(string(stderr.data)), " "); detail != "" {
			return nil, fmt.Errorf("%w: %q", err, detail)
		}
		return nil, err
	}
	return stdout, nil
}

// limitedBuffer keeps the first limit bytes written to it and discards the rest.
type limitedBuffer struct {
	limit     int
	data      []byte
	truncated bool
}

// Write implements io.Writer.
func (b *limitedBuffer) Write(p []byte) (int, error) {
	n := min(len(p), b.limit-len(b.data))
	b.data, b.truncated = append(b.data, p[:n]...), b.truncated || n < len(p)
	return len(p), nil
}

// helperResponse is one JSON line from a helper process, which writes a response for each line that it reads.
type helperResponse struct {
	Text  []byte
	Error string
}

// serveHelper is the main loop of a helper process. It calls run for each line read from in. When in is closed, as
// it is when the parent exits, serveHelper cancels any running call and returns.
func serveHelper(in io.Reader, out io.Writer, run func(ctx context.Context, line string) ([]byte, error)) {
	ctx, cancel := context.WithCancel(context.Background())
	requests := make(chan string)
	go func() {
		defer close(requests)
		defer cancel()
		for lines := bufio.NewScanner(in); lines.Scan(); {
			requests <- lines.Text()
		}
	}()
	for line := range requests {
		output, err := run(ctx, line)
		resp := helperResponse{Text: output}
		if err != nil {
			resp.Error = err.Error()
		}
		if json.NewEncoder(out).Encode(resp) != nil {
			return
		}
	}
}

// helperProcess is a child process that runs one command of the operator's on request. The server starts it before
// entering the sandbox, which later child processes would inherit.
type helperProcess struct {
	name    string        // for errors
	timeout time.Duration // of the command

	mu      sync.Mutex // serializes requests
	stdin   *os.File
	stdout  *os.File
	decoder *json.Decoder
	err     error // why the helper stopped responding; permanent once set
}

// startHelper starts this program again with args as its arguments.
func startHelper(name string, timeout time.Duration, args ...string) (*helperProcess, error) {
	program, err := executablePath()
	if err != nil {
		return nil, err
	}
	childStdin, stdin, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer childStdin.Close()
	stdout, childStdout, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, stdin.Close())
	}
	defer childStdout.Close()
	setInheritedCloseOnExec()
	cmd := &exec.Cmd{Path: program, Args: append([]string{"bsmtpd"}, args...), Stdin: childStdin, Stdout: childStdout, SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	if err := withoutPrivileges(cmd.Start); err != nil {
		return nil, errors.Join(err, stdin.Close(), stdout.Close())
	}
	go cmd.Wait() // reap the child
	return &helperProcess{name: name, timeout: timeout, stdin: stdin, stdout: stdout, decoder: json.NewDecoder(stdout)}, nil
}

// call sends one request line and returns the command's output.
func (p *helperProcess) call(line string) ([]byte, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var resp helperResponse
	if p.err == nil {
		p.stdout.SetReadDeadline(time.Now().Add(2 * p.timeout))
		if _, p.err = p.stdin.WriteString(line + "\n"); p.err == nil {
			p.err = p.decoder.Decode(&resp)
		}
	}
	switch {
	case p.err != nil:
		return nil, fmt.Errorf("the %s helper process is not responding (%w); restart the server", p.name, p.err)
	case resp.Error != "":
		return nil, errors.New(resp.Error)
	}
	return resp.Text, nil
}

// Close closes the pipes, which makes the helper exit.
func (p *helperProcess) Close() error { return errors.Join(p.stdin.Close(), p.stdout.Close()) }
