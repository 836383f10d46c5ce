package servercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/remote"
)

// jobCancelTimeout is how long an interrupted command waits for the server to end its job.
const jobCancelTimeout = 5 * time.Second

type eventFunc = func(wire.BackupEvent) error

// serverJob is a backup job that the server runs for this command.
type serverJob struct {
	app    *cli.App
	client *client.Client
	store  objstore.Store // served to the job; nil if it uses the server's repository

	onResult eventFunc // receives each result; may be nil
}

func newServerJob(a *cli.App, store objstore.Store) (*serverJob, error) {
	cl, err := a.Client()
	return &serverJob{app: a, client: cl, store: store}, err
}

func (j *serverJob) source() (s wire.BackupSource) {
	if j.store != nil {
		s.ClientRepo = j.store.String()
	}
	return s
}

// run starts the job with call, and returns its last result. When ctx is canceled, it asks the server to stop the job
// and keeps serving the store meanwhile, so that the job can release its lock and report what it has done.
func (j *serverJob) run(ctx context.Context, call func(context.Context, eventFunc) error) (last wire.BackupEvent, err error) {
	if err := ctx.Err(); err != nil {
		return last, err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	session, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(jobCancelTimeout, end) })()

	progress := backupProgress(j.app)
	err = call(session, func(e wire.BackupEvent) error {
		switch {
		case e.Job != "":
			wg.Go(func() { j.cancelWith(ctx, session, e.Job) })
			wg.Go(func() { j.serveStore(session, e.Job) })
		case e.Progress != nil:
			progress(*e.Progress)
		default:
			clearProgress(j.app)
			if last = e; j.onResult != nil {
				return j.onResult(e)
			}
		}
		return nil
	})
	clearProgress(j.app)
	return last, err
}

func (j *serverJob) cancelWith(ctx, session context.Context, id string) {
	select {
	case <-ctx.Done():
		j.client.CancelBackupJob(session, id) // otherwise the end of the session cancels it
	case <-session.Done():
	}
}

// serveStore performs the job's operations on the repository. If that fails, the job reports the error.
func (j *serverJob) serveStore(ctx context.Context, id string) {
	if j.store != nil {
		remote.Serve(ctx, j.store, func(ctx context.Context, request []byte) (io.ReadCloser, error) {
			return j.client.ExchangeBackupStore(ctx, id, request)
		})
	}
}

// suggestOffline adds advice to a connection error, for a command that also works without a server.
func suggestOffline(err error) error {
	if opErr, ok := errors.AsType[*net.OpError](err); ok && opErr.Op == "dial" {
		return fmt.Errorf("%w\nwithout a running server, name the repository with --repo or --config", err)
	}
	return err
}

// errOrNoResult returns the error of a job that has produced no result.
func errOrNoResult(err error) error {
	if err == nil {
		return errors.New("the server returned no result; it may be running a different version")
	}
	return err
}
