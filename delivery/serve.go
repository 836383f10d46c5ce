package delivery

import (
	"context"

	"bsmtpd/mail"
)

// given is a session that another node's planner has asked for.
type given struct {
	Assignment
	answer chan error    // 1 deep; nil: the session is at work
	begun  chan struct{} // closed when the answer to the claim is known
	ended  chan Report   // 1 deep
}

// Serve pushes a queue for the leader, exactly as a session of this node's own
// planner, and returns when the session has ended. claimed is called when the answer
// to its claim is known. If ctx ends the session goes on, for its claim stands in the
// rows. An error that is ErrNotBegun means that there was no session; mail.Limit: all
// places of this node are taken.
func (p *Pusher) Serve(ctx context.Context, a Assignment, claimed func()) (Report, error) {
	door := p.door.Load()
	if door == nil {
		return Report{}, NotBegun(mail.Unavailable, "the node is starting")
	}
	g := &given{a, make(chan error, 1), make(chan struct{}), make(chan Report, 1)}
	select {
	case p.given <- g:
	case <-*door:
		return Report{}, NotBegun(mail.Unavailable, "the node is stopping")
	case <-ctx.Done():
		return Report{}, NotBegun(mail.Unavailable, "the request was canceled")
	}
	if err := <-g.answer; err != nil {
		return Report{}, err
	}
	begun := g.begun
	for {
		select {
		case <-begun:
			claimed()
			begun = nil
		case r := <-g.ended:
			return r, nil
		case <-ctx.Done():
			return Report{}, context.Cause(ctx)
		}
	}
}

// Capacity is what this node can take from a leader.
func (p *Pusher) Capacity() Capacity {
	open := false
	if door := p.door.Load(); door != nil && !p.paused.Load() {
		select {
		case <-*door:
		default:
			open = true
		}
	}
	waits, timers := p.lobby.free()
	return Capacity{Sessions: p.conf.Load().Sessions, Waiting: waits, Timers: timers, Open: open}
}

// places is how many sessions this node may have now.
func (p *Pusher) places() int {
	waits, _ := p.lobby.free()
	return p.conf.Load().Sessions + waits
}

// take begins the session that another node asks for. A queue that this node pushes
// already, for a leader before, has the one session: the caller waits for its end.
func (p *Pusher) take(hard context.Context, g *given) {
	s := p.sessions[g.Queue]
	switch {
	case leads(p.wanted.Load()):
		g.answer <- NotBegun(mail.Conflict, "this node is the leader and schedules its own deliveries")
		return
	case s != nil:
	case p.paused.Load():
		g.answer <- NotBegun(mail.LowSpace, "the node's disk is nearly full")
		return
	case len(p.sessions) >= p.places():
		g.answer <- NotBegun(mail.Limit, "the node has no free delivery slots")
		return
	default:
		at, _ := p.site(g.Queue)
		s = p.start(hard, item{Queue: g.Queue, Cause: g.Cause, Site: at, Lanes: g.Lanes, Aside: g.Aside})
	}
	p.crowded.Store(g.Crowded)
	g.answer <- nil
	if s.begun {
		close(g.begun)
	}
	s.given = append(s.given, g)
}
