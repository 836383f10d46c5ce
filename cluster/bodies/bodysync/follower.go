package bodysync

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/disk/fulldisk"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// leaseTimeout is how long a follower keeps fetching after the leader's last request.
const leaseTimeout = 30 * time.Second

// Replica is the node on which a Follower runs.
type Replica interface {
	// AcceptsLeader reports whether the node may follow the leader of a term.
	AcceptsLeader(term uint64) bool

	// Replay applies the entries of the node's own log that it had applied before a crash, and returns the last.
	Replay(ctx context.Context, a Attempt) Position

	// Diverge stops the node because its entry at index conflicts with the leader's log, which contains leaderEntry.
	// It returns the error for the leader.
	Diverge(index uint64, a Attempt, leaderEntry Position) error

	// Write changes the state store in one transaction, during which no entry is applied.
	Write(change func(kv.Tx) error) error

	DiscardPrefetched() error          // see prefetch.Discard
	HasEntry(index uint64) bool        // reports whether the log or a retained segment contains an entry
	PeerNames() []string               // returns the other members
	DiskUsage() (vfs.DiskUsage, error) // of the data directory's file system
	ReclaimSpace()                     // starts to free unneeded files
}

// Follower fetches the bodies that its node lacks when the leader asks it to, and tracks the progress of the whole
// catch-up. The fetched chunks are its only durable state, so it resumes after a restart or a change of leader by
// comparing again.
type Follower struct {
	replica Replica
	local   *Server // reads this node's chunks
	client  Client
	log     *slog.Logger

	wake     chan struct{} // capacity 1; signaled when pending is set
	received atomic.Int64

	mu      sync.Mutex // guards the fields below and every tracker
	newest  Attempt
	session *session // serves newest; nil if it has been canceled
	pending *session // not yet started by Run
	status  *meter   // nil unless the node is catching up
}

// NewFollower returns a Follower, which needs a call of Run.
func NewFollower(replica Replica, local *Server, client Client, log *slog.Logger) *Follower {
	return &Follower{replica: replica, local: local, client: client, log: log, wake: make(chan struct{}, 1)}
}

// Run serves one Attempt at a time until ctx is done.
func (f *Follower) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-f.wake:
		}
		f.mu.Lock()
		s := f.pending
		f.pending = nil
		f.mu.Unlock()
		if s != nil {
			stop := context.AfterFunc(ctx, s.cancel)
			s.run(s.ctx)
			s.lease.Stop()
			stop()
		}
	}
}

// ServePrepare serves PathPrepare. It responds when the node is ready for the snapshot, or after pollInterval.
func (f *Follower) ServePrepare(w http.ResponseWriter, r *http.Request) {
	var a Attempt
	if !rpc.ReadRequest(w, r, &a, maxMessageBytes) {
		return
	}
	var s *session
	if f.replica.AcceptsLeader(a.Term) {
		s = f.sessionFor(a)
	}
	if s == nil {
		rpc.RespondError(w, mail.Fail(mail.Conflict, "the node has a newer leader, or is stopping"))
		return
	}
	timer := time.NewTimer(pollInterval)
	defer timer.Stop()
	var reply prepareReply
	select {
	case <-r.Context().Done():
	case <-timer.C:
	case <-s.done:
		if s.refusal != nil {
			rpc.RespondError(w, mail.Fail(mail.Conflict, s.refusal.Error()))
			return
		}
		reply.Coverage = &s.coverage
	}
	rpc.Respond(w, reply)
}

// sessionFor returns the session of an Attempt, which it starts if necessary, or nil for an outdated Attempt.
func (f *Follower) sessionFor(a Attempt) *session {
	f.mu.Lock()
	defer f.mu.Unlock()
	if a.before(f.newest) {
		return nil
	}
	if s := f.session; s != nil && s.Attempt == a && s.ctx.Err() == nil {
		s.lease.Reset(leaseTimeout)
		return s
	}
	s := &session{Attempt: a, f: f, done: make(chan struct{}), progress: f.restart(PhaseComparing, a.Leader)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.lease = time.AfterFunc(leaseTimeout, s.expire)
	f.newest, f.session, f.pending = a, s, s
	select {
	case f.wake <- struct{}{}:
	default:
	}
	return s
}

// reset cancels the session and clears the status. The caller must hold mu.
func (f *Follower) reset() {
	if s := f.session; s != nil {
		s.cancel()
		s.lease.Stop()
	}
	f.session, f.pending, f.status = nil, nil, nil
}

// restart is like reset, but begins a new status.
func (f *Follower) restart(phase Phase, source string) tracker {
	f.reset()
	f.status = &meter{Phase: phase, Source: source}
	return tracker{&f.mu, f.status}
}

// EntriesAccepted records that the node receives the log, which ends any catch-up.
func (f *Follower) EntriesAccepted() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reset()
}

// ReceiveSnapshot tracks the progress of a snapshot of the given size. The caller must read it through the returned
// reader, and pass the result of its installation to finish.
func (f *Follower) ReceiveSnapshot(leader string, size int64, r io.Reader) (tracked io.Reader, finish func(error)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	t := f.restart(PhaseState, leader)
	t.meter.start(time.Now(), size)
	return snapshotReader{r, t}, func(err error) {
		cause := CauseInstall
		if mail.KindOf(err) == mail.Limit || fulldisk.IsFull(err) {
			cause = CauseDiskSpace
		}
		t.update(func(m *meter) {
			if err != nil {
				m.Cause, m.Stuck = cause, fmt.Sprintf("cannot install the snapshot from node %s, which will send it again: %v", leader, err)
			} else if f.status == m {
				f.reset()
			}
		})
	}
}

// snapshotReader counts the bytes of a snapshot. The installation follows the last one.
type snapshotReader struct {
	r        io.Reader
	progress tracker
}

// Read implements io.Reader.
func (s snapshotReader) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	s.progress.update(func(m *meter) {
		if m.add(time.Now(), int64(n)); m.Done == m.Total {
			m.Phase = PhaseInstalling
		}
	})
	return n, err
}

// Progress returns the progress of the catch-up, or nil if there is none.
func (f *Follower) Progress() *Progress {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.status == nil {
		return nil
	}
	p := f.status.read(time.Now())
	return &p
}

// Received returns the number of body bytes that the Follower has fetched.
func (f *Follower) Received() int64 { return f.received.Load() }

// tracker updates one status of a Follower. Updates are invisible once the Follower has begun another status.
type tracker struct {
	mu    *sync.Mutex
	meter *meter
}

func (t tracker) update(change func(*meter)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change(t.meter)
}
