package backups

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/host/objstore/remote"
	"bsmtpd/mail"
)

const (
	maxJobs = 4 // concurrent jobs on one node

	// progressInterval is how often a job's progress is sent. It is also sent if unchanged, which keeps a reverse
	// proxy from closing the connection.
	progressInterval = 500 * time.Millisecond
)

// access is what a job may do with a client's repository.
type access bool

const (
	readOnly  access = true
	readWrite access = false
)

type (
	emitFunc func(wire.BackupEvent) error
	jobFunc  func(ctx context.Context, job Job, emit emitFunc) error
)

// runningJob is the part of a job that other requests use.
type runningJob struct {
	owner  string
	cancel context.CancelFunc
	store  *remote.Store // nil if the job uses the configured repository
}

// jobTable holds the running jobs by ID. The zero value is ready for use.
type jobTable struct {
	mu     sync.Mutex // guards the fields below
	lastID int64
	jobs   map[string]runningJob
}

// add registers a job. IDs are timestamps, so that a request that reaches another node or a restarted one finds no job.
func (t *jobTable) add(job runningJob) (id string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.jobs) >= maxJobs {
		return "", mail.Failf(mail.Limit, "%d backup jobs are already running on this node; wait for one to finish", maxJobs)
	}
	if t.jobs == nil {
		t.jobs = map[string]runningJob{}
	}
	t.lastID = max(t.lastID+1, time.Now().UnixNano())
	id = strconv.FormatInt(t.lastID, 36)
	t.jobs[id] = job
	return id, nil
}

func (t *jobTable) remove(id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.jobs, id)
}

// find returns a job that the caller of ctx started.
func (t *jobTable) find(ctx context.Context, id string) (runningJob, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	job, ok := t.jobs[id]
	if !ok || job.owner != endpoint.CallerOf(ctx).Name {
		return runningJob{}, mail.Failf(mail.NotFound, "backup job %s is not running on this node", id)
	}
	return job, nil
}

// start returns the response that runs a job. The job is canceled if the client disconnects.
func (h *Handler) start(ctx context.Context, source wire.BackupSource, mode access, run jobFunc) (*huma.StreamResponse, error) {
	if h.Service == nil {
		return nil, errNoService
	}
	return h.Streams.StreamFlush(func(emit func(any) error, flush func()) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		job := Job{By: endpoint.CallerOf(ctx).Name}
		entry := runningJob{owner: job.By, cancel: cancel}
		if source.ClientRepo != "" {
			entry.store = remote.NewStore(source.ClientRepo, mode == readOnly)
			defer entry.store.Close()
			job.Store = entry.store
		}
		id, err := h.jobs.add(entry)
		if err != nil {
			return err
		}
		defer h.jobs.remove(id)

		var mu sync.Mutex // serializes the lines of the response
		send := func(e wire.BackupEvent) error {
			mu.Lock()
			defer mu.Unlock()
			err := emit(e)
			if flush(); err != nil {
				cancel()
			}
			return err
		}
		if err := send(wire.BackupEvent{Job: id}); err != nil {
			return err
		}
		if err := runWithProgress(ctx, job, run, send); err != nil {
			return err
		}
		return send(wire.BackupEvent{Final: true})
	}), nil
}

// runWithProgress runs a job, and meanwhile sends its progress from another goroutine.
func runWithProgress(ctx context.Context, job Job, run jobFunc, send emitFunc) error {
	var latest atomic.Pointer[wire.BackupProgress]
	latest.Store(&wire.BackupProgress{Phase: "starting"})
	job.Progress = func(p wire.BackupProgress) { latest.Store(&p) }

	done := make(chan struct{})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(done)
	wg.Go(func() {
		ticker := time.NewTicker(progressInterval)
		defer ticker.Stop()
		for {
			select {
			case <-done:
				return
			case <-ticker.C:
				send(wire.BackupEvent{Progress: latest.Load()}) // an error cancels the job
			}
		}
	})
	return run(ctx, job, send)
}

// JobPath is the path parameter that identifies a job.
type JobPath struct {
	Job string `path:"job" maxLength:"64"`
}

// cancel stops a job. Unlike a disconnect, it lets the job release its lock in the client's repository.
func (h *Handler) cancel(ctx context.Context, in *JobPath) (*struct{}, error) {
	job, err := h.jobs.find(ctx, in.Job)
	if err == nil {
		job.cancel()
	}
	return nil, err
}

func (h *Handler) exchange(ctx context.Context, in *JobPath) (*huma.StreamResponse, error) {
	job, err := h.jobs.find(ctx, in.Job)
	if err != nil {
		return nil, err
	}
	if job.store == nil {
		return nil, mail.Failf(mail.Invalid, "backup job %s uses the configured repository", in.Job)
	}
	return &huma.StreamResponse{Body: func(hctx huma.Context) {
		hctx.SetHeader("Content-Type", "application/octet-stream")
		_, w := humago.Unwrap(hctx)
		job.store.Exchange(hctx.Context(), h.Streams.BodyReader(hctx), h.Streams.Writer(w))
	}}, nil
}
