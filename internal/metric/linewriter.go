package metric

import (
	"fmt"
	"io"
	"sync"
	"time"
)

// maxPendingBytes is the amount of buffered log output at which Write blocks.
const maxPendingBytes = 1 << 20

// writeTimeout is how long a write may block before the output counts as stalled. The log's consumer, such as a
// journal or a container runtime, may hang, and a server that waited for it would accept no mail.
const writeTimeout = 10 * time.Second

// minWriteInterval is the minimum time between two writes to the output.
const minWriteInterval = 5 * time.Millisecond

// LineWriter buffers log lines and writes them from its own goroutine. Lines that arrive during a write or the
// pause after it share the next write. An idle node's lines thus appear immediately, and a busy node does not make
// a system call for each. If the process is killed, the most recent lines are lost.
type LineWriter struct {
	w    io.Writer
	done chan struct{}

	mu         sync.Mutex // guards the following fields
	notEmpty   *sync.Cond // signaled when pending grows or closed is set
	notFull    *sync.Cond // signaled when pending is emptied
	pending    []byte
	closed     bool
	drained    bool      // closed and fully flushed, so run no longer writes
	err        error     // result of the last write
	writeStart time.Time // start of the write in progress; zero if there is none
}

var _ io.WriteCloser = (*LineWriter)(nil)

// NewLineWriter returns a LineWriter that writes to w. The caller must Close it.
func NewLineWriter(w io.Writer) *LineWriter {
	l := &LineWriter{w: w, done: make(chan struct{})}
	l.notEmpty, l.notFull = sync.NewCond(&l.mu), sync.NewCond(&l.mu)
	go l.run()
	return l
}

// Write implements io.Writer. It blocks while the buffer is full, but drops the line if the output has been stalled
// for writeTimeout; see Err. After Close has flushed the buffer, it writes directly.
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

// isStalled reports whether the write in progress has lasted writeTimeout or longer. l.mu must be held.
func (l *LineWriter) isStalled() bool {
	return !l.writeStart.IsZero() && time.Since(l.writeStart) >= writeTimeout
}

// Err returns an error if the last write failed or the output is stalled, so that lines are or will be lost. It
// exists because such a failure cannot be reported in the log itself.
func (l *LineWriter) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.isStalled() {
		return fmt.Errorf("log output has been blocked for %s", time.Since(l.writeStart).Round(time.Second))
	}
	return l.err
}

// Close waits until all buffered lines are written, but at most writeTimeout, and returns Err.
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
