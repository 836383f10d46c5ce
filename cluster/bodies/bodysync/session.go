package bodysync

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"bsmtpd/cluster/disk/fulldisk"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

const (
	// The follower is ready after a round that took at most shortRound, because little mail can have arrived
	// meanwhile. It is also ready if the rounds have stopped getting shorter.
	shortRound = time.Second

	// A failed preparation is repeated with exponential backoff. One that lacks disk space is repeated as soon as
	// there is enough.
	minRetryDelay = time.Second
	maxRetryDelay = 30 * time.Second

	// Fetching leaves maxReserveBytes free, or the size of the disk divided by reserveDivisor if that is less.
	maxReserveBytes = 64 << 20
	reserveDivisor  = 16
)

// errOutdated means that the local chunks have changed, so the comparison must be repeated.
var errOutdated = errors.New("the state has changed during the comparison")

// session is the follower's work for one Attempt.
type session struct {
	Attempt
	f        *Follower
	ctx      context.Context
	cancel   context.CancelFunc
	lease    *time.Timer // calls expire
	progress tracker

	done     chan struct{} // closed when the result is known
	coverage Coverage      // valid after done, unless refusal is set
	refusal  error         // the node has diverged
}

// expire cancels a session whose leader has stopped asking for the result.
func (s *session) expire() {
	select {
	case <-s.done:
	default:
		s.cancel()
		text := fmt.Sprintf("the leader %s has stopped the transfer; it resumes when a leader can reach this node", s.Leader)
		s.progress.update(func(m *meter) { m.Cause, m.Stuck = CauseSource, text })
	}
}

// setStuck sets the cause in the status, and reports whether it is a new one. A canceled session keeps the cause that
// expire sets.
func (s *session) setStuck(cause Cause, text string) (changed bool) {
	s.progress.update(func(m *meter) {
		if s.ctx.Err() != nil {
			return
		}
		changed = m.Cause != cause
		m.Cause, m.Stuck = cause, text
	})
	return changed
}

// sourceError is a failed request to the leader.
type sourceError struct{ error }

// spaceError means that the disk is too full for the missing bodies.
type spaceError struct{ missing, need, free int64 }

func (e spaceError) Error() string {
	return fmt.Sprintf("not enough disk space: %s is free, but %s is needed to fetch %s of mail; free %s, and the transfer resumes by itself",
		mail.Size(e.free), mail.Size(e.need), mail.Size(e.missing), mail.Size(e.need-e.free))
}

// checkSpace returns a spaceError unless the disk can take the missing bytes, or does not report its size.
func (s *session) checkSpace(missing int64) error {
	disk, err := s.f.replica.DiskUsage()
	need := missing + int64(min(maxReserveBytes, disk.TotalBytes/reserveDivisor))
	if err != nil || disk.TotalBytes == 0 || missing == 0 || disk.AvailBytes >= uint64(need) {
		return nil
	}
	return spaceError{missing, need, int64(disk.AvailBytes)}
}

// run prepares the node for a snapshot, and retries until it succeeds or ctx is done.
func (s *session) run(ctx context.Context) {
	for delay := minRetryDelay; ctx.Err() == nil; {
		start, received := time.Now(), s.f.Received()
		err := s.prepare(ctx)
		if err == nil || s.refusal != nil {
			s.f.log.Debug("prepared for a snapshot", "bytes", s.f.Received()-received, "took", time.Since(start), "error", err)
			close(s.done)
			return
		}
		if s.f.Received() > received {
			delay = minRetryDelay
		}
		if ctx.Err() == nil {
			s.awaitRetry(ctx, err, delay)
		}
		delay = min(2*delay, maxRetryDelay)
	}
}

// awaitRetry reports a failure in the status, and waits until the next try is due.
func (s *session) awaitRetry(ctx context.Context, err error, delay time.Duration) {
	var space spaceError
	cause, text := CauseLocal, fmt.Sprintf("cannot use the state store; check the node's log output: %v", err)
	switch {
	case errors.Is(err, errOutdated):
		host.Sleep(ctx, minRetryDelay)
		return
	case errors.As(err, &space), fulldisk.IsFull(err):
		cause, text = CauseDiskSpace, err.Error()
	case errors.As(err, new(sourceError)):
		cause, text = CauseSource, fmt.Sprintf("cannot fetch mail from the leader %s; check that node and the network: %v", s.Leader, err)
	}
	if s.setStuck(cause, text) {
		s.f.log.Error("this node cannot catch up; retrying", "error", text)
		if cause == CauseDiskSpace {
			s.f.replica.ReclaimSpace()
		}
	}
	if space.missing == 0 {
		host.Sleep(ctx, delay)
		return
	}
	// The wait is limited, because the leader may delete some of the missing mail.
	for start := time.Now(); host.Sleep(ctx, minRetryDelay) == nil && time.Since(start) < maxRetryDelay; {
		if s.checkSpace(space.missing) == nil {
			return
		}
	}
}

// prepare fetches the missing chunks in rounds. The first round covers all bodies, and each later one those that
// are new or have been recalled from the object store.
func (s *session) prepare(ctx context.Context) error {
	applied := s.f.replica.Replay(ctx, s.Attempt)
	m, err := machine.Load(s.f.local.State)
	if err != nil {
		return err
	}
	gaps := &gaps{chunks: map[chunkID]bool{}, below: math.MaxUint64}
	var from, listed uint64
	for previous := time.Duration(math.MaxInt64); ; {
		start := time.Now()
		r := &round{session: s, applied: applied, stateIndex: m.Applied(), listed: listed, gaps: gaps}
		if err := r.run(ctx, chunkID{Body: from}); err != nil {
			return err
		}
		took := time.Since(start)
		if took <= shortRound || took >= previous {
			s.coverage = Coverage{Below: min(r.below, gaps.below), Staged: r.staged, Missing: slices.SortedFunc(maps.Keys(gaps.chunks), chunkID.compare), Listed: r.at.Index}
			return nil
		}
		previous, from, listed = took, slices.Min(append([]uint64{r.below}, r.staged...)), r.at.Index
	}
}

// gaps are the chunks that the follower could not get. The snapshot includes them, if only as lost.
type gaps struct {
	chunks map[chunkID]bool // at most maxExceptions
	below  uint64           // the lowest body of any other gap
}

func (g *gaps) add(id chunkID) {
	if len(g.chunks) < maxExceptions {
		g.chunks[id] = true
	} else {
		g.below = min(g.below, id.Body)
	}
}

// checkUnchanged returns errOutdated unless a state ends at the given entry. Applying entries or installing a
// snapshot can delete chunks that the comparison has found.
func checkUnchanged(state kv.Reader, index uint64) error {
	applied, err := machine.LoadApplied(state)
	if err == nil && applied != index {
		err = errOutdated
	}
	return err
}
