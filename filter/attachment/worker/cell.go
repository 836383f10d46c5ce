// Package worker looks into strangers' files (filter/attachment) in a few lasting processes of this
// program, which have neither files nor sockets, and end when they take too much memory or time.
package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"bsmtpd/filter/attachment"
	"bsmtpd/internal/metric"
)

// File is an attachment that is to be looked into.
type File struct {
	attachment.Attachment
	Size    int64 // at most about so many bytes
	Content io.Reader
}

// Report is what was found in the files of one message.
type Report struct {
	Findings []attachment.Finding
	Time     time.Duration // of a processor
	Memory   int64         // most that was used at a time, in bytes
}

// ErrBlind: on this machine no process could be started yet that looks into files. Whoever asks
// again later may find that it works.
var ErrBlind = errors.New("cannot start an attachment inspection worker")

var errClosed = errors.New("the server is shutting down")

// A cell is replaced after so many messages, or after one that needed so much memory.
const (
	maxMessages = 5000
	maxGrown    = 128 << 20
)

// Pool has the processes.
type Pool struct {
	start   func() (io.ReadWriteCloser, error)
	log     *slog.Logger
	m       *figures
	most    int64
	turn    *semaphore.Weighted // in the order in which messages come
	closing context.Context
	close   context.CancelCauseFunc

	mu     sync.Mutex // guards what follows
	idle   []*process // the last one is taken first, so that the others can be swapped out
	worked bool       // a cell has said hello
	told   bool       // what of its confinement the system refuses
}

// New makes a pool of at most so many. start begins one; nil: files are looked at in this process,
// without a bound.
func New(start func() (io.ReadWriteCloser, error), most int) *Pool {
	p := &Pool{start: start, most: int64(most), turn: semaphore.NewWeighted(int64(most))}
	p.closing, p.close = context.WithCancelCause(context.Background())
	return p.Tell(slog.New(slog.DiscardHandler), metric.New())
}

// Tell says where the log and the figures go. It is called once, before anything else.
func (p *Pool) Tell(log *slog.Logger, r *metric.Registry) *Pool {
	p.log, p.m = log, newFigures(r)
	return p
}

// Try starts a first cell and keeps it, so that the log says early if this machine has a reason
// against it.
func (p *Pool) Try(ctx context.Context) {
	if p.start == nil || p.turn.Acquire(ctx, 1) != nil {
		return
	}
	defer p.turn.Release(1)
	c, err := p.take(ctx, false)
	if err == nil {
		p.put(c)
	}
}

// Look looks into the files that walk gives to look, one by one. walk is called again, from its
// beginning, when a process has died; an error of look ends it. An error: nobody can look now.
func (p *Pool) Look(ctx context.Context, walk func(look func(File) error) error) (Report, error) {
	if p.start == nil {
		return lookHere(walk)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(p.closing, func() { cancel(errClosed) })()
	v := visit{pool: p, ctx: ctx, deaths: map[int]int{}}
	defer v.leave()
	for {
		if again, err := v.attempt(walk); !again {
			p.m.spent.Add(v.report.Time.Seconds())
			return v.report, err
		}
	}
}

func lookHere(walk func(look func(File) error) error) (Report, error) {
	l := attachment.Begin(attachment.Usual())
	err := walk(func(f File) error {
		l.Open(f.Attachment, f.Size, f.Content)
		return nil
	})
	return Report{Findings: l.Findings()}, err
}

// Close ends the processes, and waits for those who have one.
func (p *Pool) Close() {
	p.close(errClosed)
	p.turn.Acquire(context.Background(), p.most) // all of them: nobody looks any more
	defer p.turn.Release(p.most)
	for _, c := range p.idle {
		c.Close()
	}
	p.idle = nil
}

// take gives a cell to whoever has a turn. fresh: a new one.
func (p *Pool) take(ctx context.Context, fresh bool) (*process, error) {
	if ctx.Err() != nil || p.closing.Err() != nil {
		return nil, errors.Join(context.Cause(ctx), context.Cause(p.closing))
	}
	p.mu.Lock()
	if n := len(p.idle); n > 0 && !fresh {
		defer p.mu.Unlock()
		c := p.idle[n-1]
		p.idle = p.idle[:n-1]
		return c, nil
	}
	p.mu.Unlock()
	c, h, err := begin(ctx, p.start)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		if !p.told && len(h.Refused) > 0 {
			p.log.Warn("attachment inspection workers are not fully sandboxed: the system does not let them drop all privileges", "refused", h.Refused)
		}
		p.worked, p.told = true, true
		return c, nil
	}
	if context.Cause(ctx) != nil {
		return nil, context.Cause(ctx)
	}
	p.m.failed.Inc()
	if !p.worked {
		if !p.told {
			p.log.Error("cannot inspect attachments because no worker process can be started; "+
				"check that /proc is mounted, the bsmtpd binary is executable, and the process limit is not reached", "error", err)
		}
		p.told = true
		return nil, fmt.Errorf("%w: %w", ErrBlind, err)
	}
	return nil, fmt.Errorf("start attachment inspection worker: %w", err)
}

// put takes back a cell that works.
func (p *Pool) put(c *process) {
	if c.messages >= maxMessages || c.memory > maxGrown {
		c.Close()
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, c)
}
