package cluster

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"bsmtpd/cluster/consensus/pacing"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// Limits on uncommitted proposals.
const (
	maxProposals     = 8192      // queued commands
	maxProposalBytes = 64 << 20  // total size of the queued commands
	fullBatchBytes   = 256 << 10 // a batch of this size takes no further commands
	maxStaging       = 16        // large bodies staged concurrently
)

// proposal is a command that is waiting to be committed. An empty command is a barrier; see Barrier.
type proposal struct {
	machine.Command
	done      chan machine.Reply // capacity 1, so that an abandoned proposal does not block its batch
	abandoned atomic.Bool        // the caller has stopped waiting
	reserved  int64              // bytes of proposer.byteBudget, held until the command is in a batch
	released  atomic.Bool        // the reserved bytes have been released
}

// proposer is the component of a Node that collects commands into batches, each of which becomes one log entry.
// New commands accumulate until the pacer allows the next batch. The busier the node is, the more commands share each
// RPC and fsync.
type proposer struct {
	*clockSync
	proposals    chan *proposal
	byteBudget   *semaphore.Weighted
	stagingSlots chan struct{} // semaphore with maxStaging slots
	pacer        *pacing.Pacer
	batcherStop  chan struct{} // closed to stop batchLoop
	batchWG      sync.WaitGroup

	outbox       *outbox
	seenBatches  batchCache
	pool         chunkPool // buffers for incoming bodies
	intakeCounts intakeCounters
	unmatched    unmatchedLogins
	ownSettings  ownSettings
	lagging      atomic.Bool   // see CheckLag
	lagWake      chan struct{} // capacity 1; signaled when lagging is set
}

// initProposer prepares the proposer for batchLoop. origin identifies this process in entry headers.
func (n *proposer) initProposer(origin uint64) {
	n.proposals, n.byteBudget = make(chan *proposal, maxProposals), semaphore.NewWeighted(maxProposalBytes)
	n.stagingSlots, n.pacer = make(chan struct{}, maxStaging), pacing.New()
	n.batcherStop, n.lagWake = make(chan struct{}), make(chan struct{}, 1)
	n.outbox = newOutbox(origin)
}

func (n *proposer) stopBatching() {
	close(n.batcherStop)
	n.batchWG.Wait()
}

var errStopping = &mail.Error{Kind: mail.Unavailable, Err: mail.ErrEnding}

// propose submits a command and waits until this node has applied it. After an error of kind Unavailable, the
// command may or may not have taken effect.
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
		return nil, mail.Failf(mail.Unavailable, "not committed in time, but the change may still take effect: %w", ctx.Err())
	case <-timeout.C:
		pr.abandoned.Store(true)
		return nil, mail.Failf(mail.Unavailable, "not committed within %s, but the change may still take effect%s", n.opts.ApplyTimeout, n.leaderHint())
	case <-n.failing:
		pr.abandoned.Store(true)
		return nil, mail.Failf(mail.Unavailable, "the spool has failed: %w", n.Failed())
	case <-n.departure.quorumLost:
		pr.abandoned.Store(true)
		return nil, errQuorumLost
	case <-n.batcherStop:
		n.releaseBudget(pr) // unblocks callers that wait for budget, so that they see the shutdown too
		return nil, errStopping
	}
}

// releaseBudget releases the byte budget of a proposal that has been batched or dropped. It is idempotent.
func (n *proposer) releaseBudget(pr *proposal) {
	if !pr.released.Swap(true) {
		n.byteBudget.Release(pr.reserved)
	}
}

func (n *proposer) batchLoop() {
	var next *proposal
	for {
		if next == nil {
			select {
			case next = <-n.proposals:
			case <-n.batcherStop:
				return
			}
		}
		if !n.pacer.Wait(n.batcherStop) {
			return
		}
		var proposals []*proposal
		if proposals, next = n.fillBatch(next); len(proposals) == 0 {
			continue
		}
		n.metrics.entryCommands.Observe(float64(len(proposals)))
		b := newBatch(proposals)
		finish, exclusive := n.pacer.Start(len(b.entry))
		commit := func() {
			defer finish()
			n.commitBatch(b)
		}
		if exclusive {
			commit()
		} else {
			n.batchWG.Go(commit)
		}
	}
}

// fillBatch returns next and as many queued proposals as fit into one batch. overflow is a dequeued proposal that
// did not fit, or nil.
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
		if len(n.proposals) == 0 {
			n.pacer.Linger()
		}
		select {
		case next = <-n.proposals:
		default:
			return proposals, nil
		}
	}
}

// dropIfAbandoned drops a proposal whose caller has stopped waiting, and reports whether it did. The SMTP client
// got a temporary failure and will resend the message, so committing the proposal would create a duplicate.
func (n *proposer) dropIfAbandoned(pr *proposal) bool {
	if !pr.abandoned.Load() {
		return false
	}
	n.releaseBudget(pr)
	return true
}

// Barrier waits until this node has applied everything that the cluster committed before the call. Later reads are
// at least as recent as the call.
func (n *proposer) Barrier(ctx context.Context) error {
	if err := n.Failed(); err != nil {
		return mail.Fail(mail.Unavailable, "the spool has failed: "+err.Error())
	}
	_, err := n.propose(ctx, machine.Command{})
	return err
}

// propose is the typed form of proposer.propose. It checks that all members support the command payload, proposes
// it with the body data, and returns the reply of type R.
func propose[R any](ctx context.Context, n *proposer, payload any, data ...[]byte) (R, error) {
	var zero R
	if err := n.Failed(); err != nil {
		return zero, mail.Fail(mail.Unavailable, "the spool has failed: "+err.Error())
	}
	if machine.IsNewMail(payload) {
		if err := n.CheckIntake(); err != nil {
			return zero, err
		}
	}
	if err := n.checkSupport(payload); err != nil {
		return zero, err
	}
	if sign := n.opts.SignNotice; sign != nil && len(data) == 1 && len(data[0]) > 0 { // only SMTP mail comes in pieces
		var signed []byte
		payload, signed = machine.PrependToNotice(payload, data[0], func() string { return sign(ctx, data[0]) })
		data = [][]byte{signed}
	}
	c, err := machine.NewCommand(payload, data...)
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

// chunkPool recycles buffers for bodies that are being proposed. A buffer may be put back only after the command's
// reply has arrived, which proves that it has been copied into the entry.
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

// read returns the next n bytes of body, at most spool.ChunkBytes. It borrows them if possible, and otherwise copies
// them to a buffer. release may be called only after the command's reply has arrived.
func (p *chunkPool) read(body io.Reader, n int) (data [][]byte, release func(), err error) {
	if lender, ok := body.(intake.Lender); ok {
		data, release, err = lender.Lend(n)
	} else {
		buf := p.get(n)
		data, release = [][]byte{*buf}, func() { p.put(buf) }
		_, err = io.ReadFull(body, *buf)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read the message: %w", err)
	}
	return data, release, nil
}

// stage writes a body to the log, one chunk at a time. At most maxStaging bodies are staged concurrently, because
// hundreds at once would all time out and none would be stored.
func (n *proposer) stage(ctx context.Context, size int64, body io.Reader) (spool.BodyID, error) {
	select {
	case n.stagingSlots <- struct{}{}:
		defer func() { <-n.stagingSlots }()
	case <-ctx.Done():
		return 0, mail.Fail(mail.Limit, "too many large messages are waiting to be stored; try again later")
	}
	var id spool.BodyID
	for number := 0; size > 0; number++ {
		length := min(size, spool.ChunkBytes)
		chunk, release, err := n.pool.read(body, int(length))
		if err != nil {
			return 0, err
		}
		size -= length
		s, err := propose[spool.StageResult](ctx, n, spool.Stage{Body: id, N: number}, chunk...)
		if err != nil {
			return 0, err
		}
		release()
		id = s.Body
	}
	return id, nil
}
