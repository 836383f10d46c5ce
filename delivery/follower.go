package delivery

import (
	"context"

	"bsmtpd/mail"
)

// assignmentRequest is a session that another node's planner has asked for.
type assignmentRequest struct {
	Assignment
	reply   chan error    // 1 deep; nil: the session is at work
	started chan struct{} // closed when the answer to the claim is known
	report  chan Report   // 1 deep
}

// Serve pushes a queue for the leader, exactly as a session of this node's own
// planner, and returns when the session has ended. claimed is called when the answer
// to its claim is known. If ctx ends the session goes on, for its claim stands in the
// rows. An error that is ErrNotStarted means that there was no session; mail.Limit: all
// places of this node are taken.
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

// Capacity is what this node can take from a leader.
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

// slots is how many sessions this node may have now.
func (p *Pusher) slots() int {
	dialing, _ := p.dialWaiters.releasedSlots()
	return p.conf.Load().Sessions + dialing
}

// handleAssignment begins the session that another node asks for. A queue that this node pushes
// already, for a leader before, has the one session: the caller waits for its end.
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
