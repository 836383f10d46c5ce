package delivery

import (
	"context"
	"slices"
	"sync"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/spool"
)

// unanswered is how long a session that looks for a server in the world keeps its place.
const unanswered = 250 * time.Millisecond

// lobby is where sessions wait for an answer to their connections. Half of the world may be dead
// at any time, and a connection that nobody answers takes longer than most mail needs: so a
// session that waits for one gives its place back. A socket costs little, but not nothing: there
// is room for so many, and when more want to wait, those that have waited longest are hurried.
type lobby struct {
	changed func() // the planner has more or fewer places

	mu      sync.Mutex // guards what follows
	most    int
	waits   []*guest // in order of arrival
	outside int      // of them, those that have given their places back
	timers  int      // of these, those that a timer or sweep started
}

// guest is one session in the lobby.
type guest struct {
	lobby      *lobby
	timer      *time.Timer // calls lobby.enter
	rush       context.CancelFunc
	background bool
	outside    bool
	rushed     bool
	left       bool
}

// enter is called for a session that has waited for a while.
func (l *lobby) enter(g *guest) {
	defer l.changed()
	l.mu.Lock()
	defer l.mu.Unlock()
	if g.left {
		return // it has just ended its search
	}
	l.waits = append(l.waits, g)
	if l.outside < l.most {
		l.let(g, 1)
	} else {
		l.hurry()
	}
}

// hurry makes room for one more.
func (l *lobby) hurry() {
	for _, g := range l.waits {
		if !g.rushed {
			g.rushed = true
			g.rush()
			return
		}
	}
}

// let lets a session out of its place, or back into one.
func (l *lobby) let(g *guest, by int) {
	g.outside = by > 0
	l.outside += by
	if g.background {
		l.timers += by
	}
}

// leave is called when the session has a connection, or has given up.
func (l *lobby) leave(g *guest) {
	l.mu.Lock()
	g.left = true
	if i := slices.Index(l.waits, g); i >= 0 {
		l.waits = slices.Delete(l.waits, i, i+1)
	}
	if g.outside {
		l.let(g, -1)
		if i := slices.IndexFunc(l.waits, func(o *guest) bool { return !o.outside }); i >= 0 && l.outside < l.most {
			l.let(l.waits[i], 1)
		}
	}
	l.mu.Unlock()
	l.changed()
}

// free is how many sessions hold no place, and how many of them a timer or sweep started.
func (l *lobby) free() (all, timers int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.outside, l.timers
}

func (l *lobby) set(most int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.most = most
}

// BeginDial implements session.Slots.
func (l *lobby) BeginDial(cause spool.Cause, hurry context.CancelFunc) session.Dial {
	g := &guest{lobby: l, rush: hurry, background: classOf(cause) == background}
	g.timer = time.AfterFunc(unanswered, func() { l.enter(g) })
	return g
}

// Stop implements session.Dial.
func (g *guest) Stop() {
	if !g.timer.Stop() {
		g.lobby.leave(g)
	}
}
