package cluster

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// Bounds of what waits to be agreed on.
const (
	maxProposals     = 8192      // commands
	maxProposalBytes = 64 << 20  // and their bytes together
	maxInFlight      = 8         // batches between the proposer and their end
	largeBatchBytes  = 64 << 10  // bytes from which on a batch does not hold up the next
	fullBatchBytes   = 256 << 10 // bytes from which on nothing is added to it
	maxStaging       = 16        // large bodies on their way at one time
)

// proposal is one command on its way into the log, or none: see Barrier.
type proposal struct {
	machine.Command
	done      chan machine.Reply // 1 deep: whoever gave up waiting does not block the rest
	abandoned atomic.Bool        // nobody waits for it any more
	reserved  int64              // of proposer.room; it is held until the command is in a batch
	released  atomic.Bool        // and was given back
}

// proposer gathers commands into batches, each of which becomes an entry. While a
// small batch is on its way, or maxInFlight large ones are, the commands that come
// meanwhile share the next: the busier the node, the more commands an entry carries,
// and the more a call and an fsync are worth.
type proposer struct {
	*clockSync
	proposals     chan *proposal
	byteBudget    *semaphore.Weighted
	stagingSlots  chan struct{} // slots of maxStaging
	inFlightSlots chan struct{} // slots of maxInFlight
	batcherStop   chan struct{} // closed when no more are gathered
	batchWG       sync.WaitGroup

	outbox       *outbox
	inbox        inbox
	pool         chunkPool // for bodies on their way in
	intakeCounts intakeCounters
	lagging      atomic.Bool   // see Behind
	lagWake      chan struct{} // 1 deep: behind was set
}

// initProposer makes a proposer that gather can begin with. origin is the process.
func (n *proposer) initProposer(origin uint64) {
	n.proposals, n.byteBudget = make(chan *proposal, maxProposals), semaphore.NewWeighted(maxProposalBytes)
	n.stagingSlots, n.inFlightSlots = make(chan struct{}, maxStaging), make(chan struct{}, maxInFlight)
	n.batcherStop, n.lagWake = make(chan struct{}), make(chan struct{}, 1)
	n.outbox = newOutbox(origin)
}

func (n *proposer) stopBatching() {
	close(n.batcherStop)
	n.batchWG.Wait()
}

var errStopping = &mail.Error{Kind: mail.Unavailable, Err: mail.ErrEnding}

// propose brings a command into the log and waits until it was applied here. An error
// of Kind Unavailable leaves open whether it was.
func (n *proposer) propose(ctx context.Context, c machine.Command) (any, error) {
	size := int64(c.Size())
	if !n.byteBudget.TryAcquire(size) {
		ctx, cancel := context.WithTimeout(ctx, n.opts.ApplyTimeout)
		defer cancel()
		if err := n.byteBudget.Acquire(ctx, size); err != nil {
			return nil, mail.Fail(mail.Limit, "too many changes are waiting to be committed; try again later")
		}
	}
	pr := &proposal{Command: c, done: make(chan machine.Reply, 1), reserved: size}
	select {
	case n.proposals <- pr:
	default:
		n.releaseBudget(pr)
		return nil, mail.Fail(mail.Limit, "too many changes are waiting to be committed; try again later")
	}
	timeout := time.NewTimer(n.opts.ApplyTimeout)
	defer timeout.Stop()
	select {
	case r := <-pr.done:
		return r.Value, r.Err
	case <-ctx.Done():
		pr.abandoned.Store(true)
		return nil, &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("not committed in time, but the change may still take effect: %w", ctx.Err())}
	case <-timeout.C:
		pr.abandoned.Store(true)
		return nil, mail.Fail(mail.Unavailable, fmt.Sprintf("not committed within %s, but the change may still take effect%s", n.opts.ApplyTimeout, n.leaderHint()))
	case <-n.failing:
		pr.abandoned.Store(true)
		return nil, &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("the spool has failed: %w", n.Failed())}
	case <-n.departure.quorumLost:
		pr.abandoned.Store(true)
		return nil, errQuorumLost
	case <-n.batcherStop:
		n.releaseBudget(pr) // others wait for the room, and must hear of the end too
		return nil, errStopping
	}
}

// releaseBudget gives back the room of a command that is in a batch, or will be in none.
func (n *proposer) releaseBudget(pr *proposal) {
	if !pr.released.Swap(true) {
		n.byteBudget.Release(pr.reserved)
	}
}

func (n *proposer) batchLoop() {
	var overflow *proposal
	for {
		select {
		case n.inFlightSlots <- struct{}{}:
		case <-n.batcherStop:
			return
		}
		var proposals []*proposal
		for len(proposals) == 0 {
			first := overflow
			if first == nil {
				select {
				case first = <-n.proposals:
				case <-n.batcherStop:
					return
				}
			}
			proposals, overflow = n.fillBatch(first)
		}
		n.metrics.entryCommands.Observe(float64(len(proposals)))
		b := newBatch(proposals)
		if len(b.entry) < largeBatchBytes { // it took all who waited
			n.commitBatch(b)
			<-n.inFlightSlots
			continue
		}
		n.batchWG.Go(func() {
			n.commitBatch(b)
			<-n.inFlightSlots
		})
	}
}

// fillBatch gives a proposal and those that wait behind it, as many as a batch takes. over
// had no room in it any more.
func (n *proposer) fillBatch(next *proposal) (proposals []*proposal, overflow *proposal) {
	for size := machine.HeaderBytes; ; {
		if !n.dropIfAbandoned(next) {
			if len(proposals) > 0 && size+next.Size() > machine.MaxEntryBytes {
				return proposals, next
			}
			proposals, size = append(proposals, next), size+next.Size()
			n.releaseBudget(next)
		}
		if size >= fullBatchBytes || len(proposals) >= machine.MaxCommands {
			return proposals, nil
		}
		select {
		case next = <-n.proposals:
		default:
			return proposals, nil
		}
	}
}

// dropIfAbandoned reports a command whose proposer was told that it was not committed in
// time, and leaves it out: a sender who was told so sends his mail again, and it
// would arrive twice.
func (n *proposer) dropIfAbandoned(pr *proposal) bool {
	if !pr.abandoned.Load() {
		return false
	}
	n.releaseBudget(pr)
	return true
}

// Barrier returns when everything that was committed in the cluster before the call is
// applied here: what is read after it is not older than the call.
func (n *proposer) Barrier(ctx context.Context) error {
	if err := n.Failed(); err != nil {
		return mail.Fail(mail.Unavailable, "the spool has failed: "+err.Error())
	}
	_, err := n.propose(ctx, machine.Command{})
	return err
}

// propose is the typed door: fields are a command's, R is its reply.
func propose[R any](ctx context.Context, n *proposer, payload any, data []byte) (R, error) {
	var zero R
	if err := n.Failed(); err != nil {
		return zero, mail.Fail(mail.Unavailable, "the spool has failed: "+err.Error())
	}
	if err := n.checkSupport(payload); err != nil {
		return zero, err
	}
	switch payload.(type) {
	case spool.Enqueue, machine.EnqueueFiltered, machine.EnqueueRelayed, machine.EnqueuePickup, machine.EnqueueMirrored, machine.EnqueueWithRules, machine.Resend, folders.Append, spool.Stage,
		machine.Screened[machine.EnqueueMirrored], machine.Screened[machine.Resend], machine.Screened[spool.Enqueue]:
		if err := n.CheckLag(); err != nil {
			return zero, err
		}
	}
	c, err := machine.NewCommand(payload, data)
	if err != nil {
		return zero, err
	}
	v, err := n.propose(ctx, c)
	if err != nil {
		return zero, err
	}
	r, ok := v.(R)
	if !ok {
		return zero, fmt.Errorf("cluster: command %T returned an unexpected %T", payload, v)
	}
	return r, nil
}

// chunkPool keeps memory for bodies on their way into an entry. It is given back
// only when a command was answered: then it has been copied into its entry.
type chunkPool struct{ small, large sync.Pool }

const smallChunkBytes = 8 << 10

func (p *chunkPool) get(n int) *[]byte {
	pool, size := &p.small, smallChunkBytes
	if n > smallChunkBytes {
		pool, size = &p.large, spool.ChunkBytes
	}
	b, _ := pool.Get().(*[]byte)
	if b == nil {
		b = new([]byte)
		*b = make([]byte, size)
	}
	*b = (*b)[:n]
	return b
}

func (p *chunkPool) put(b *[]byte) {
	if cap(*b) > smallChunkBytes {
		p.large.Put(b)
	} else {
		p.small.Put(b)
	}
}

// Enqueue keeps a message whose body is read from body, exactly m.Size bytes. It
// returns after the message was committed and applied. A large body is staged in
// chunks first.
func (n *proposer) Enqueue(ctx context.Context, m spool.Enqueue, body io.Reader) (spool.EnqueueResult, error) {
	return n.proposeMessage(ctx, m, body, func(m spool.Enqueue) any { return m })
}

// proposeMessage proposes a message; command makes what is proposed, when it is known where the body is.
func (n *proposer) proposeMessage(ctx context.Context, m spool.Enqueue, body io.Reader, command func(spool.Enqueue) any) (spool.EnqueueResult, error) {
	return n.withBody(ctx, m, body, func(m spool.Enqueue, data []byte) (spool.EnqueueResult, error) {
		return propose[spool.EnqueueResult](ctx, n, command(m), data)
	})
}

// withBody reads or stages a message's body, then calls store to propose the message. beside is nil if the body is staged.
func (n *proposer) withBody(ctx context.Context, m spool.Enqueue, body io.Reader, store func(m spool.Enqueue, data []byte) (spool.EnqueueResult, error)) (spool.EnqueueResult, error) {
	m.Staged = 0
	if m.Size <= spool.ChunkBytes {
		buf := n.pool.get(int(m.Size))
		if _, err := io.ReadFull(body, *buf); err != nil {
			return spool.EnqueueResult{}, fmt.Errorf("read the message: %w", err)
		}
		defer n.intakeCounts.begin(1)()
		res, err := store(m, *buf)
		if err == nil {
			n.pool.put(buf)
		}
		return res, err
	}
	staged, err := n.stage(ctx, m.Size, body)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	m.Staged = staged
	defer n.intakeCounts.begin(1)()
	return store(m, nil)
}

// stage brings a body into the log, one chunk after the other. Bodies take turns:
// hundreds at the same time would all be too late, and none of them be stored.
func (n *proposer) stage(ctx context.Context, size int64, body io.Reader) (spool.BodyID, error) {
	select {
	case n.stagingSlots <- struct{}{}:
		defer func() { <-n.stagingSlots }()
	case <-ctx.Done():
		return 0, mail.Fail(mail.Limit, "too many large messages are waiting to be stored; try again later")
	}
	var id spool.BodyID
	for number := 0; size > 0; number++ {
		chunk := n.pool.get(int(min(size, spool.ChunkBytes)))
		if _, err := io.ReadFull(body, *chunk); err != nil {
			return 0, fmt.Errorf("read the message: %w", err)
		}
		size -= int64(len(*chunk))
		s, err := propose[spool.StageResult](ctx, n, spool.Stage{Body: id, N: number}, *chunk)
		if err != nil {
			return 0, err
		}
		n.pool.put(chunk)
		id = s.Body
	}
	return id, nil
}
