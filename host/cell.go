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

// CellWord is the one argument of this program when it is to look into files and do nothing else.
// It begins like a flag: a test binary that somebody starts so by mistake does not know it and
// ends, where it would run its tests after any other word, and start itself again in them.
const CellWord = "-look-into-files"

// systemCells gives what starts this program again with CellWord.
func systemCells() func() (io.ReadWriteCloser, error) {
	var own sync.Once
	return func() (io.ReadWriteCloser, error) {
		own.Do(keepInherited)
		return startCell()
	}
}

// startCell starts one. It gets two pipes, and nothing else of ours: no environment, directory,
// terminal or descriptor.
func startCell() (io.ReadWriteCloser, error) {
	program, err := ownProgram()
	if err != nil {
		return nil, err
	}
	theirIn, in, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	out, theirOut, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, theirIn.Close(), in.Close())
	}
	c := &cell{in: in, out: out, ended: make(chan struct{})}
	c.cmd = exec.Cmd{Path: program, Args: []string{"bsmtpd", CellWord}, Env: []string{}, Dir: "/", Stdin: theirIn, Stdout: theirOut, Stderr: &c.last,
		SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	err = withoutPrivileges(c.cmd.Start)
	theirIn.Close()
	theirOut.Close()
	if err != nil {
		in.Close()
		out.Close()
		return nil, err
	}
	go func() {
		defer close(c.ended)
		c.err = c.cmd.Wait()
	}()
	return c, nil
}

// cell is a child process. It is waited for from its start on, so it never stays as a zombie.
type cell struct {
	in, out *os.File
	cmd     exec.Cmd
	last    lastWords
	ended   chan struct{}
	err     error // how it ended, after that
}

// Read implements io.Reader.
func (c *cell) Read(b []byte) (int, error) { return c.out.Read(b) }

// Write implements io.Writer.
func (c *cell) Write(b []byte) (int, error) { return c.in.Write(b) }

// Close ends the process, whatever it does, and waits until it is gone. The error tells how it
// ended, and what it said last.
func (c *cell) Close() error {
	c.cmd.Process.Kill() // an error: it has ended
	<-c.ended
	c.in.Close()
	c.out.Close()
	if said := c.last.String(); said != "" {
		return fmt.Errorf("%w: %s", c.err, said)
	}
	return c.err
}

// maxLastWords is how much is kept of the beginning and of the end of what a cell says: the former
// is why a Go program crashes, and all its goroutines follow.
const maxLastWords = 2 << 10

type lastWords struct{ first, last []byte }

// Write implements io.Writer. Only exec's goroutine calls it, and it has ended when Wait returns.
func (l *lastWords) Write(b []byte) (int, error) {
	n := min(len(b), maxLastWords-len(l.first))
	l.first = append(l.first, b[:n]...)
	l.last = append(l.last, b[n:]...)
	if over := len(l.last) - maxLastWords; over > 0 {
		l.last = append(l.last[:0], l.last[over:]...)
	}
	return len(b), nil
}

func (l *lastWords) String() string {
	return strings.ToValidUTF8(string(bytes.TrimSpace(append(l.first[:len(l.first):len(l.first)], l.last...))), "?")
}

// Spent is the processor time that this process has used.
func Spent() time.Duration {
	var u unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
