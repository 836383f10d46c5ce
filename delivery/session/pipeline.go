package session

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// quitTimeout is how long the answer to QUIT is waited for. Nothing depends on it.
const quitTimeout = 2 * time.Second

// LivenessTimeout is how long a connection may be without progress when somebody asks
// for its queue to be tried now: the customer has logged in, so the line that it
// was made over may be gone, or an operator wants to see something. On the slowest
// line one piece of a body takes almost so long. The session then ends, and the
// attempt that was asked for follows (spool.Queue.Again).
const LivenessTimeout = 30 * time.Second

// missingBodyRetryDelay is when a message is tried again whose body was not on this node.
const missingBodyRetryDelay = 5 * time.Minute

// pipeline sends jobs over one connection, as far ahead of the answers as the server
// allows:
//
//   - with CHUNKING and PIPELINING whole messages follow each other without any
//     waiting, within a window;
//   - with PIPELINING alone the end of one message and the envelope of the next
//     travel together (RFC 2920 section 3.1): one round trip per message;
//   - otherwise each command waits for its answer.
//
// One goroutine writes (push), one reads and matches replies by the ledger. The
// reader never waits for the writer, so neither side's full buffers can stop the
// other.
type pipeline struct {
	c           *conn
	self        *smtpclient.Identity
	policyReply mail.Reply // to those whose mail does not go over a lax connection
	ctx         context.Context
	openBody    func(*job) (bodyReader, error)
	drained     <-chan struct{} // closed when the feed has given all that waited
	onTaken     func(*job)      // is told of a job that came from the feed
	onAnswered  func(*job)      // takes each answered job, from either goroutine, and leaves the recipients that are to be sent again
	recordLocal func(*job, []spool.RecipientResult)
	onBodyError func(*job, error) // takes a job whose body cannot be read, before anything was said
	onRemoved   func()            // is told that a job has left the ledger
	onProgress  func()            // is told of each answer

	isUnproven   func() bool                    // the server gets one message at a time
	nextProbe    func(last bool) mail.Address   // see serverState.nextProbe
	onProbeReply func(mail.Address, mail.Reply) // receives the reply to a probe

	changed    chan struct{} // a reply was taken, or the connection was lost
	readerDone chan struct{} // the reader has ended

	mu      sync.Mutex // guards what follows, and the answers in begun jobs
	tracker *jobTracker
	win     window
	err     error // why the connection was lost

	onBytesSent func(n int64)
	isStopping  func() bool
}

// push sends the jobs of the ledger, and those from in until it is closed and all are
// answered. What got no answer stays in the ledger, and the error says why; nil: all is
// well.
func (p *pipeline) push(in <-chan *job) (err error) {
	p.changed = make(chan struct{}, 1)
	p.readerDone = make(chan struct{})
	p.win = newWindow(int64(p.c.cfg.WindowBytes))
	p.c.Watchdog.SetTimeout(p.c.cfg.CommandTimeout)
	go p.readLoop()
	var j *job
	for err == nil {
		if j, err = p.nextJob(in); j == nil || err != nil {
			break
		}
		err = p.send(j)
	}
	var readErr *bodyReadError
	switch {
	case err == nil:
		p.quit()
	case errors.As(err, &readErr):
		p.abortMidBody(j, err)
	case errors.Is(err, errClaimExpired):
		p.drainAndAbort()
	case p.ctx.Err() == nil:
		// The network took no more. The reader may still find the server's
		// last words, which say more than a broken pipe.
		p.c.Watchdog.SetTimeout(quitTimeout)
		<-p.readerDone
	default:
		p.abort(err)
	}
	p.c.Close()
	<-p.readerDone
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil && err != nil {
		err = p.err // the reader knows better than the writer why
	}
	return err
}

func (p *pipeline) abort(err error) {
	p.mu.Lock()
	if p.err == nil {
		p.err = err
	}
	p.mu.Unlock()
	p.c.Abort() // ends a write that the server does not take
}

func (p *pipeline) signal() {
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// await waits until ready, which is called with the mutex held, says so.
func (p *pipeline) await(ready func() bool) error {
	for {
		p.mu.Lock()
		ok, err := ready(), p.err
		p.mu.Unlock()
		switch {
		case err != nil:
			return err
		case ok:
			return nil
		}
		if err := p.c.W.Flush(); err != nil {
			return p.c.wrapError(err)
		}
		select {
		case <-p.changed:
		case <-p.ctx.Done():
			return context.Cause(p.ctx)
		}
	}
}

// abortMidBody ends a connection in the middle of a job whose body cannot be read to its
// end: there is no other way to keep the server from taking what it got for the
// whole. Those before it are complete, so their answers are awaited first; without
// them they would be sent again.
func (p *pipeline) abortMidBody(j *job, cause error) {
	p.await(func() bool { first := p.tracker.first(jobInFlight); return first == nil || first == j })
	p.abort(cause)
}

// drainAndAbort ends a connection whose session has lost its claim. What has left whole is
// answered in a moment, and what was sent is believed of anybody; the end of whatever
// was under way is never sent, so the server drops it.
func (p *pipeline) drainAndAbort() {
	timer := time.NewTimer(LivenessTimeout)
	defer timer.Stop()
	for inFlight := true; inFlight; {
		p.mu.Lock()
		inFlight = p.tracker.count[jobInFlight] > 0
		p.mu.Unlock()
		if inFlight {
			select {
			case <-p.changed:
			case <-p.readerDone:
				inFlight = false
			case <-timer.C:
				inFlight = false
			case <-p.ctx.Done():
				inFlight = false
			}
		}
	}
	p.abort(errClaimExpired)
}

func (p *pipeline) isIdle() bool { return len(p.tracker.expected) == 0 }

// nextJob is the job to send now; nil: there will be none, and all are answered.
func (p *pipeline) nextJob(in <-chan *job) (*job, error) {
	for {
		p.mu.Lock()
		err, needResync, full := p.err, p.tracker.needResync, p.isFull()
		var j *job
		stop := p.isStopping()
		if stop {
			in = nil // what was read ahead is not begun
		}
		if err == nil && !needResync && !full && !stop {
			j = p.tracker.first(jobWaiting)
		}
		allDeferred := p.tracker.allDeferred()
		atDeferLimit := p.tracker.count[jobDeferred] >= MaxDeferredJobs
		inputDone := in == nil || atDeferLimit || isClosed(p.drained) // asked before in is read: what was handed out stands there by then
		finished := len(p.tracker.jobs) == 0 || allDeferred && inputDone || stop && p.tracker.count[jobInFlight] == 0
		p.mu.Unlock()
		if err == nil && p.ctx.Err() == nil { // a session that is to end asks, too
			if to := p.nextProbe(finished && inputDone && len(in) == 0); to != "" {
				if err := p.probe(to); err != nil {
					return nil, err
				}
				continue
			}
		}
		switch {
		case err != nil || j != nil:
			return j, err
		case needResync && !stop:
			if err := p.resync(); err != nil {
				return nil, err
			}
			continue
		case in == nil && finished:
			return nil, nil
		}
		source, drained := in, p.drained
		if full || atDeferLimit {
			source = nil
		}
		if inputDone {
			drained = nil
		}
		select {
		case j, ok := <-source: // more is ready: it can share a segment
			if ok {
				return p.addJob(j), nil
			}
			in = nil
			continue
		default:
			if allDeferred && inputDone {
				return nil, nil
			}
		}
		if err := p.c.W.Flush(); err != nil {
			return nil, p.c.wrapError(err)
		}
		select {
		case j, ok := <-source:
			if ok {
				return p.addJob(j), nil
			}
			in = nil
		case <-drained:
		case <-p.changed:
		case <-p.ctx.Done():
			return nil, context.Cause(p.ctx)
		}
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// addJob enters a job that comes from the feed.
func (p *pipeline) addJob(j *job) *job {
	p.mu.Lock()
	p.tracker.add(j)
	p.mu.Unlock()
	p.onTaken(j)
	return j
}

// completeJob notes what became of a job.
func (p *pipeline) completeJob(j *job) {
	p.onAnswered(j)
	p.mu.Lock()
	removed := p.tracker.advance(j)
	p.mu.Unlock()
	if removed {
		p.onRemoved()
	}
}

// removeJob lets go of a job that is answered for.
func (p *pipeline) removeJob(j *job) {
	p.mu.Lock()
	p.tracker.remove(j)
	p.mu.Unlock()
	p.onRemoved()
}

func (p *pipeline) isFull() bool {
	n := p.tracker.count[jobInFlight]
	return n >= p.c.cfg.WindowMessages || p.win.isFull(n, p.tracker.inFlightBytes)
}

// resync lets the server answer everything and brings it back to the state
// between two messages.
func (p *pipeline) resync() error {
	if err := p.await(p.isIdle); err != nil {
		return err
	}
	p.mu.Lock()
	p.tracker.needResync, p.tracker.needReset = false, false
	p.tracker.expect(expectRset, nil, 0)
	p.mu.Unlock()
	p.c.WriteCommand("RSET")
	return p.await(p.isIdle)
}

// quit says goodbye. The answer is not waited for for long: all is settled.
func (p *pipeline) quit() {
	p.mu.Lock()
	p.tracker.expect(expectQuit, nil, 0)
	p.mu.Unlock()
	p.c.WriteCommand("QUIT")
	p.c.Watchdog.SetTimeout(quitTimeout)
	if err := p.await(p.isIdle); err != nil {
		return // the server has gone first
	}
}

// panicError is a bug of ours that ended a session.
type panicError struct{ value any }

func (e *panicError) Error() string { return fmt.Sprintf("internal error: %v", e.value) }

// isConnLost reports whether an error says that the connection was lost while mail
// was under way; otherwise we ended it ourselves.
func isConnLost(err error) bool {
	return err != nil && !errors.Is(err, errStopped) && !errors.Is(err, errClaimExpired) && !errors.Is(err, context.Canceled)
}

var errStopped = errors.New("the session was stopped")
