package delivery

import (
	"context"
	"errors"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	lostPollInterval  = time.Second     // between two looks at rows whose sessions nobody tells of
	lostClaimGrace    = 5 * time.Second // in which a session that nobody tells of may still claim its queue
	fullNodeBackoff   = time.Second     // so long a node that refused a session gets no other one
	lostNodeBackoff   = 5 * time.Second // likewise one that could not be reached or was lost
	noSlotRetryDelay  = time.Second     // after no node had a place
	remoteEventBuffer = 64
)

// remoteSession is a session that runs on another node, and holds a place of the plan.
type remoteSession struct {
	node    string
	started bool      // the answer to its claim is known
	lostAt  time.Time // since when nobody tells of it; zero: a call does
}

// remoteEvent is what a call tells of a session on another node.
type remoteEvent struct {
	term        uint64 // in which the session was given away
	queue       spool.QueueName
	started     bool // and no more is known yet
	report      Report
	err         error
	queriedNode string // a node that was asked what it still pushes; nothing else is said then
}

// remoteSessions is what a leader knows of the sessions of other nodes. It belongs to the
// loop.
type remoteSessions struct {
	byQueue      map[spool.QueueName]*remoteSession
	lost         map[spool.QueueName]*remoteSession // those of away that nobody tells of
	countByNode  map[string]int                     // of away, by node
	backoffUntil map[string]time.Time               // nodes that get no sessions until then
	querying     map[string]bool                    // nodes that are being asked what they still push
	nodes        []nodeLoad                         // for this turn of the loop
	nextPoll     time.Time                          // when rows of lost are read again
}

func newRemoteSessions() remoteSessions {
	return remoteSessions{byQueue: map[spool.QueueName]*remoteSession{}, lost: map[spool.QueueName]*remoteSession{}, countByNode: map[string]int{}, backoffUntil: map[string]time.Time{}, querying: map[string]bool{}}
}

func (rs *remoteSessions) add(q spool.QueueName, s *remoteSession) {
	rs.byQueue[q] = s
	rs.countByNode[s.node]++
	if !s.lostAt.IsZero() {
		rs.lost[q] = s
	}
}

func (rs *remoteSessions) remove(q spool.QueueName) {
	if s := rs.byQueue[q]; s != nil {
		if rs.countByNode[s.node]--; rs.countByNode[s.node] == 0 {
			delete(rs.countByNode, s.node)
		}
	}
	delete(rs.byQueue, q)
	delete(rs.lost, q)
}

// SetLeader says whether this node plans for the cluster. A Pusher with a Remote does not
// at first, one without does. It never blocks. A follower pushes what it is given,
// see Serve.
func (p *Pusher) SetLeader(on bool) {
	for {
		term := p.requestedTerm.Load()
		if isLeaderTerm(term) == on {
			return
		}
		if p.requestedTerm.CompareAndSwap(term, term+1) {
			p.wakeups.signal()
			return
		}
	}
}

// noTerm is followed by any term that was asked for.
const noTerm = ^uint64(1)

// isLeaderTerm reports whether a term is one of leading: they take turns with those of
// following, so that a change and its opposite are not mistaken for nothing.
func isLeaderTerm(term uint64) bool { return term%2 == 1 }

// updateTerm begins a new term, if one was asked for. The list is made of hints and of
// rows as an earlier leader saw them, so it is forgotten. Sessions go on wherever they
// run: their claims are theirs.
func (p *Pusher) updateTerm(ctx context.Context, now time.Time) {
	term := p.requestedTerm.Load()
	if term == p.term {
		return
	}
	p.term = term
	if p.cancelTerm != nil {
		p.cancelTerm() // the calls; not the sessions
	}
	p.termCtx, p.cancelTerm = context.WithCancel(ctx)
	p.plan = newPlan(p.conf.Load().limits(), p.plan.destLimiter)
	p.mxCache = newMXCache()
	p.remotes = newRemoteSessions()
	p.moreDue, p.hadBacklog = false, false
	p.backlog.Store(false)
	if !isLeaderTerm(term) {
		p.Log.Info("delivery scheduler running as follower", "sessions", len(p.sessions))
		return
	}
	for _, s := range p.sessions {
		p.plan.Adopt(s.item)
	}
	p.adoptClaims(now)
	p.scanAt = now
	p.Log.Info("delivery scheduler running as leader", "sessions", len(p.sessions), "elsewhere", len(p.remotes.byQueue))
}

// adoptClaims counts the sessions that an earlier leader gave to other nodes: they hold
// their places until their claims are gone or over.
func (p *Pusher) adoptClaims(sysNow time.Time) {
	// The schedule row of a claimed queue stands at the claim's end. (A node with a
	// longer claim_life than ours may have claims behind what is read here: then
	// their places are not counted, and the claims are as safe as ever.)
	now := p.Now()
	end := now.Add(p.conf.Load().ClaimTTL)
	page, err := p.State.DueAfter(spool.Due{At: now, Queue: maxQueueName}, end, scanPageSize)
	for err == nil && len(page) > 0 {
		for _, d := range page {
			if p.plan.Contains(d.Queue) {
				continue
			}
			row, ok, err := p.State.Queue(d.Queue)
			if err != nil || !ok || row.Claim == nil || row.Claim.Until <= now {
				continue // a session that is to push the queue reports a row that cannot be read
			}
			p.adoptClaim(d.Queue, row.Claim, sysNow)
		}
		if len(page) < scanPageSize {
			break
		}
		page, err = p.State.DueAfter(page[len(page)-1], end, scanPageSize)
	}
	if err != nil {
		p.Log.Error("cannot read delivery schedule; sessions on other nodes are not counted", "error", err)
	}
}

func (p *Pusher) adoptClaim(q spool.QueueName, c *spool.ActiveClaim, sysNow time.Time) {
	dest, _ := p.destination(q)
	p.plan.Adopt(planItem{Queue: q, Cause: c.Cause, Dest: dest})
	p.remotes.add(q, &remoteSession{node: c.Node, started: true, lostAt: sysNow})
}

// watchClaim counts a queue whose claim nobody tells of; false: it has none.
func (p *Pusher) watchClaim(q spool.QueueName, now mail.Time) bool {
	row, ok, err := p.State.Queue(q)
	if err != nil || !ok || row.Claim == nil || row.Claim.Until <= now {
		return false
	}
	p.adoptClaim(q, row.Claim, time.Now())
	return true
}

// currentLimits are the planner's limits, with the places of all usable nodes.
func (p *Pusher) currentLimits(now time.Time) planLimits {
	cfg := &p.conf.Load().Config
	l := cfg.limits()
	dialing, backgroundDialing := p.dialWaiters.releasedSlots()
	if p.Remote == nil {
		l.Sessions += dialing
		l.Background += backgroundDialing
		return l
	}
	rs := &p.remotes
	rs.nodes = append(rs.nodes[:0], nodeLoad{p.Self.Node, cfg.Sessions + dialing, len(p.sessions) + rs.countByNode[p.Self.Node], true})
	for _, n := range p.Remote.Nodes() {
		if n.Name == p.Self.Node {
			continue
		}
		until, inBackoff := rs.backoffUntil[n.Name]
		if inBackoff && !now.Before(until) {
			delete(rs.backoffUntil, n.Name)
			inBackoff = false
		}
		rs.nodes = append(rs.nodes, nodeLoad{n.Name, n.Sessions + n.Dialing, rs.countByNode[n.Name], n.Usable && !inBackoff})
		dialing += n.Dialing
		backgroundDialing += n.BackgroundDialing
	}
	l.Sessions = clusterSlots(rs.nodes, len(p.sessions)+len(rs.byQueue))
	l.Background = backgroundShare(l.Sessions-dialing) + backgroundDialing
	return l
}

// dispatch gives a queue that the plan has admitted to a node.
func (p *Pusher) dispatch(ctx context.Context, it planItem) {
	if s := p.sessions[it.Queue]; s != nil { // its customer has come for it
		p.plan.MarkStarted(it.Queue)
		s.Wake()
		return
	}
	if p.Remote == nil {
		p.startSession(ctx, it)
		return
	}
	rs := &p.remotes
	switch i := leastLoaded(rs.nodes); {
	case i < 0:
		p.reschedule(it, noSlotRetryDelay)
	case i == 0:
		rs.nodes[0].running++
		p.startSession(ctx, it)
	default:
		rs.nodes[i].running++
		p.dispatchRemote(it, rs.nodes[i].name)
	}
}

// reschedule puts a queue that no session was begun for on the list again.
func (p *Pusher) reschedule(it planItem, delay time.Duration) {
	now := p.Now()
	pendingCause := p.plan.Done(it.Queue)
	p.plan.Add(now, planItem{Queue: it.Queue, Cause: moreUrgent(pendingCause, it.Cause), At: now.Add(delay), Dest: it.Dest})
}

// dispatchRemote gives a queue to another node.
func (p *Pusher) dispatchRemote(it planItem, node string) {
	p.remotes.add(it.Queue, &remoteSession{node: node})
	ctx, term := p.termCtx, p.term
	notify := func(ev remoteEvent) {
		ev.term, ev.queue = term, it.Queue
		select {
		case p.remoteEvents <- ev:
		case <-ctx.Done():
		}
	}
	a := Assignment{Queue: it.Queue, Cause: it.Cause, Backlog: p.backlog.Load(), MaxConns: it.MaxConns, SkipReason: it.SkipReason}
	p.wg.Go(func() {
		report, err := p.Remote.Push(ctx, node, a, func() { notify(remoteEvent{started: true}) })
		if report.Cause == spool.CauseNone {
			report.Cause = it.Cause
		}
		notify(remoteEvent{report: report, err: err})
	})
}

// handleRemoteEvent takes what a call tells of a session elsewhere.
func (p *Pusher) handleRemoteEvent(ev remoteEvent) {
	rs := &p.remotes
	if ev.term == p.term && ev.queriedNode != "" {
		delete(rs.querying, ev.queriedNode)
	}
	s := rs.byQueue[ev.queue]
	if ev.term != p.term || s == nil {
		return
	}
	now := time.Now()
	switch {
	case ev.started:
		s.started = true
		p.plan.MarkStarted(ev.queue)
	case ev.err == nil:
		p.metrics.assigned.WithLabelValues("ended").Inc()
		p.finishRemote(ev.queue, session.Result{Queue: ev.queue, Retry: ev.report.Retry, Next: ev.report.Next, Cause: ev.report.Cause, ClaimedByOther: ev.report.ClaimedByOther, Idle: ev.report.Idle, Feedback: ev.report.Feedback})
	case errors.Is(ev.err, ErrNotStarted):
		p.metrics.assigned.WithLabelValues("refused").Inc()
		rs.backoffUntil[s.node] = now.Add(nodeBackoff(ev.err))
		rs.remove(ev.queue)
		dest, _ := p.destination(ev.queue)
		p.reschedule(planItem{Queue: ev.queue, Cause: ev.report.Cause, Dest: dest}, 0)
	default:
		p.metrics.assigned.WithLabelValues("lost").Inc()
		p.Log.Warn("lost contact with delivery session on another node; reserving its slot until its claim ends",
			"queue", ev.queue, "at", s.node, "error", ev.err)
		rs.backoffUntil[s.node] = now.Add(lostNodeBackoff)
		s.lostAt = now
		rs.lost[ev.queue] = s
		rs.nextPoll = earlier(rs.nextPoll, now.Add(lostPollInterval))
	}
}

func nodeBackoff(err error) time.Duration {
	if mail.KindOf(err) == mail.Limit {
		return fullNodeBackoff
	}
	return lostNodeBackoff
}

// finishRemote takes the end of a session elsewhere.
func (p *Pusher) finishRemote(q spool.QueueName, res session.Result) {
	p.remotes.remove(q)
	p.finishSession(res)
}

// pollLost looks in the rows for the ends of sessions that nobody tells of.
func (p *Pusher) pollLost(sysNow time.Time) {
	rs := &p.remotes
	if len(rs.lost) == 0 || sysNow.Before(rs.nextPoll) {
		return
	}
	rs.nextPoll = sysNow.Add(lostPollInterval)
	now := p.Now()
	claimsByNode := map[string][]queueClaim{}
	for q, s := range rs.lost {
		row, ok, err := p.State.Queue(q)
		if err != nil {
			p.Log.Error("cannot read queue", "queue", q, "error", err)
		}
		switch {
		case ok && row.Claim != nil && row.Claim.Until > now:
			s.started = true
			p.plan.MarkStarted(q)
			if node := row.Claim.Node; len(claimsByNode[node]) < maxQueuesPerQuery {
				claimsByNode[node] = append(claimsByNode[node], queueClaim{q, *row.Claim})
			}
		case s.started || sysNow.Sub(s.lostAt) >= lostClaimGrace:
			p.finishRemote(q, session.Result{Queue: q, Next: row.Next, Cause: row.Cause})
		}
	}
	for node, claims := range claimsByNode {
		p.startOrphanCheck(node, claims)
	}
}
