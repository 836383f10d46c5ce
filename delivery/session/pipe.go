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

// quitWait is how long the answer to QUIT is waited for. Nothing depends on it.
const quitWait = 2 * time.Second

// SignOfLife is how long a connection may be without progress when somebody asks
// for its queue to be tried now: the customer has logged in, so the line that it
// was made over may be gone, or an operator wants to see something. On the slowest
// line one piece of a body takes almost so long. The session then ends, and the
// attempt that was asked for follows (spool.Queue.Again).
const SignOfLife = 30 * time.Second

// bodyAgain is when a message is tried again whose body was not on this node.
const bodyAgain = 5 * time.Minute

// pipe sends jobs over one connection, as far ahead of the answers as the server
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
type pipe struct {
	c       *conn
	self    *smtpclient.Identity
	unsafe  mail.Reply // to those whose mail does not go over a lax connection
	ctx     context.Context
	body    func(*job) (bodyReader, error)
	drained <-chan struct{} // closed when the feed has given all that waited
	taken   func(*job)      // is told of a job that came from the feed
	done    func(*job)      // takes each answered job, from either goroutine, and leaves the recipients that are to be sent again
	local   func(*job, []spool.RecipientResult)
	spoil   func(*job, error) // takes a job whose body cannot be read, before anything was said
	gone    func()            // is told that a job has left the ledger
	moves   func()            // is told of each answer

	alone     func() bool                    // the server gets one message at a time
	nextProbe func(last bool) mail.Address   // see serverState.nextProbe
	probed    func(mail.Address, mail.Reply) // receives the reply to a probe

	changed chan struct{} // a reply was taken, or the connection was lost
	ended   chan struct{} // the reader has ended

	mu  sync.Mutex // guards what follows, and the answers in begun jobs
	led *ledger
	win window
	err error // why the connection was lost

	sentBytes func(n int64)
	stopping  func() bool
}

// push sends the jobs of the ledger, and those from in until it is closed and all are
// answered. What got no answer stays in the ledger, and the error says why; nil: all is
// well.
func (p *pipe) push(in <-chan *job) (err error) {
	p.changed = make(chan struct{}, 1)
	p.ended = make(chan struct{})
	p.win = newWindow(int64(p.c.cfg.WindowBytes))
	p.c.Watchdog.SetTimeout(p.c.cfg.CommandTimeout)
	go p.read()
	var j *job
	for err == nil {
		if j, err = p.next(in); j == nil || err != nil {
			break
		}
		err = p.send(j)
	}
	var u *unreadable
	switch {
	case err == nil:
		p.quit()
	case errors.As(err, &u):
		p.abandon(j, err)
	case errors.Is(err, errOver):
		p.leave()
	case p.ctx.Err() == nil:
		// The network took no more. The reader may still find the server's
		// last words, which say more than a broken pipe.
		p.c.Watchdog.SetTimeout(quitWait)
		<-p.ended
	default:
		p.lose(err)
	}
	p.c.Close()
	<-p.ended
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil && err != nil {
		err = p.err // the reader knows better than the writer why
	}
	return err
}

func (p *pipe) lose(err error) {
	p.mu.Lock()
	if p.err == nil {
		p.err = err
	}
	p.mu.Unlock()
	p.c.Abort() // ends a write that the server does not take
}

func (p *pipe) poke() {
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// await waits until ready, which is called with the mutex held, says so.
func (p *pipe) await(ready func() bool) error {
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
			return p.c.explain(err)
		}
		select {
		case <-p.changed:
		case <-p.ctx.Done():
			return context.Cause(p.ctx)
		}
	}
}

// abandon ends a connection in the middle of a job whose body cannot be read to its
// end: there is no other way to keep the server from taking what it got for the
// whole. Those before it are complete, so their answers are awaited first; without
// them they would be sent again.
func (p *pipe) abandon(j *job, why error) {
	p.await(func() bool { first := p.led.first(begun); return first == nil || first == j })
	p.lose(why)
}

// leave ends a connection whose session has lost its claim. What has left whole is
// answered in a moment, and what was sent is believed of anybody; the end of whatever
// was under way is never sent, so the server drops it.
func (p *pipe) leave() {
	wait := time.NewTimer(SignOfLife)
	defer wait.Stop()
	for open := true; open; {
		p.mu.Lock()
		open = p.led.count[begun] > 0
		p.mu.Unlock()
		if open {
			select {
			case <-p.changed:
			case <-p.ended:
				open = false
			case <-wait.C:
				open = false
			case <-p.ctx.Done():
				open = false
			}
		}
	}
	p.lose(errOver)
}

func (p *pipe) idle() bool { return len(p.led.expects) == 0 }

// next is the job to send now; nil: there will be none, and all are answered.
func (p *pipe) next(in <-chan *job) (*job, error) {
	for {
		p.mu.Lock()
		err, sync, full := p.err, p.led.sync, p.full()
		var j *job
		stop := p.stopping()
		if stop {
			in = nil // what was read ahead is not begun
		}
		if err == nil && !sync && !full && !stop {
			j = p.led.first(waits)
		}
		spent := p.led.spent()
		enough := p.led.count[aside] >= MaxAside
		all := in == nil || enough || isClosed(p.drained) // asked before in is read: what was handed out stands there by then
		over := len(p.led.jobs) == 0 || spent && all || stop && p.led.count[begun] == 0
		p.mu.Unlock()
		if err == nil && p.ctx.Err() == nil { // a session that is to end asks, too
			if to := p.nextProbe(over && all && len(in) == 0); to != "" {
				if err := p.probe(to); err != nil {
					return nil, err
				}
				continue
			}
		}
		switch {
		case err != nil || j != nil:
			return j, err
		case sync && !stop:
			if err := p.resync(); err != nil {
				return nil, err
			}
			continue
		case in == nil && over:
			return nil, nil
		}
		source, drained := in, p.drained
		if full || enough {
			source = nil
		}
		if all {
			drained = nil
		}
		select {
		case j, ok := <-source: // more is ready: it can share a segment
			if ok {
				return p.take(j), nil
			}
			in = nil
			continue
		default:
			if spent && all {
				return nil, nil
			}
		}
		if err := p.c.W.Flush(); err != nil {
			return nil, p.c.explain(err)
		}
		select {
		case j, ok := <-source:
			if ok {
				return p.take(j), nil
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

// take enters a job that comes from the feed.
func (p *pipe) take(j *job) *job {
	p.mu.Lock()
	p.led.take(j)
	p.mu.Unlock()
	p.taken(j)
	return j
}

// answered notes what became of a job.
func (p *pipe) answered(j *job) {
	p.done(j)
	p.mu.Lock()
	gone := p.led.settle(j)
	p.mu.Unlock()
	if gone {
		p.gone()
	}
}

// drop lets go of a job that is answered for.
func (p *pipe) drop(j *job) {
	p.mu.Lock()
	p.led.remove(j)
	p.mu.Unlock()
	p.gone()
}

func (p *pipe) full() bool {
	n := p.led.count[begun]
	return n >= p.c.cfg.WindowMessages || p.win.full(n, p.led.bytes)
}

// resync lets the server answer everything and brings it back to the state
// between two messages.
func (p *pipe) resync() error {
	if err := p.await(p.idle); err != nil {
		return err
	}
	p.mu.Lock()
	p.led.sync, p.led.dirty = false, false
	p.led.expect(expectRset, nil, 0)
	p.mu.Unlock()
	p.c.WriteCommand("RSET")
	return p.await(p.idle)
}

// quit says goodbye. The answer is not waited for for long: all is settled.
func (p *pipe) quit() {
	p.mu.Lock()
	p.led.expect(expectQuit, nil, 0)
	p.mu.Unlock()
	p.c.WriteCommand("QUIT")
	p.c.Watchdog.SetTimeout(quitWait)
	if err := p.await(p.idle); err != nil {
		return // the server has gone first
	}
}

// panicked is a bug of ours that ended a session.
type panicked struct{ value any }

func (e *panicked) Error() string { return fmt.Sprintf("internal error: %v", e.value) }

// isLoss reports whether an error says that the connection was lost while mail
// was under way; otherwise we ended it ourselves.
func isLoss(err error) bool {
	return err != nil && !errors.Is(err, errStop) && !errors.Is(err, errOver) && !errors.Is(err, context.Canceled)
}

var errStop = errors.New("the session was stopped")
