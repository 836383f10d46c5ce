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

// KeyWord is the first of two arguments of this program when it is to run the command that gives the operator's
// key, and do nothing else; the second is that command. See CellWord for its form.
const KeyWord = "-ask-for-the-key"

// Bounds of that command.
const (
	keyTime    = 30 * time.Second
	maxKeyText = 64 << 10
	maxKeySaid = 300 // of what it says when it fails
)

// runKeyCommand gives what the command prints. No error has any of that.
func runKeyCommand(ctx context.Context, command string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, keyTime)
	defer cancel()
	out, said := &bounded{most: maxKeyText}, &bounded{most: maxKeySaid}
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", command)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = out, said, time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) } // with what it has started
	switch err := cmd.Run(); {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return nil, fmt.Errorf("timed out after %s", keyTime)
	case err != nil && !errors.Is(err, exec.ErrWaitDelay): // an agent that it has left behind
		if words := strings.Join(strings.Fields(string(said.kept)), " "); words != "" {
			return nil, fmt.Errorf("%w: %q", err, words)
		}
		return nil, err
	case out.more:
		return nil, fmt.Errorf("output exceeds %d bytes", maxKeyText)
	}
	return out.kept, nil
}

// bounded keeps the beginning of what is written.
type bounded struct {
	most int
	kept []byte
	more bool
}

// Write implements io.Writer.
func (b *bounded) Write(p []byte) (int, error) {
	n := min(len(p), b.most-len(b.kept))
	b.kept, b.more = append(b.kept, p[:n]...), b.more || n < len(p)
	return len(p), nil
}

// keyAnswer is a line from the process of KeyWord. Any byte asks for one.
type keyAnswer struct {
	Text  []byte
	Error string
}

// ServeKeyCommand is that process. It ends with its input, and so with its parent, and ends the command then.
func ServeKeyCommand(command string, in io.Reader, out io.Writer) {
	ctx, cancel := context.WithCancel(context.Background())
	asked := make(chan struct{})
	go func() {
		defer close(asked)
		defer cancel()
		for one := make([]byte, 1); ; asked <- struct{}{} {
			if _, err := io.ReadFull(in, one); err != nil {
				return
			}
		}
	}()
	for range asked {
		text, err := runKeyCommand(ctx, command)
		answer := keyAnswer{Text: text}
		if err != nil {
			answer.Error = err.Error()
		}
		if json.NewEncoder(out).Encode(answer) != nil {
			return
		}
	}
}

// KeyProcess runs one command for a process that is going to be confined, which its children would be, too.
type KeyProcess struct {
	command string

	mu      sync.Mutex // one question at a time
	ask     *os.File
	hear    *os.File
	answers *json.Decoder
	lost    error // why it answers no more
}

// StartKeyProcess starts this program again with KeyWord. Close it.
func StartKeyProcess(command string) (*KeyProcess, error) {
	program, err := ownProgram()
	if err != nil {
		return nil, err
	}
	theirIn, ask, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer theirIn.Close()
	hear, theirOut, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, ask.Close())
	}
	defer theirOut.Close()
	keepInherited()
	cmd := &exec.Cmd{Path: program, Args: []string{"bsmtpd", KeyWord, command}, Stdin: theirIn, Stdout: theirOut, SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	if err := withoutPrivileges(cmd.Start); err != nil {
		return nil, errors.Join(err, ask.Close(), hear.Close())
	}
	go cmd.Wait() // no zombie stays
	return &KeyProcess{command: command, ask: ask, hear: hear, answers: json.NewDecoder(hear)}, nil
}

// Run is Host.KeyCommand. p may be nil: the server was started without a command.
func (p *KeyProcess) Run(command string) ([]byte, error) {
	if p == nil || command != p.command {
		return nil, errors.New("the key command has changed since startup; restart the server")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	var answer keyAnswer
	if p.lost == nil {
		p.hear.SetReadDeadline(time.Now().Add(2 * keyTime))
		if _, p.lost = p.ask.Write([]byte{'\n'}); p.lost == nil {
			p.lost = p.answers.Decode(&answer)
		}
	}
	switch {
	case p.lost != nil:
		return nil, fmt.Errorf("the key helper process is not responding (%w); restart the server", p.lost)
	case answer.Error != "":
		return nil, errors.New(answer.Error)
	}
	return answer.Text, nil
}

// Close lets the process end.
func (p *KeyProcess) Close() error { return errors.Join(p.ask.Close(), p.hear.Close()) }

// Within reports whether a file stands in a directory or below it, also by way of links.
func Within(dir, name string) bool {
	real := func(name string) string {
		if linked, err := filepath.EvalSymlinks(name); err == nil {
			name = linked
		}
		if whole, err := filepath.Abs(name); err == nil {
			name = whole
		}
		return name
	}
	rest, err := filepath.Rel(real(dir), real(name))
	return err == nil && filepath.IsLocal(rest)
}
