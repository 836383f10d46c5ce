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
	Findings   []attachment.Finding
	CPUTime    time.Duration // of a processor
	PeakMemory int64         // most that was used at a time, in bytes
}

// ErrUnavailable: on this machine no process could be started yet that looks into files. Whoever asks
// again later may find that it works.
var ErrUnavailable = errors.New("cannot start an attachment inspection worker")

var errClosed = errors.New("the server is shutting down")

// A cell is replaced after so many messages, or after one that needed so much memory.
const (
	maxMessages    = 5000
	maxReuseMemory = 128 << 20
)

// Pool has the processes.
type Pool struct {
	start   func() (io.ReadWriteCloser, error)
	log     *slog.Logger
	metrics *poolMetrics
	size    int64
	slots   *semaphore.Weighted // in the order in which messages come
	ctx     context.Context
	cancel  context.CancelCauseFunc

	mu          sync.Mutex // guards what follows
	idle        []*process // the last one is taken first, so that the others can be swapped out
	everStarted bool       // a cell has said hello
	warned      bool       // what of its confinement the system refuses
}

// New makes a pool of at most so many. start begins one; nil: files are looked at in this process,
// without a bound.
func New(start func() (io.ReadWriteCloser, error), size int) *Pool {
	p := &Pool{start: start, size: int64(size), slots: semaphore.NewWeighted(int64(size))}
	p.ctx, p.cancel = context.WithCancelCause(context.Background())
	return p.Instrument(slog.New(slog.DiscardHandler), metric.New())
}

// Instrument says where the log and the figures go. It is called once, before anything else.
func (p *Pool) Instrument(log *slog.Logger, r *metric.Registry) *Pool {
	p.log, p.metrics = log, newPoolMetrics(r)
	return p
}

// Prestart starts a first cell and keeps it, so that the log says early if this machine has a reason
// against it.
func (p *Pool) Prestart(ctx context.Context) {
	if p.start == nil || p.slots.Acquire(ctx, 1) != nil {
		return
	}
	defer p.slots.Release(1)
	proc, err := p.get(ctx, false)
	if err == nil {
		p.put(proc)
	}
}

// Inspect looks into the files that walk gives to look, one by one. walk is called again, from its
// beginning, when a process has died; an error of look ends it. An error: nobody can look now.
func (p *Pool) Inspect(ctx context.Context, walk func(inspect func(File) error) error) (Report, error) {
	if p.start == nil {
		return inspectInProcess(walk)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(p.ctx, func() { cancel(errClosed) })()
	j := job{pool: p, ctx: ctx, fileCrashes: map[int]int{}}
	defer j.release()
	for {
		if retry, err := j.attempt(walk); !retry {
			p.metrics.cpuSeconds.Add(j.report.CPUTime.Seconds())
			return j.report, err
		}
	}
}

func inspectInProcess(walk func(inspect func(File) error) error) (Report, error) {
	ins := attachment.NewInspector(attachment.DefaultLimits())
	err := walk(func(f File) error {
		ins.Inspect(f.Attachment, f.Size, f.Content)
		return nil
	})
	return Report{Findings: ins.Findings()}, err
}

// Close ends the processes, and waits for those who have one.
func (p *Pool) Close() {
	p.cancel(errClosed)
	p.slots.Acquire(context.Background(), p.size) // all of them: nobody looks any more
	defer p.slots.Release(p.size)
	for _, proc := range p.idle {
		proc.Close()
	}
	p.idle = nil
}

// get gives a cell to whoever has a turn. fresh: a new one.
func (p *Pool) get(ctx context.Context, fresh bool) (*process, error) {
	if ctx.Err() != nil || p.ctx.Err() != nil {
		return nil, errors.Join(context.Cause(ctx), context.Cause(p.ctx))
	}
	p.mu.Lock()
	if n := len(p.idle); n > 0 && !fresh {
		defer p.mu.Unlock()
		proc := p.idle[n-1]
		p.idle = p.idle[:n-1]
		return proc, nil
	}
	p.mu.Unlock()
	proc, h, err := startProcess(ctx, p.start)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		if !p.warned && len(h.SandboxFailures) > 0 {
			p.log.Warn("attachment inspection workers are not fully sandboxed: the system does not let them drop all privileges", "refused", h.SandboxFailures)
		}
		p.everStarted, p.warned = true, true
		return proc, nil
	}
	if context.Cause(ctx) != nil {
		return nil, context.Cause(ctx)
	}
	p.metrics.startFailures.Inc()
	if !p.everStarted {
		if !p.warned {
			p.log.Error("cannot inspect attachments because no worker process can be started; "+
				"check that /proc is mounted, the bsmtpd binary is executable, and the process limit is not reached", "error", err)
		}
		p.warned = true
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	return nil, fmt.Errorf("start attachment inspection worker: %w", err)
}

// put takes back a cell that works.
func (p *Pool) put(proc *process) {
	if proc.messages >= maxMessages || proc.peakMemory > maxReuseMemory {
		proc.Close()
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, proc)
}
