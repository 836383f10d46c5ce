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

// Pause is how long a failure of the file system is kept back from pebble,
// and the time between two tries of what must succeed.
const Pause = 500 * time.Millisecond

// shortFor is how long after a failure for lack of room the node counts as short
// of it: pebble tries again after Pause.
const shortFor = 4 * Pause

// Patience waits, and knows for what. Nil has none: whoever waits is told at once.
//
// Nothing waits while the node is opened: whoever opens it is told at once. Nor in
// simulated time, which stands still while a mutex is waited for.
type Patience struct {
	log           *slog.Logger
	stop, failing <-chan struct{} // closed when nobody is to wait any more
	over          atomic.Bool     // see GaveUp

	mu      sync.Mutex // guards the rest; held for a moment only
	may     bool       // something may wait: see Allow
	waiting int        // calls of Until that wait
	last    time.Time  // of the last failure
	err     error      // it
}

// New makes one for a node that is being opened. stop is closed when the node is to end, and
// failing when it has failed.
func New(log *slog.Logger, stop, failing <-chan struct{}) *Patience {
	return &Patience{log: log, stop: stop, failing: failing}
}

// Full reports that a file system has no room left, or none for this user.
func Full(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// Passes reports an error that goes away by itself or with an operator's help,
// and that leaves nothing half done.
func Passes(err error) bool {
	return Full(err) || errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// Until does what has to succeed again and again while it fails for such a reason.
func (p *Patience) Until(what string, do func() error) error {
	err := do()
	if !p.wait(err) {
		return err
	}
	began := time.Now()
	p.log.Error("out of disk space or file descriptors; mail acceptance and delivery are paused",
		"for", what, "error", err)
	for again := time.NewTicker(Pause); ; {
		select {
		case <-p.stop:
		case <-p.failing:
		case <-again.C:
			if err = do(); Passes(err) {
				p.note(err)
				continue
			}
			p.log.Info("disk space and file descriptors are available again; resuming", "for", what, "waited", time.Since(began).Round(time.Millisecond))
		}
		again.Stop()
		p.mu.Lock()
		p.waiting--
		p.mu.Unlock()
		return err
	}
}

// ending reports whether the node stops, so that nobody waits any more.
func (p *Patience) ending() bool {
	select {
	case <-p.stop:
	case <-p.failing:
	default:
		return false
	}
	return true
}

// GaveUp reports whether the log, or its term, could not be written only because the node
// was stopped while it waited for room, perhaps for the next segment. Nothing is wrong
// with them then, and from then on nothing is added to the log.
func (p *Patience) GaveUp(err error) bool {
	if !p.ending() || !Passes(err) && !errors.Is(err, types.ErrSealed) {
		return false
	}
	p.over.Store(true)
	return true
}

// Over reports whether GaveUp has once said so.
func (p *Patience) Over() bool { return p.over.Load() }

// wait notes a failure and reports whether it is one to wait for.
func (p *Patience) wait(err error) bool {
	if p == nil || !Passes(err) {
		return false
	}
	p.note(err)
	if p.ending() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.may {
		p.waiting++
	}
	return p.may
}

// note remembers a failure for Short.
func (p *Patience) note(err error) {
	if Passes(err) {
		p.mu.Lock()
		p.last, p.err = time.Now(), err
		p.mu.Unlock()
	}
}

// Allow lets what comes from now on wait: the node is open, and its time is real.
func (p *Patience) Allow() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.may = true
}

// Short is why the node cannot write now although its disk works: no room, or no
// file descriptor. nil: it can. It tells what has happened, not what will.
func (p *Patience) Short() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiting == 0 && (p.err == nil || time.Since(p.last) > shortFor) {
		return nil
	}
	why := p.err
	if errno := syscall.Errno(0); errors.As(why, &errno) {
		why = errno // senders are told: without the names of our files
	}
	return mail.Fail(mail.LowSpace, fmt.Sprintf("cannot write to the spool: %v", why))
}
