// Package worker runs filter/attachment on untrusted files in a few long-lived child processes of this program.
// These workers cannot open files or sockets, and exit if they use too much memory or CPU time.
//
// In the server, a [Pool] sends each [File] of a message to a worker and returns a [Report]. A worker runs [Serve].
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

// File is an attachment to inspect.
type File struct {
	attachment.Attachment
	Size    int64 // approximate upper bound on the size in bytes
	Content io.Reader
}

// Report is the result of inspecting the files of one message.
type Report struct {
	Findings   []attachment.Finding
	CPUTime    time.Duration // CPU time used by the worker
	PeakMemory int64         // peak memory use of the worker, in bytes
}

// ErrUnavailable indicates that the pool has never been able to start a worker process. A later call may still
// succeed.
var ErrUnavailable = errors.New("cannot start an attachment inspection worker")

var errClosed = errors.New("the server is shutting down")

// A worker is replaced after maxMessages messages, or after a message that needed more than maxReuseMemory bytes.
const (
	maxMessages    = 5000
	maxReuseMemory = 128 << 20
)

// Pool manages a bounded set of worker processes.
type Pool struct {
	start   func() (io.ReadWriteCloser, error)
	log     *slog.Logger
	metrics *poolMetrics
	size    int64
	slots   *semaphore.Weighted // one slot per worker, granted in order of arrival
	ctx     context.Context
	cancel  context.CancelCauseFunc

	mu          sync.Mutex // guards the fields below
	idle        []*process // reused last in, first out, so that the others can be swapped out
	everStarted bool       // a worker has started successfully
	warned      bool       // suppresses repeated log messages about sandbox and start failures
}

// New returns a pool of at most size workers, which it starts by calling start. If start is nil, files are
// inspected in the calling process, without isolation or a time limit.
func New(start func() (io.ReadWriteCloser, error), size int) *Pool {
	p := &Pool{start: start, size: int64(size), slots: semaphore.NewWeighted(int64(size))}
	p.ctx, p.cancel = context.WithCancelCause(context.Background())
	return p.Instrument(slog.New(slog.DiscardHandler), metric.New())
}

// Instrument sets the pool's logger and metrics registry, and returns p. Call it once, before any other method.
func (p *Pool) Instrument(log *slog.Logger, r *metric.Registry) *Pool {
	p.log, p.metrics = log, newPoolMetrics(r)
	return p
}

// Probe starts one worker and terminates it, so that any problem with starting or sandboxing workers is logged early.
// An idle worker would take memory on a node that never inspects an attachment.
func (p *Pool) Probe(ctx context.Context) {
	if p.start == nil || p.slots.Acquire(ctx, 1) != nil {
		return
	}
	defer p.slots.Release(1)
	if proc, err := p.get(ctx, true); err == nil {
		proc.Close()
	}
}

// Inspect inspects the files of one message. walk must call inspect for each file in turn, and stop if it returns
// an error. After a worker crash, walk is called again and must restart from the first file. An error means that
// inspection is currently not possible.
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

// Close terminates the workers and waits for running inspections to release them.
func (p *Pool) Close() {
	p.cancel(errClosed)
	p.slots.Acquire(context.Background(), p.size) // holding all slots means that no job is running
	defer p.slots.Release(p.size)
	for _, proc := range p.idle {
		proc.Close()
	}
	p.idle = nil
}

// get returns an idle worker or starts one. If fresh is set, it always starts one. The caller must hold a slot.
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

// put returns a healthy worker to the pool, or terminates it if it is due for replacement.
func (p *Pool) put(proc *process) {
	if proc.messages >= maxMessages || proc.peakMemory > maxReuseMemory {
		proc.Close()
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, proc)
}
