// Package fulldisk handles a full disk and a shortage of file descriptors. [Retrier] makes operations wait until
// resources are available; [PreallocFile] applies it to the Raft log, and [StateFS] to the state store. Without
// waiting, a log that cannot create a segment or a database that cannot update its manifest would have to be
// reopened, which also fails on a full disk.
//
// [Monitor] checks the free space periodically, so that new mail is deferred before the disk is full. [Stopwatch]
// detects a stalled disk.
package fulldisk

import (
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"bsmtpd/mail"

	"github.com/hashicorp/raft-wal/types"
)

// RetryInterval is the pause between retries, and the delay before StateFS returns an error to Pebble.
const RetryInterval = 500 * time.Millisecond

// shortageWindow is how long WriteError reports a shortage after the last failure. It spans several of Pebble's
// retries, which are RetryInterval apart.
const shortageWindow = 4 * RetryInterval

// Retrier retries operations that fail for lack of disk space or file descriptors, and records the cause. Retry on
// a nil Retrier returns the error immediately.
//
// It waits only after Enable. Errors while the node is opened are therefore returned at once. It is never enabled
// in simulated time, which does not advance while a goroutine waits for a mutex.
type Retrier struct {
	log          *slog.Logger
	stop, failed <-chan struct{} // closing either ends all retries
	aborted      atomic.Bool     // see AbortIfStopping

	mu          sync.Mutex // guards the fields below; held only briefly
	enabled     bool       // see Enable
	waiters     int        // calls of Retry that are waiting
	lastFailure time.Time  // time of the last transient error
	lastErr     error      // the last transient error
}

// NewRetrier returns a Retrier that is not yet enabled. stop must be closed when the node shuts down, and failed
// when it has failed.
func NewRetrier(log *slog.Logger, stop, failed <-chan struct{}) *Retrier {
	return &Retrier{log: log, stop: stop, failed: failed}
}

// IsFull reports whether err means that the file system is full or the user's disk quota is exceeded.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// IsTransient reports whether err is a shortage of disk space or file descriptors. Such an error clears up,
// possibly with an operator's help, and leaves nothing half done.
func IsTransient(err error) bool {
	return IsFull(err) || errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// Retry calls fn, and repeats it every RetryInterval while it fails with a transient error and the node is running.
// op names the operation in log messages.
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

// isStopping reports whether the node is shutting down or has failed.
func (r *Retrier) isStopping() bool {
	select {
	case <-r.stop:
	case <-r.failed:
	default:
		return false
	}
	return true
}

// AbortIfStopping reports whether a write of the log or the term failed only because the node was stopped while
// waiting for space, possibly for the next segment. The log is then intact. From that point IsAborted returns true,
// and nothing more is appended.
func (r *Retrier) AbortIfStopping(err error) bool {
	if !r.isStopping() || !IsTransient(err) && !errors.Is(err, types.ErrSealed) {
		return false
	}
	r.aborted.Store(true)
	return true
}

// IsAborted reports whether AbortIfStopping has ever returned true.
func (r *Retrier) IsAborted() bool { return r.aborted.Load() }

// beginWait records a transient error and reports whether to retry. If so, it counts the caller as a waiter.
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

// recordFailure saves a transient error for WriteError.
func (r *Retrier) recordFailure(err error) {
	if IsTransient(err) {
		r.mu.Lock()
		r.lastFailure, r.lastErr = time.Now(), err
		r.mu.Unlock()
	}
}

// Enable allows Retry to wait. Call it once the node is open, unless time is simulated.
func (r *Retrier) Enable() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.enabled = true
}

// WriteError returns an error if the node cannot write because it has run out of disk space or file descriptors. It
// reflects recent failures and does not predict future ones.
func (r *Retrier) WriteError() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiters == 0 && (r.lastErr == nil || time.Since(r.lastFailure) > shortageWindow) {
		return nil
	}
	cause := r.lastErr
	if errno := syscall.Errno(0); errors.As(cause, &errno) {
		cause = errno // omit file names, because SMTP clients see this text
	}
	return mail.Failf(mail.LowSpace, "cannot write to the spool: %v", cause)
}
