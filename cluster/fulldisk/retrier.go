// Package fulldisk is what a node does where its disk has no room or the system no file
// descriptor: what others can wait for, waits. A log that cannot begin its next segment, and
// a database that cannot note its files, would have to be closed and opened again instead,
// which on a full disk fails as well.
//
// [Monitor] checks the free space periodically, so that new mail is deferred before the disk is full.
package fulldisk

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"bsmtpd/mail"

	"github.com/hashicorp/raft-wal/types"
)

// RetryInterval is how long a failure of the file system is kept back from pebble,
// and the time between two tries of what must succeed.
const RetryInterval = 500 * time.Millisecond

// shortageWindow is how long after a failure for lack of room the node counts as short
// of it: pebble tries again after Pause.
const shortageWindow = 4 * RetryInterval

// Retrier waits, and knows for what. Nil has none: whoever waits is told at once.
//
// Nothing waits while the node is opened: whoever opens it is told at once. Nor in
// simulated time, which stands still while a mutex is waited for.
type Retrier struct {
	log          *slog.Logger
	stop, failed <-chan struct{} // closed when nobody is to wait any more
	aborted      atomic.Bool     // see AbortIfStopping

	mu          sync.Mutex // guards the rest; held for a moment only
	enabled     bool       // something may wait: see Allow
	waiters     int        // calls of Until that wait
	lastFailure time.Time  // of the last failure
	lastErr     error      // it
}

// NewRetrier makes one for a node that is being opened. stop is closed when the node is to end, and
// failing when it has failed.
func NewRetrier(log *slog.Logger, stop, failed <-chan struct{}) *Retrier {
	return &Retrier{log: log, stop: stop, failed: failed}
}

// IsFull reports that a file system has no room left, or none for this user.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// IsTransient reports an error that goes away by itself or with an operator's help,
// and that leaves nothing half done.
func IsTransient(err error) bool {
	return IsFull(err) || errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// Retry does what has to succeed again and again while it fails for such a reason.
func (r *Retrier) Retry(op string, fn func() error) error {
	err := fn()
	if !r.beginWait(err) {
		return err
	}
	start := time.Now()
	r.log.Error("out of disk space or file descriptors; mail acceptance and delivery are paused",
		"for", op, "error", err)
	for ticker := time.NewTicker(RetryInterval); ; {
		select {
		case <-r.stop:
		case <-r.failed:
		case <-ticker.C:
			if err = fn(); IsTransient(err) {
				r.recordFailure(err)
				continue
			}
			r.log.Info("disk space and file descriptors are available again; resuming", "for", op, "waited", time.Since(start).Round(time.Millisecond))
		}
		ticker.Stop()
		r.mu.Lock()
		r.waiters--
		r.mu.Unlock()
		return err
	}
}

// isStopping reports whether the node stops, so that nobody waits any more.
func (r *Retrier) isStopping() bool {
	select {
	case <-r.stop:
	case <-r.failed:
	default:
		return false
	}
	return true
}

// AbortIfStopping reports whether the log, or its term, could not be written only because the node
// was stopped while it waited for room, perhaps for the next segment. Nothing is wrong
// with them then, and from then on nothing is added to the log.
func (r *Retrier) AbortIfStopping(err error) bool {
	if !r.isStopping() || !IsTransient(err) && !errors.Is(err, types.ErrSealed) {
		return false
	}
	r.aborted.Store(true)
	return true
}

// IsAborted reports whether AbortIfStopping has once said so.
func (r *Retrier) IsAborted() bool { return r.aborted.Load() }

// beginWait notes a failure and reports whether it is one to wait for.
func (r *Retrier) beginWait(err error) bool {
	if r == nil || !IsTransient(err) {
		return false
	}
	r.recordFailure(err)
	if r.isStopping() {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.enabled {
		r.waiters++
	}
	return r.enabled
}

// recordFailure remembers a failure for Short.
func (r *Retrier) recordFailure(err error) {
	if IsTransient(err) {
		r.mu.Lock()
		r.lastFailure, r.lastErr = time.Now(), err
		r.mu.Unlock()
	}
}

// Enable lets what comes from now on wait: the node is open, and its time is real.
func (r *Retrier) Enable() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.enabled = true
}

// WriteError is why the node cannot write now although its disk works: no room, or no
// file descriptor. nil: it can. It tells what has happened, not what will.
func (r *Retrier) WriteError() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiters == 0 && (r.lastErr == nil || time.Since(r.lastFailure) > shortageWindow) {
		return nil
	}
	cause := r.lastErr
	if errno := syscall.Errno(0); errors.As(cause, &errno) {
		cause = errno // senders are told: without the names of our files
	}
	return mail.Fail(mail.LowSpace, fmt.Sprintf("cannot write to the spool: %v", cause))
}
