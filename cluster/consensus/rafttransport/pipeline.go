package rafttransport

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// MinPipelineRoundTrip is the lowest round-trip time at which requests to a follower are pipelined. A nearer
	// follower gets one request at a time, so that more entries share each request and fsync.
	MinPipelineRoundTrip = 2 * time.Millisecond

	// MaxRPCsInFlight is the limit on unanswered requests in a pipeline, and the value to use for the field of
	// raft.NetworkTransportConfig.
	MaxRPCsInFlight = 64
)

// Guard is called before each AppendEntries request. If it returns an error, the request is not sent. Otherwise
// onResponse is called with the outcome, before Raft sees it. That call may be skipped if the pipeline has ended.
type Guard func(id raft.ServerID, args *raft.AppendEntriesRequest) (onResponse func(*raft.AppendEntriesResponse, error), err error)

// pipeline sends a follower further requests while earlier ones are unanswered. It corrects two problems of Raft's
// own pipeline, which it wraps:
//
//   - Raft stops reading responses after a rejection, while its sender may wait forever for them to be read
//     (hashicorp/raft issue 612). Here the first failure ends the pipeline and wakes the sender. Raft then returns to
//     single requests, which find the cause.
//   - A follower syncs its disk once for each request, so with a fixed limit, requests would pile up at a slow
//     follower. Here the limit, or window, is the number that the follower can handle in one round trip.
type pipeline struct {
	inner     raft.AppendPipeline
	id        raft.ServerID
	guard     Guard
	idle      *idleFollowers
	roundTrip func() time.Duration

	requests  chan request // sent and not yet answered, oldest first
	inFlight  atomic.Int64
	window    atomic.Int64
	answered  chan struct{} // capacity 1; signaled after each response
	responses chan raft.AppendFuture
	ended     chan struct{}
	end       func() // closes ended

	// Only receiveLoop uses the fields below.
	lastResponse time.Time
	serviceTime  time.Duration // moving average of the time that a request with entries occupies the link and follower
}

// request is an unanswered request in a pipeline.
type request struct {
	sent       time.Time
	onResponse func(*raft.AppendEntriesResponse, error)
}

// AppendEntriesPipeline implements raft.Transport. It always refuses; use Pipeline, which requires a Guard.
func (t *Transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// Pipeline opens a pipeline to a distant follower, and calls guard for each request. For any other follower it returns
// raft.ErrPipelineReplicationNotSupported, and Raft tries again after its next successful request. That makes
// it the place to pause replication to an idle follower.
func (t *Transport) Pipeline(id raft.ServerID, target raft.ServerAddress, guard Guard) (raft.AppendPipeline, error) {
	if rtt, known := t.roundTrips.get(id); rtt < MinPipelineRoundTrip {
		if known {
			t.idle.pause(id, t.closed)
		}
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	inner, err := t.NetworkTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	return newPipeline(inner, id, guard, &t.idle, func() time.Duration { return t.RoundTrip(id) }), nil
}

func newPipeline(inner raft.AppendPipeline, id raft.ServerID, guard Guard, idle *idleFollowers, roundTrip func() time.Duration) *pipeline {
	p := &pipeline{inner: inner, id: id, guard: guard, idle: idle, roundTrip: roundTrip, requests: make(chan request, MaxRPCsInFlight),
		answered: make(chan struct{}, 1), responses: make(chan raft.AppendFuture), ended: make(chan struct{})}
	p.end = sync.OnceFunc(func() { close(p.ended) })
	p.window.Store(1)
	go p.receiveLoop()
	return p
}

// AppendEntries implements raft.AppendPipeline. It waits for the window after sending and not before, so that Raft's
// next request includes the entries that have arrived meanwhile.
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	select {
	case <-p.ended:
		return nil, raft.ErrPipelineShutdown
	default:
	}
	onResponse, err := p.guard(p.id, args)
	if err != nil {
		return nil, err
	}
	p.idle.sending(p.id, args)
	p.inFlight.Add(1)
	p.requests <- request{time.Now(), onResponse}
	future, err := p.inner.AppendEntries(args, resp)
	for err == nil && p.inFlight.Load() >= p.window.Load() {
		select {
		case <-p.answered:
		case <-p.ended:
			return future, nil
		}
	}
	if err == nil {
		p.idle.pause(p.id, p.ended)
	}
	return future, err
}

// receiveLoop passes responses to Raft, up to and including the first failure.
func (p *pipeline) receiveLoop() {
	defer p.end()
	for {
		var future raft.AppendFuture
		select {
		case future = <-p.inner.Consumer():
		case <-p.ended:
			return
		}
		req, args, resp, err := <-p.requests, future.Request(), future.Response(), future.Error()
		req.onResponse(resp, err)
		if err != nil { // Raft ignores the error, and would use a partly decoded response
			*resp = raft.AppendEntriesResponse{}
		}
		p.adjustWindow(req.sent, len(args.Entries) > 0)
		select {
		case p.responses <- future:
		case <-p.ended:
			return
		}
		if !resp.Success || resp.Term > args.Term {
			return
		}
		p.inFlight.Add(-1)
		select {
		case p.answered <- struct{}{}:
		default:
		}
	}
}

// adjustWindow updates the window after a response. A follower handles one request at a time, so it began this one
// when the request arrived or when it had answered the previous one, whichever was later.
func (p *pipeline) adjustWindow(sent time.Time, hadEntries bool) {
	now, rtt := time.Now(), p.roundTrip()
	took := max(time.Microsecond, min(now.Sub(sent)-rtt, now.Sub(p.lastResponse)))
	if p.lastResponse = now; !hadEntries {
		return
	}
	if p.serviceTime == 0 {
		p.serviceTime = took
	}
	p.serviceTime += (took - p.serviceTime) / 8
	// The inner pipeline must never block, and holds two requests fewer than its limit in its channel.
	p.window.Store(min(1+int64(rtt/p.serviceTime), MaxRPCsInFlight-2))
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close implements raft.AppendPipeline.
func (p *pipeline) Close() error {
	p.end()
	return p.inner.Close()
}
