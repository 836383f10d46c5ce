package delivery

import (
	"context"

	"bsmtpd/mail"
)

// assignmentRequest passes an Assignment from the leader to this node's scheduler loop.
type assignmentRequest struct {
	Assignment
	reply   chan error    // capacity 1; receives nil if the session is running
	started chan struct{} // closed when the claim is granted or denied
	report  chan Report   // capacity 1
}

// Serve runs a session that the leader has assigned to this node, just like a locally scheduled one, and waits for
// it to end. It calls onClaim when the claim is granted or denied. If ctx is canceled, the session continues,
// because its claim is in the replicated state.
//
// An error that wraps ErrNotStarted means that no session was started. Its kind is mail.Limit if this node has no
// free slot.
func (p *Pusher) Serve(ctx context.Context, a Assignment, onClaim func()) (Report, error) {
	stopped := p.stopped.Load()
	if stopped == nil {
		return Report{}, NotStarted(mail.Unavailable, "the node is starting")
	}
	req := &assignmentRequest{a, make(chan error, 1), make(chan struct{}), make(chan Report, 1)}
	select {
	case p.assignments <- req:
	case <-*stopped:
		return Report{}, NotStarted(mail.Unavailable, "the node is stopping")
	case <-ctx.Done():
		return Report{}, NotStarted(mail.Unavailable, "the request was canceled")
	}
	if err := <-req.reply; err != nil {
		return Report{}, err
	}
	started := req.started
	for {
		select {
		case <-started:
			onClaim()
			started = nil
		case r := <-req.report:
			return r, nil
		case <-ctx.Done():
			return Report{}, context.Cause(ctx)
		}
	}
}

// Capacity returns this node's capacity for sessions assigned by the leader.
func (p *Pusher) Capacity() Capacity {
	accepting := false
	if stopped := p.stopped.Load(); stopped != nil && !p.paused.Load() {
		select {
		case <-*stopped:
		default:
			accepting = true
		}
	}
	dialing, backgroundDialing := p.dialWaiters.releasedSlots()
	return Capacity{Sessions: p.conf.Load().Sessions, Dialing: dialing, BackgroundDialing: backgroundDialing, Accepting: accepting}
}

// slots returns the current limit on this node's sessions, including sessions that released their slots while
// connecting.
func (p *Pusher) slots() int {
	dialing, _ := p.dialWaiters.releasedSlots()
	return p.conf.Load().Sessions + dialing
}

// handleAssignment starts the session that the leader has requested. If this node already has a session for the
// queue, assigned by a previous leader, the request waits for that session instead.
func (p *Pusher) handleAssignment(ctx context.Context, req *assignmentRequest) {
	s := p.sessions[req.Queue]
	switch {
	case isLeaderTerm(p.requestedTerm.Load()):
		req.reply <- NotStarted(mail.Conflict, "this node is the leader and schedules its own deliveries")
		return
	case s != nil:
	case p.paused.Load():
		req.reply <- NotStarted(mail.LowSpace, "the node's disk is nearly full")
		return
	case len(p.sessions) >= p.slots():
		req.reply <- NotStarted(mail.Limit, "the node has no free delivery slots")
		return
	default:
		dest, _ := p.destination(req.Queue)
		s = p.startSession(ctx, planItem{Queue: req.Queue, Cause: req.Cause, Dest: dest, MaxConns: req.MaxConns, SkipReason: req.SkipReason})
	}
	p.backlog.Store(req.Backlog)
	req.reply <- nil
	if s.started {
		close(req.started)
	}
	s.assignments = append(s.assignments, req)
}
