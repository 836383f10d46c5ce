package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

// KeyHelperFlag is the first of two arguments of this program when it is to run the command that gives the operator's
// key, and do nothing else; the second is that command. See WorkerFlag for its form.
const KeyHelperFlag = "-ask-for-the-key"

// Bounds of that command.
const (
	keyCommandTimeout = 30 * time.Second
	maxKeyStdout      = 64 << 10
	maxKeyStderr      = 300 // of what it says when it fails
)

// runKeyCommand gives what the command prints. No error has any of that.
func runKeyCommand(ctx context.Context, command string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, keyCommandTimeout)
	defer cancel()
	stdout, stderr := &limitedBuffer{limit: maxKeyStdout}, &limitedBuffer{limit: maxKeyStderr}
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", command)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = stdout, stderr, time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) } // with what it has started
	switch err := cmd.Run(); {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return nil, fmt.Errorf("timed out after %s", keyCommandTimeout)
	case err != nil && !errors.Is(err, exec.ErrWaitDelay): // an agent that it has left behind
		if detail := strings.Join(strings.Fields(string(stderr.data)), " "); detail != "" {
			return nil, fmt.Errorf("%w: %q", err, detail)
		}
		return nil, err
	case stdout.truncated:
		return nil, fmt.Errorf("output exceeds %d bytes", maxKeyStdout)
	}
	return stdout.data, nil
}

// limitedBuffer keeps the beginning of what is written.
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

// keyResponse is a line from the process of KeyHelperFlag. Any byte asks for one.
type keyResponse struct {
	Text  []byte
	Error string
}

// ServeKeyCommand is that process. It ends with its input, and so with its parent, and ends the command then.
func ServeKeyCommand(command string, in io.Reader, out io.Writer) {
	ctx, cancel := context.WithCancel(context.Background())
	requests := make(chan struct{})
	go func() {
		defer close(requests)
		defer cancel()
		for buf := make([]byte, 1); ; requests <- struct{}{} {
			if _, err := io.ReadFull(in, buf); err != nil {
				return
			}
		}
	}()
	for range requests {
		output, err := runKeyCommand(ctx, command)
		resp := keyResponse{Text: output}
		if err != nil {
			resp.Error = err.Error()
		}
		if json.NewEncoder(out).Encode(resp) != nil {
			return
		}
	}
}

// KeyProcess runs one command for a process that is going to be confined, which its children would be, too.
type KeyProcess struct {
	command string

	mu      sync.Mutex // one question at a time
	stdin   *os.File
	stdout  *os.File
	decoder *json.Decoder
	err     error // why it answers no more
}

// StartKeyProcess starts this program again with KeyHelperFlag. Close it.
func StartKeyProcess(command string) (*KeyProcess, error) {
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
	cmd := &exec.Cmd{Path: program, Args: []string{"bsmtpd", KeyHelperFlag, command}, Stdin: childStdin, Stdout: childStdout, SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	if err := withoutPrivileges(cmd.Start); err != nil {
		return nil, errors.Join(err, stdin.Close(), stdout.Close())
	}
	go cmd.Wait() // no zombie stays
	return &KeyProcess{command: command, stdin: stdin, stdout: stdout, decoder: json.NewDecoder(stdout)}, nil
}

// Run is Host.KeyCommand. p may be nil: the server was started without a command.
func (p *KeyProcess) Run(command string) ([]byte, error) {
	if p == nil || command != p.command {
		return nil, errors.New("the key command has changed since startup; restart the server")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	var resp keyResponse
	if p.err == nil {
		p.stdout.SetReadDeadline(time.Now().Add(2 * keyCommandTimeout))
		if _, p.err = p.stdin.Write([]byte{'\n'}); p.err == nil {
			p.err = p.decoder.Decode(&resp)
		}
	}
	switch {
	case p.err != nil:
		return nil, fmt.Errorf("the key helper process is not responding (%w); restart the server", p.err)
	case resp.Error != "":
		return nil, errors.New(resp.Error)
	}
	return resp.Text, nil
}

// Close lets the process end.
func (p *KeyProcess) Close() error { return errors.Join(p.stdin.Close(), p.stdout.Close()) }

// IsInDir reports whether a file stands in a directory or below it, also by way of links.
func IsInDir(dir, name string) bool {
	resolve := func(name string) string {
		if target, err := filepath.EvalSymlinks(name); err == nil {
			name = target
		}
		if abs, err := filepath.Abs(name); err == nil {
			name = abs
		}
		return name
	}
	rel, err := filepath.Rel(resolve(dir), resolve(name))
	return err == nil && filepath.IsLocal(rel)
}
