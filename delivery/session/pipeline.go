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

// quitTimeout limits the wait for the reply to QUIT. No delivery result depends on that reply.
const quitTimeout = 2 * time.Second

// missingBodyRetryDelay is the retry delay for a message whose body is not available on this node.
const missingBodyRetryDelay = 5 * time.Minute

// pipeline sends jobs over one connection, as far ahead of the replies as the server allows:
//
//   - With CHUNKING and PIPELINING, whole messages are sent back to back, limited by a window.
//   - With PIPELINING alone, the end of one message is sent with the envelope of the next (RFC 2920 section 3.1),
//     which takes one round trip per message.
//   - With LMTP and PIPELINING, only the envelope is pipelined. If a server sent too few replies to the data, the
//     250 for the next message's MAIL would otherwise count as a delivery.
//   - Otherwise each command waits for its reply.
//
// One goroutine writes (push). Another reads the replies and matches them in the jobTracker (readLoop). The reader
// never waits for the writer, so full socket buffers cannot cause a deadlock.
type pipeline struct {
	c           *conn
	self        *smtpclient.Identity
	policyReply mail.Reply // defers mail that may not use a connection that skips the TLS policy
	ctx         context.Context
	openBody    func(*job) (bodyReader, error)
	signer      jobSigner
	drained     <-chan struct{}            // closed when the feeder first reaches the end of the queue
	admit       func(*job) bool            // see worker.admit
	take        func() (j *job, more bool) // see workerPool.take
	wake        <-chan struct{}            // signals that take may have a job
	// providerDomain is Deps.DKIMDomain if the server is a smarthost, and otherwise nil.
	providerDomain func() mail.Domain
	// onAnswered records the results of an answered job and leaves the recipients to resend in job.to. It is called
	// from both goroutines.
	onAnswered  func(*job)
	recordLocal func(*job, []spool.RecipientResult)
	onBodyError func(*job, error) // called if a body is unreadable before its transaction starts
	onRemoved   func(*job)        // called when a job leaves the tracker
	onProgress  func()            // called for each reply

	needsNewConn func(*job) bool              // see worker.needsNewConn
	isUnproven   func() bool                  // reports whether to send only one message at a time
	nextProbe    func(last bool) mail.Address // see attempt.nextProbe
	onProbeReply func(*job)                   // receives a probe with its replies

	changed    chan struct{} // signals a new reply or a lost connection
	readerDone chan struct{} // closed when readLoop returns

	mu      sync.Mutex // guards the following fields and the replies of jobs in flight
	tracker *jobTracker
	win     window
	pace    pacing
	err     error       // why the connection was lost
	awaited func() bool // the condition on which the writer is blocked in await, or nil

	started     int  // transactions; only the writer uses it
	limitsDepth bool // other connections could take the mail; see pacing
	awaitsQuit  func() bool
	onBytesSent func(n int64)
	isStopping  func() bool
}

// push sends the jobs in the tracker and then those from take, until there are no more and all are answered. It closes
// the connection before returning. Unanswered jobs stay in the tracker. The error is nil if the connection ended
// normally.
func (p *pipeline) push() (err error) {
	p.changed = make(chan struct{}, 1)
	p.readerDone = make(chan struct{})
	p.win = newWindow(int64(p.c.cfg.WindowBytes))
	p.pace = pacing{roundTrip: p.c.RoundTrip, overlapsEnvelopes: p.c.Ext.Pipelining && !p.c.LMTP}
	p.c.Watchdog.SetTimeout(p.c.cfg.CommandTimeout)
	go p.readLoop()
	var j *job
	for err == nil {
		if j, err = p.nextJob(); j == nil || err != nil {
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
		// The write failed. The reader may still receive the server's last reply, which is more informative than a
		// broken pipe.
		p.c.Watchdog.SetTimeout(quitTimeout)
		<-p.readerDone
	default:
		p.abort(err)
	}
	p.c.Disconnect()
	<-p.readerDone
	p.c.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil && err != nil {
		err = p.err // the reader's error is more informative than the writer's
	}
	return err
}

func (p *pipeline) abort(err error) {
	p.mu.Lock()
	if p.err == nil {
		p.err = err
	}
	p.mu.Unlock()
	p.c.Abort() // interrupts a blocked write
}

// signalIfReady signals the writer after a reply, unless the writer is blocked on a condition that is still false.
func (p *pipeline) signalIfReady() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.awaited == nil || p.awaited() {
		signal(p.changed)
	}
}

// await flushes the output and waits until ready returns true or the connection fails. Both goroutines call ready,
// with p.mu held.
func (p *pipeline) await(ready func() bool) error {
	p.setAwaited(ready)
	defer p.setAwaited(nil)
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

func (p *pipeline) setAwaited(ready func() bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.awaited = ready
}

// abortMidBody aborts the connection after a read error in the middle of the body of j. This is the only way to
// keep the server from accepting the truncated message. Earlier jobs were sent in full, so it first waits for their
// replies to avoid sending them twice.
func (p *pipeline) abortMidBody(j *job, cause error) {
	p.await(func() bool { first := p.tracker.first(jobInFlight); return first == nil || first == j })
	p.abort(cause)
}

// drainAndAbort closes the connection after the session has lost its claim. It first waits briefly for the replies
// to fully sent messages, because the spool records successful deliveries even without a claim. A partially sent
// message is never completed, so the server discards it.
func (p *pipeline) drainAndAbort() {
	timer := time.NewTimer(spool.LivenessTimeout)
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

// nextJob waits for the next job to send, and sends probes and resynchronizes as needed. It returns nil when this
// connection has no more jobs to send and none is in flight.
func (p *pipeline) nextJob() (*job, error) {
	for more := true; ; {
		p.mu.Lock()
		err, needResync, full := p.err, p.tracker.needResync, p.isFull()
		var j *job
		isSpent := p.c.isSpent.Load()
		stop := isSpent || p.isStopping()
		if stop {
			more = false // do not start jobs that were read ahead
		}
		if err == nil && !needResync && !full && !stop {
			j = p.tracker.first(jobWaiting)
		}
		allDeferred := p.tracker.allDeferred()
		deferLimit := MaxDeferredJobs
		if p.c.mustFailOver.Load() {
			deferLimit = 1
		}
		atDeferLimit := p.tracker.count[jobDeferred] >= deferLimit
		inputDone := !more || atDeferLimit || isClosed(p.drained) // check before taking, so that no emitted job is missed
		finished := len(p.tracker.jobs) == 0 || allDeferred && inputDone || stop && p.tracker.count[jobInFlight] == 0
		p.mu.Unlock()
		if err == nil && p.ctx.Err() == nil && !isSpent { // a halted session still sends its probes
			if to := p.nextProbe(finished && inputDone); to != "" {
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
		case !more && finished:
			return nil, nil
		}
		var wake <-chan struct{}
		if more && !full && !atDeferLimit { // a job that is ready can share a TCP segment, so do not flush yet
			if j, more = p.take(); j != nil {
				return p.addJob(j), nil
			}
			if !more {
				continue
			}
			wake = p.wake
		}
		if allDeferred && inputDone {
			return nil, nil
		}
		if err := p.c.W.Flush(); err != nil {
			return nil, p.c.wrapError(err)
		}
		drained := p.drained
		if inputDone {
			drained = nil
		}
		select {
		case <-wake:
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

// addJob adds a job from the pool to the tracker and returns it.
func (p *pipeline) addJob(j *job) *job {
	p.mu.Lock()
	p.tracker.add(j)
	p.mu.Unlock()
	return j
}

// completeJob records the results of an answered job and then requeues or removes it.
func (p *pipeline) completeJob(j *job) {
	p.onAnswered(j)
	p.mu.Lock()
	removed := p.tracker.advance(j)
	p.mu.Unlock()
	if removed {
		p.onRemoved(j)
	}
}

// removeJob removes a job whose outcome has been recorded from the tracker.
func (p *pipeline) removeJob(j *job) {
	p.mu.Lock()
	p.tracker.remove(j)
	p.mu.Unlock()
	p.onRemoved(j)
}

func (p *pipeline) isFull() bool {
	n := p.tracker.count[jobInFlight]
	isDeep := p.limitsDepth && n >= p.pace.depth()
	return isDeep || n >= p.c.maxInFlight() || p.win.isFull(n, p.tracker.inFlightBytes)
}

// resync waits for all outstanding replies and then resets the server's transaction state with RSET.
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

// quit sends QUIT. All results are already known, so it waits for the reply only briefly, and only if the server
// might otherwise count this connection together with the next.
func (p *pipeline) quit() {
	p.mu.Lock()
	p.tracker.expect(expectQuit, nil, 0)
	hasJobs := len(p.tracker.jobs) > 0
	p.mu.Unlock()
	p.c.WriteCommand("QUIT")
	if !hasJobs && !p.c.isSpent.Load() && !p.awaitsQuit() {
		p.c.W.Flush() // an error does not matter: the connection is closed next
		return
	}
	p.c.Watchdog.SetTimeout(quitTimeout)
	if err := p.await(p.isIdle); err != nil {
		return // the server disconnected first
	}
}

// panicError wraps a recovered panic that ended a session.
type panicError struct{ value any }

func (e *panicError) Error() string { return fmt.Sprintf("internal error: %v", e.value) }

// isConnLost reports whether err means that the connection was lost during delivery, as opposed to being closed
// deliberately by this node.
func isConnLost(err error) bool {
	return err != nil && !errors.Is(err, errClaimExpired) && !errors.Is(err, context.Canceled)
}
