package delivery

import (
	"context"

	"bsmtpd/mail"
)

// assignmentRequest receives the progress of a session that the leader has assigned to this node.
type assignmentRequest struct {
	started chan struct{} // closed when the claim is granted or denied
	report  chan Report   // capacity 1
}

// Serve runs a session that the leader has assigned to this node, just like a locally scheduled one, and waits for
// it to end. It calls onClaim when the claim is granted or denied. If ctx is canceled, the session continues,
// because its claim is in the replicated state.
//
// An error that wraps ErrNotStarted means that no session was started. Its kind is mail.Limit if this node has no
// free slot.
func (sch *Scheduler) Serve(ctx context.Context, a Assignment, onClaim func()) (Report, error) {
	if a.Probe.Addr.IsValid() {
		return Report{Reach: sch.probe(ctx, a.Queue, a.Probe)}, nil
	}
	req := &assignmentRequest{make(chan struct{}), make(chan Report, 1)}
	var refusal error
	if err := sch.call(ctx, func(ctx context.Context) { refusal = sch.handleAssignment(ctx, a, req) }); err != nil {
		return Report{}, NotStarted(mail.Unavailable, err.Error())
	}
	if refusal != nil {
		return Report{}, refusal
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

// Capacity returns this node's capacity for sessions assigned by the leader. A lagging node accepts none, because each
// claim and result would wait for it. The leader uses its own slots regardless, so mail leaves even if all nodes lag.
func (sch *Scheduler) Capacity() Capacity {
	accepting := false
	if stopped := sch.stopped.Load(); stopped != nil && !sch.paused.Load() {
		select {
		case <-*stopped:
		default:
			accepting = sch.CheckLag() == nil
		}
	}
	dialing, backgroundDialing := sch.dialWaiters.releasedSlots()
	return Capacity{Sessions: sch.conf.Load().Sessions, Dialing: dialing, BackgroundDialing: backgroundDialing, Accepting: accepting, StoreFailing: sch.RemoteBodies.IsFailing()}
}

// slots returns the current limit on this node's sessions, including sessions that released their slots while
// connecting. Further connections reduce it.
func (sch *Scheduler) slots() int {
	dialing, _ := sch.dialWaiters.releasedSlots()
	return sch.conf.Load().Sessions + dialing - int(sch.connSlots.allFurther.Load())
}

// handleAssignment starts the session that the leader has requested. If this node already has a session for the
// queue, assigned by a previous leader, the request waits for that session instead.
func (sch *Scheduler) handleAssignment(ctx context.Context, a Assignment, req *assignmentRequest) error {
	s := sch.sessions[a.Queue]
	switch {
	case isLeaderTerm(sch.requestedTerm.Load()):
		return NotStarted(mail.Conflict, "this node is the leader and schedules its own deliveries")
	case s != nil:
	case sch.paused.Load():
		return NotStarted(mail.LowSpace, "the node's deliveries are paused")
	case len(sch.sessions) >= sch.slots():
		sch.connSlots.recordRefusal()
		return NotStarted(mail.Limit, "the node has no free delivery slots")
	default:
		dest, _ := sch.destination(a.Queue)
		s = sch.startSession(ctx, AgendaItem{Request: a.Request, Dest: dest}, nil)
	}
	sch.backlog.Store(a.Backlog)
	if s.started {
		close(req.started)
	}
	s.assignments = append(s.assignments, req)
	return nil
}
