package metric

import (
	"fmt"
	"io"
	"sync"
	"time"
)

// maxPendingLog bounds the log lines that wait to be written; past it whoever
// logs waits too.
const maxPendingLog = 1 << 20

// logPatience is how long. Whatever reads the log may hang, as a journal or a container's log does, and a server that
// waited for it would take no mail.
const logPatience = 10 * time.Second

// logRest is the least time between two writes of the log.
const logRest = 5 * time.Millisecond

// LineWriter hands lines to a writer from a goroutine of its own. Lines that come during
// a write and the rest after it share the next: an idle node's line is written at once,
// and a busy one does not pay a system call for each. A process that is killed loses the
// lines of its last moment.
type LineWriter struct {
	w    io.Writer
	done chan struct{}

	mu      sync.Mutex // guards the rest
	more    *sync.Cond // pending has grown, or closed
	less    *sync.Cond // pending was taken
	pending []byte
	closed  bool
	over    bool      // closed, and all is written: nobody else writes
	err     error     // of the last write
	began   time.Time // the write that is under way; zero: none is
}

var _ io.WriteCloser = (*LineWriter)(nil)

// NewLineWriter starts writing to w; end it with Close.
func NewLineWriter(w io.Writer) *LineWriter {
	l := &LineWriter{w: w, done: make(chan struct{})}
	l.more, l.less = sync.NewCond(&l.mu), sync.NewCond(&l.mu)
	go l.run()
	return l
}

// Write implements io.Writer. After Close it writes at once. A line is lost where the write before has taken
// logPatience; see Err.
func (l *LineWriter) Write(p []byte) (int, error) {
	l.mu.Lock()
	for len(l.pending) >= maxPendingLog && !l.closed {
		if l.hangs() {
			l.mu.Unlock()
			return len(p), nil
		}
		look := time.AfterFunc(logPatience, l.less.Broadcast)
		l.less.Wait()
		look.Stop()
	}
	if l.over {
		l.mu.Unlock()
		return l.w.Write(p)
	}
	l.pending = append(l.pending, p...)
	l.more.Signal()
	l.mu.Unlock()
	return len(p), nil
}

// hangs reports a write that takes too long; l.mu is held.
func (l *LineWriter) hangs() bool { return !l.began.IsZero() && time.Since(l.began) >= logPatience }

// Err says why the last lines are lost, or soon will be; nil: they were written. The log cannot tell that.
func (l *LineWriter) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.hangs() {
		return fmt.Errorf("log output has been blocked for %s", time.Since(l.began).Round(time.Second))
	}
	return l.err
}

// Close returns when all lines are written, or nobody takes them.
func (l *LineWriter) Close() error {
	l.mu.Lock()
	l.closed = true
	l.more.Signal()
	l.less.Broadcast()
	l.mu.Unlock()
	late := time.NewTimer(logPatience)
	defer late.Stop()
	select {
	case <-l.done:
	case <-late.C:
	}
	return l.Err()
}

func (l *LineWriter) run() {
	defer close(l.done)
	var spare []byte
	for {
		l.mu.Lock()
		for len(l.pending) == 0 && !l.closed {
			l.more.Wait()
		}
		if l.over = len(l.pending) == 0; l.over {
			l.mu.Unlock()
			return
		}
		lines := l.pending
		l.pending = spare[:0]
		l.began = time.Now()
		l.less.Broadcast()
		l.mu.Unlock()
		_, err := l.w.Write(lines)
		l.mu.Lock()
		l.err, l.began = err, time.Time{}
		l.mu.Unlock()
		spare = lines
		time.Sleep(logRest)
	}
}
