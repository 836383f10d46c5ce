package session

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

// RemoteBodies loads the bodies that are in the object store into this node's cache.
type RemoteBodies interface {
	IsRemote(id spool.BodyID) bool
	// Prefetch starts loading bodies, in order. It does not block.
	Prefetch(ids []spool.BodyID)
	// Load waits until reading a body will probably not block. If ctx ends first, loading continues.
	Load(ctx context.Context, id spool.BodyID) error
	// IsLoaded reports whether Load would return immediately and without an error.
	IsLoaded(id spool.BodyID) bool
	// IsFailing reports whether the store is known to be unavailable.
	IsFailing() bool
}

const (
	prefetchMessages = 512     // how far the feeder prefetches
	prefetchBytes    = 8 << 20 // likewise
	maxLoadedBytes   = 4 << 20 // total size of the loaded bodies that wait for a worker
	maxLateMessages  = 100_000 // see remoteLoader.late

	// A body is expected within normalLoadTime, plus its size at normalLoadRate. Once the loads of an attempt have taken
	// MaxStoreDelay longer than expected, local mail no longer waits for them.
	normalLoadTime = 250 * time.Millisecond
	normalLoadRate = 4 << 20 // bytes per second
	MaxStoreDelay  = 3 * time.Second

	lateLoadTimeout  = time.Minute            // after which a late message is deferred
	loadPollInterval = 100 * time.Millisecond // how often a load checks for new mail and for the end of the session
)

var errLoadInterrupted = errors.New("the load was interrupted")

// remoteLoader is the part of a feeder that loads bodies from the object store. A message goes to the workers only
// once its body is cached, so that a connection does not wait for the store in the middle of a transaction.
type remoteLoader struct {
	f      *feeder
	bodies RemoteBodies // nil if all bodies are local

	// Most attempts find the server offline, so nothing is loaded until a worker has connected.
	connWanted  chan struct{} // closed at the first remote message; the first worker then connects without a job
	connSettled chan struct{} // closed when needsBodies is final
	needsBodies bool          // false if all mail fails without a connection
	settleOnce  sync.Once

	prefetched [2]prefetchRange // by sizeOrder.classOf, because the classes are emitted at different times

	loadedBytes atomic.Int64  // total size of the jobs in the pool that have a remote body
	taken       chan struct{} // signals that loadedBytes has decreased

	// late holds the remote messages since the store failed or became slow. Local mail overtakes them.
	late           []lateMessage
	latePrefetched int           // leading entries of late that were prefetched
	delay          time.Duration // see MaxStoreDelay
}

// prefetchRange is how far the queue has been prefetched.
type prefetchRange struct {
	last     mail.ID
	refillAt mail.ID // the message that triggers more prefetching
}

// lateMessage is a message that waits for the object store.
type lateMessage struct {
	messageRef
	body  spool.BodyID
	noted bool // its record already shows the outage
}

func newRemoteLoader(f *feeder) *remoteLoader {
	return &remoteLoader{f: f, bodies: f.a.deps.RemoteBodies,
		connWanted: make(chan struct{}), connSettled: make(chan struct{}), taken: make(chan struct{}, 1)}
}

// settle records whether the jobs of this attempt will be sent. Only the first call counts.
func (l *remoteLoader) settle(needsBodies bool) {
	l.settleOnce.Do(func() {
		l.needsBodies = needsBodies
		close(l.connSettled)
	})
}

// isInUse reports whether the attempt has reached a message with a remote body.
func (l *remoteLoader) isInUse() bool { return isClosed(l.connWanted) }

// emit emits a message with a remote body for the recipients to, or adds it to the late messages. It returns false if
// the attempt must end.
func (l *remoteLoader) emit(m *spool.Message, to []spool.Recipient) bool {
	if !l.isInUse() {
		if l.f.a.cause.Properties().Online {
			l.prefetchQueue(m)
		}
		close(l.connWanted)
		if !l.await(l.connSettled) {
			return false
		}
	}
	if !l.needsBodies {
		return l.f.emitJobs(m, to, false)
	}
	if len(l.late) == 0 {
		if !l.awaitRoom() {
			return false
		}
		l.prefetchQueue(m)
		expected, start := normalLoadTime+time.Duration(min(m.Size, maxLoadedBytes))*time.Second/normalLoadRate, time.Now()
		err := l.load(m.Body, expected+max(0, MaxStoreDelay-l.delay), false)
		if l.delay += max(0, time.Since(start)-expected); err == nil {
			return l.f.emitJobs(m, to, true)
		}
	}
	l.late = append(l.late, lateMessage{refTo(m, to), m.Body, showsFault(m, to, fault.ObjectStore, l.f.a.deps.Now())})
	return len(l.late) < maxLateMessages || l.emitLate(false)
}

// await waits for a signal. It returns false if the attempt must end.
func (l *remoteLoader) await(signal <-chan struct{}) bool {
	select {
	case <-signal:
		return true
	case <-l.f.ctx.Done():
	case <-l.f.a.control.halted():
	}
	return false
}

// awaitRoom waits until the workers have taken enough loaded bodies, which the cache would otherwise evict. It returns
// false if the attempt must end.
func (l *remoteLoader) awaitRoom() bool {
	for l.loadedBytes.Load() >= maxLoadedBytes {
		if !l.await(l.taken) {
			return false
		}
	}
	return true
}

// release stops counting the body of j in loadedBytes.
func (l *remoteLoader) release(j *job) {
	if j.loadedBytes == 0 {
		return
	}
	l.loadedBytes.Add(-j.loadedBytes)
	j.loadedBytes = 0
	signal(l.taken)
}

// load waits at most timeout for a body. It returns errLoadInterrupted if the attempt must end or, with yield, if there
// is new mail.
//
// It calls Load only once. A crowded cache evicts the body between two calls, so that repeated calls might never succeed.
func (l *remoteLoader) load(id spool.BodyID, timeout time.Duration, yield bool) error {
	if l.bodies.IsLoaded(id) { // the usual case, which needs no goroutine or timers
		return nil
	}
	ctx, cancel := context.WithTimeout(l.f.ctx, timeout)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- l.bodies.Load(ctx, id) }()
	poll := time.NewTicker(loadPollInterval)
	defer poll.Stop()
	for {
		select {
		case err := <-result:
			if errors.Is(err, context.Canceled) && l.f.ctx.Err() == nil { // the node is shutting down
				l.f.a.control.halt()
			}
			if err != nil && l.f.mustEnd() {
				return errLoadInterrupted
			}
			return err
		case <-poll.C:
			yields := yield && l.f.hasNewMail()
			if l.f.mustEnd() || yields {
				cancel()
				<-result
				return errLoadInterrupted
			}
		}
	}
}

// prefetchQueue keeps the messages from first on prefetched. It works in batches, so that neighbors in a pack share a
// request.
func (l *remoteLoader) prefetchQueue(first *spool.Message) {
	class := l.f.sizes.classOf(first.Size)
	done := &l.prefetched[class]
	if first.ID < done.refillAt {
		return
	}
	a := l.f.a
	var bodies []spool.BodyID
	count, size := 0, int64(0)
	for m := range a.deps.State.Messages(a.queue, first.ID-1, new(error)) { // the feeder reports errors when it gets there
		if count < prefetchMessages/2 && size < prefetchBytes/2 {
			done.refillAt = m.ID + 1
		}
		fillDeferrals(&m)
		isDue := slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return a.rules.readiness(&m, &r) <= optional })
		if l.f.sizes.classOf(m.Size) == class {
			size += m.Size
			if m.ID > done.last && m.Hold == nil && isDue {
				bodies = append(bodies, m.Body)
				done.last = m.ID
			}
		}
		count++
		if count == prefetchMessages || size >= prefetchBytes {
			break
		}
	}
	l.bodies.Prefetch(bodies)
}

// prefetchLate is like prefetchQueue for the late messages.
func (l *remoteLoader) prefetchLate() {
	end, size, prefetched := 0, int64(0), int64(0)
	for ; end < min(len(l.late), prefetchMessages) && size < prefetchBytes; end++ {
		if size += l.late[end].size; end < l.latePrefetched {
			prefetched = size
		}
	}
	if l.latePrefetched > end/2 && prefetched > size/2 {
		return
	}
	var bodies []spool.BodyID
	for ; l.latePrefetched < end; l.latePrefetched++ {
		bodies = append(bodies, l.late[l.latePrefetched].body)
	}
	l.bodies.Prefetch(bodies)
}

// emitLate emits or defers the late messages. With yield, it returns early if there is new mail. It returns false if
// the attempt must end.
func (l *remoteLoader) emitLate(yield bool) bool {
	for len(l.late) > 0 {
		if l.f.mustEnd() || !l.awaitRoom() {
			return false
		}
		if !l.bodies.IsFailing() {
			l.prefetchLate()
		}
		next := l.late[0]
		err := l.load(next.body, lateLoadTimeout, yield)
		if err == errLoadInterrupted {
			return !l.f.mustEnd()
		}
		if !l.finishLate(next, err) {
			return false
		}
		l.late, l.latePrefetched = l.late[1:], max(0, l.latePrefetched-1)
		if yield && len(l.late) > 0 && l.f.hasNewMail() {
			return true
		}
	}
	return true
}

// finishLate emits a late message, or defers it if loadErr is not nil. It returns false if the attempt must end.
func (l *remoteLoader) finishLate(late lateMessage, loadErr error) bool {
	a := l.f.a
	if loadErr != nil && late.noted {
		a.results.recordStoreFault(fault.ObjectStore, loadErr)
		return true
	}
	m, to, ok := l.f.reread(late.messageRef)
	switch {
	case len(to) == 0:
		return ok
	case loadErr == nil:
		return l.f.emitJobs(&m, to, true)
	}
	for part := range slices.Chunk(to, maxJobRecipients) {
		a.results.deferRemote(&job{msg: m, to: part}, loadErr)
	}
	return true
}

// abandonLate leaves the remaining late messages to the next session.
func (l *remoteLoader) abandonLate() {
	for _, m := range l.late {
		l.f.a.status.recordUnanswered(m.id)
	}
}
