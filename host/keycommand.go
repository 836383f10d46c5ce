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

// KeyHelperFlag, as the first argument, starts this program as the key helper, which only runs the command that
// supplies the operator's key. The second argument is that command. WorkerFlag explains the leading hyphen.
const KeyHelperFlag = "-ask-for-the-key"

// Limits of the key command.
const (
	keyCommandTimeout = 30 * time.Second
	maxKeyStdout      = 64 << 10
	maxKeyStderr      = 300 // bytes of standard error quoted when the command fails
)

// runKeyCommand runs command in a shell and returns its standard output. Errors never include that output.
func runKeyCommand(ctx context.Context, command string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, keyCommandTimeout)
	defer cancel()
	stdout, stderr := &limitedBuffer{limit: maxKeyStdout}, &limitedBuffer{limit: maxKeyStderr}
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", command)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = stdout, stderr, time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) } // the whole process group
	switch err := cmd.Run(); {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return nil, fmt.Errorf("timed out after %s", keyCommandTimeout)
	case err != nil && !errors.Is(err, exec.ErrWaitDelay): // a background agent may keep the pipes open
		if detail := strings.Join(strings.Fields(string(stderr.data)), " "); detail != "" {
			return nil, fmt.Errorf("%w: %q", err, detail)
		}
		return nil, err
	case stdout.truncated:
		return nil, fmt.Errorf("output exceeds %d bytes", maxKeyStdout)
	}
	return stdout.data, nil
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

// keyResponse is one JSON line from the key helper, which writes a response for each byte that it reads.
type keyResponse struct {
	Text  []byte
	Error string
}

// ServeKeyCommand is the main loop of the key helper: it runs command once for each byte read from in. When in is
// closed, as it is when the parent exits, ServeKeyCommand kills any running command and returns.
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

// KeyProcess is a helper process that runs the key command outside the sandbox. The server starts it before
// entering the sandbox, which later child processes would inherit.
type KeyProcess struct {
	command string

	mu      sync.Mutex // serializes requests
	stdin   *os.File
	stdout  *os.File
	decoder *json.Decoder
	err     error // why the helper stopped responding; permanent once set
}

// StartKeyProcess starts this program again with KeyHelperFlag. The caller must close the result.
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
	go cmd.Wait() // reap the child
	return &KeyProcess{command: command, stdin: stdin, stdout: stdout, decoder: json.NewDecoder(stdout)}, nil
}

// Run implements Host.KeyCommand. p is nil if the server was started without a key command; Run then fails.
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

// Close closes the pipes, which makes the helper exit.
func (p *KeyProcess) Close() error { return errors.Join(p.stdin.Close(), p.stdout.Close()) }

// IsInDir reports whether name is in dir or one of its subdirectories, after resolving symbolic links.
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
