package harness

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Program gives the finished program, built in dir. $BSMTPD_TEST_PROGRAM names one that is
// there already: test/scripts/test.sh builds it once for all.
func Program(dir string) (string, error) {
	if made := os.Getenv("BSMTPD_TEST_PROGRAM"); made != "" {
		return made, nil
	}
	return Build(filepath.Join(dir, "bsmtpd"))
}

// Build builds the program as the file that is named, with further flags of "go build".
func Build(file string, flags ...string) (string, error) {
	args := append(append([]string{"build"}, flags...), "-o", file, "bsmtpd/cmd/bsmtpd")
	if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return file, nil
}

// Settings are keys of the configuration, "smtpd.listen", and their values.
type Settings map[string]any

// With gives these settings with others in addition, or instead.
func (s Settings) With(more Settings) Settings {
	all := Settings{}
	for _, some := range []Settings{s, more} {
		for k, v := range some {
			all[k] = v
		}
	}
	return all
}

// Write writes the file that "bsmtpd --config" reads: JSON, which is YAML too.
func (s Settings) Write(file string) error {
	root := map[string]any{}
	for key, value := range s {
		section, words := root, strings.Split(key, ".")
		for _, w := range words[:len(words)-1] {
			below, ok := section[w].(map[string]any)
			if !ok {
				below = map[string]any{}
				section[w] = below
			}
			section = below
		}
		section[words[len(words)-1]] = value
	}
	b, err := json.MarshalIndent(root, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(file, append(b, '\n'), 0o600)
}

// Process is a program that runs, or has run. It ends with this process, even if that
// is killed.
type Process struct {
	Log Log // what it says
	cmd *exec.Cmd

	gone chan struct{} // closed when it has ended
	err  error         // how, after that
	at   time.Time     // and when
}

// Start starts a program with its arguments; env is added to ours.
func Start(argv []string, env ...string) (*Process, error) {
	p := &Process{cmd: exec.Command(argv[0], argv[1:]...), gone: make(chan struct{})}
	p.cmd.Env = append(os.Environ(), env...)
	p.cmd.Stdout, p.cmd.Stderr = &p.Log, &p.Log
	p.cmd.WaitDelay = 10 * time.Second // its own children may outlive it, and hold the log
	dieWithUs(p.cmd)
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		p.err = p.cmd.Wait()
		p.at = time.Now()
		close(p.gone)
	}()
	return p, nil
}

// PID is its number.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Alive reports whether it runs.
func (p *Process) Alive() bool {
	select {
	case <-p.gone:
		return false
	default:
		return true
	}
}

// Signal sends it one; nothing happens if it has ended.
func (p *Process) Signal(s syscall.Signal) { p.cmd.Process.Signal(s) }

// Wait waits for its end, at most so long, and gives its exit code; -1: a signal ended it.
func (p *Process) Wait(patience time.Duration) (code int, ended bool) {
	select {
	case <-p.gone:
		return p.cmd.ProcessState.ExitCode(), true
	case <-time.After(patience):
		return 0, false
	}
}

// Ended is when it ended without having been asked to, or as if something were wrong;
// zero: it runs, or ended well.
func (p *Process) Ended() time.Time {
	if p.Alive() || p.err == nil {
		return time.Time{}
	}
	return p.at
}

// Kill takes it away without a word, as the power does.
func (p *Process) Kill() {
	p.cmd.Process.Kill()
	<-p.gone
}

// Stop asks it to end, as a service manager does. The error says what was wrong with that,
// with the end of the log.
func (p *Process) Stop(patience time.Duration) error {
	p.Signal(syscall.SIGTERM)
	select {
	case <-p.gone:
		if p.err != nil {
			return fmt.Errorf("it did not end well: %w\n%s", p.err, p.Log.Tail(30))
		}
		return nil
	case <-time.After(patience):
	}
	p.Signal(syscall.SIGQUIT) // it tells what its goroutines do
	select {
	case <-p.gone:
	case <-time.After(patience):
		p.Kill()
	}
	return fmt.Errorf("it did not stop within %s:\n%s", patience, p.Log.Tail(300))
}

// Log collects what a program says.
type Log struct {
	mu sync.Mutex // guards b
	b  strings.Builder
}

// Write implements io.Writer.
func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// String is everything so far.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// Tail is the last lines.
func (l *Log) Tail(lines int) string { return Tail(l.String(), lines) }

// Tail gives the last lines of a text.
func Tail(s string, lines int) string {
	all := strings.Split(strings.TrimSpace(s), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n") + "\n"
}
