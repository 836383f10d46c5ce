package metric

import (
	"fmt"
	"io"
	"sync"
	"time"
)

// maxPendingBytes bounds the log lines that wait to be written; past it whoever
// logs waits too.
const maxPendingBytes = 1 << 20

// writeTimeout is how long. Whatever reads the log may hang, as a journal or a container's log does, and a server that
// waited for it would take no mail.
const writeTimeout = 10 * time.Second

// minWriteInterval is the least time between two writes of the log.
const minWriteInterval = 5 * time.Millisecond

// LineWriter hands lines to a writer from a goroutine of its own. Lines that come during
// a write and the rest after it share the next: an idle node's line is written at once,
// and a busy one does not pay a system call for each. A process that is killed loses the
// lines of its last moment.
type LineWriter struct {
	w    io.Writer
	done chan struct{}

	mu         sync.Mutex // guards the rest
	notEmpty   *sync.Cond // pending has grown, or closed
	notFull    *sync.Cond // pending was taken
	pending    []byte
	closed     bool
	drained    bool      // closed, and all is written: nobody else writes
	err        error     // of the last write
	writeStart time.Time // the write that is under way; zero: none is
}

var _ io.WriteCloser = (*LineWriter)(nil)

// NewLineWriter starts writing to w; end it with Close.
func NewLineWriter(w io.Writer) *LineWriter {
	l := &LineWriter{w: w, done: make(chan struct{})}
	l.notEmpty, l.notFull = sync.NewCond(&l.mu), sync.NewCond(&l.mu)
	go l.run()
	return l
}

// Write implements io.Writer. After Close it writes at once. A line is lost where the write before has taken
// writeTimeout; see Err.
func (l *LineWriter) Write(p []byte) (int, error) {
	l.mu.Lock()
	for len(l.pending) >= maxPendingBytes && !l.closed {
		if l.isStalled() {
			l.mu.Unlock()
			return len(p), nil
		}
		timer := time.AfterFunc(writeTimeout, l.notFull.Broadcast)
		l.notFull.Wait()
		timer.Stop()
	}
	if l.drained {
		l.mu.Unlock()
		return l.w.Write(p)
	}
	l.pending = append(l.pending, p...)
	l.notEmpty.Signal()
	l.mu.Unlock()
	return len(p), nil
}

// isStalled reports a write that takes too long; l.mu is held.
func (l *LineWriter) isStalled() bool {
	return !l.writeStart.IsZero() && time.Since(l.writeStart) >= writeTimeout
}

// Err says why the last lines are lost, or soon will be; nil: they were written. The log cannot tell that.
func (l *LineWriter) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.isStalled() {
		return fmt.Errorf("log output has been blocked for %s", time.Since(l.writeStart).Round(time.Second))
	}
	return l.err
}

// Close returns when all lines are written, or nobody takes them.
func (l *LineWriter) Close() error {
	l.mu.Lock()
	l.closed = true
	l.notEmpty.Signal()
	l.notFull.Broadcast()
	l.mu.Unlock()
	timeout := time.NewTimer(writeTimeout)
	defer timeout.Stop()
	select {
	case <-l.done:
	case <-timeout.C:
	}
	return l.Err()
}

func (l *LineWriter) run() {
	defer close(l.done)
	var spare []byte
	for {
		l.mu.Lock()
		for len(l.pending) == 0 && !l.closed {
			l.notEmpty.Wait()
		}
		if l.drained = len(l.pending) == 0; l.drained {
			l.mu.Unlock()
			return
		}
		lines := l.pending
		l.pending = spare[:0]
		l.writeStart = time.Now()
		l.notFull.Broadcast()
		l.mu.Unlock()
		_, err := l.w.Write(lines)
		l.mu.Lock()
		l.err, l.writeStart = err, time.Time{}
		l.mu.Unlock()
		spare = lines
		time.Sleep(minWriteInterval)
	}
}
