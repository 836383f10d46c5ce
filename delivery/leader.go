package delivery

import (
	"context"
	"errors"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/internal/lru"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	lostPollInterval  = time.Second     // how often the queue records of lost sessions are read
	lostClaimGrace    = 5 * time.Second // how long a lost session has to claim its queue
	fullNodeBackoff   = time.Second     // how long a node with no free slot gets no sessions
	lostNodeBackoff   = 5 * time.Second // the same for a node that is unreachable or unavailable
	noSlotRetryDelay  = time.Second     // retry delay if no node has a free slot
	remoteEventBuffer = 64
)

// remoteSession is a session on another node that occupies a slot in the plan. It is "lost" if no RPC is waiting
// for its result.
type remoteSession struct {
	node    string
	started bool      // the claim has been granted or denied
	lostAt  time.Time // when the session was lost; zero while an RPC tracks it
}

// remoteEvent reports the progress of an RPC to another node to the scheduler loop.
type remoteEvent struct {
	term        uint64 // the term in which the RPC was started
	queue       spool.QueueName
	started     bool // the claim was granted or denied; there is no report yet
	report      Report
	err         error
	queriedNode string     // if set, the event only reports that the orphan check of that node has ended
	probe       *nodeProbe // if set, the event only reports its result
}

// remoteSessions is the leader's view of the sessions on other nodes. Only the scheduler loop uses it.
type remoteSessions struct {
	byQueue      map[spool.QueueName]*remoteSession
	lost         map[spool.QueueName]*remoteSession // the sessions in byQueue that no RPC tracks
	countByNode  map[string]int                     // number of sessions in byQueue per node
	backoffUntil map[string]time.Time               // nodes that get no sessions until the given time
	querying     map[string]bool                    // nodes with an orphan check in progress
	nodes        []nodeLoad                         // recomputed in each iteration of the loop; this node is first
	nextPoll     time.Time                          // when pollLost next reads the queue records

	history   *lru.Cache[historyKey, queueHistory] // of all nodes, including this one
	dueRoutes map[spool.QueueName]uint64           // the route for which the session of a split queue was started
}

func newRemoteSessions() remoteSessions {
	return remoteSessions{byQueue: map[spool.QueueName]*remoteSession{}, lost: map[spool.QueueName]*remoteSession{},
		countByNode: map[string]int{}, backoffUntil: map[string]time.Time{}, querying: map[string]bool{},
		history: lru.New[historyKey, queueHistory](historyCacheSize), dueRoutes: map[spool.QueueName]uint64{}}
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

// SetLeader sets whether this node schedules deliveries for the cluster. A Scheduler starts as a follower if it has a
// Remote, and as the leader otherwise. A follower runs the sessions assigned to it; see Serve. SetLeader never
// blocks.
func (sch *Scheduler) SetLeader(on bool) {
	for {
		term := sch.requestedTerm.Load()
		if isLeaderTerm(term) == on {
			return
		}
		if sch.requestedTerm.CompareAndSwap(term, term+1) {
			sch.wakeups.signal()
			return
		}
	}
}

// noTerm differs from every requested term, so it forces updateTerm to start a new term.
const noTerm = ^uint64(1)

// isLeaderTerm reports whether this node is the leader in term. Terms count local role changes: odd for leader and
// even for follower. Unlike a flag, the counter shows when leadership was lost and regained between two checks.
func isLeaderTerm(term uint64) bool { return term%2 == 1 }

// updateTerm starts a new term if SetLeader has changed the role. It discards the plan, which is based on wakeups
// and state from the previous term. Running sessions continue on all nodes, because they still hold their claims.
func (sch *Scheduler) updateTerm(ctx context.Context, now time.Time) {
	term := sch.requestedTerm.Load()
	if term == sch.term {
		return
	}
	sch.health.beginTerm(sch.Log, isLeaderTerm(sch.term), now)
	sch.term = term
	if sch.cancelTerm != nil {
		sch.cancelTerm() // cancels RPCs and lookups, but not sessions
	}
	sch.termCtx, sch.cancelTerm = context.WithCancel(ctx)
	sch.plan = newPlan(sch.conf.Load().limits(), sch.plan.destLimiter)
	sch.mxCache = newMXCache()
	sch.remotes = newRemoteSessions()
	sch.health.history.Store(sch.remotes.history)
	sch.backlog.Store(false)
	if !isLeaderTerm(term) {
		sch.Log.Info("delivery scheduler running as follower", "sessions", len(sch.sessions))
		return
	}
	for _, s := range sch.sessions {
		sch.plan.Adopt(s.item)
	}
	sch.adoptClaims(now)
	sch.scan.requestFull(now)
	sch.Log.Info("delivery scheduler running as leader", "sessions", len(sch.sessions), "elsewhere", len(sch.remotes.byQueue))
}

// adoptClaims adds the sessions that a previous leader assigned to other nodes to the plan. They occupy their slots
// until their claims are released or expire.
func (sch *Scheduler) adoptClaims(sysNow time.Time) {
	// A claimed queue is scheduled at its claim's expiry time. Claims of a node with a longer claim_ttl may lie
	// beyond the scanned range. Their slots are then not counted, but the claims remain valid.
	now := sch.Now()
	end := now.Add(sch.conf.Load().ClaimTTL)
	page, err := sch.State.DueAfter(spool.Due{At: now, Queue: maxQueueName}, end, scanPageSize)
	for err == nil && len(page) > 0 {
		for _, d := range page {
			if sch.plan.Contains(d.Queue) {
				continue
			}
			row, ok, err := sch.State.Queue(d.Queue)
			if err != nil || !ok || row.Claim == nil || row.Claim.Until <= now {
				continue // an unreadable record is reported by the queue's next session
			}
			sch.adoptClaim(d.Queue, row.Claim, sysNow)
		}
		if len(page) < scanPageSize {
			break
		}
		page, err = sch.State.DueAfter(page[len(page)-1], end, scanPageSize)
	}
	if err != nil {
		sch.Log.Error("cannot read delivery schedule; sessions on other nodes are not counted", "error", err)
	}
}

func (sch *Scheduler) adoptClaim(q spool.QueueName, c *spool.ActiveClaim, sysNow time.Time) {
	dest, _ := sch.destination(q)
	sch.plan.Adopt(planItem{Queue: q, Cause: c.Cause, Dest: dest})
	sch.remotes.add(q, &remoteSession{node: c.Node, started: true, lostAt: sysNow})
}

// watchClaim tracks the current claim on q as a lost session. It returns false if q has no unexpired claim.
func (sch *Scheduler) watchClaim(q spool.QueueName, now mail.Time) bool {
	row, ok, err := sch.State.Queue(q)
	if err != nil || !ok || row.Claim == nil || row.Claim.Until <= now {
		return false
	}
	sch.adoptClaim(q, row.Claim, time.Now())
	return true
}

// currentLimits returns the limits for the plan, based on the slots of all usable nodes. It also refreshes
// p.remotes.nodes.
func (sch *Scheduler) currentLimits(now time.Time) planLimits {
	cfg := &sch.conf.Load().Config
	l := cfg.limits()
	dialing, backgroundDialing := sch.dialWaiters.releasedSlots()
	further := sch.connSlots.furtherConns()
	if sch.Remote == nil {
		l.Sessions += dialing - further
		l.Background += backgroundDialing
		return l
	}
	rs := &sch.remotes
	rs.nodes = append(rs.nodes[:0], nodeLoad{name: sch.Self.Node, limit: max(1, cfg.Sessions+dialing-further),
		running: len(sch.sessions) + rs.countByNode[sch.Self.Node], usable: true, storeFailing: sch.isStoreFailing()})
	available := append(make([]string, 0, 8), sch.Self.Node) // including the nodes in a backoff
	for _, n := range sch.Remote.Nodes() {
		if n.Name == sch.Self.Node {
			continue
		}
		if n.Usable {
			available = append(available, n.Name)
		}
		until, inBackoff := rs.backoffUntil[n.Name]
		if inBackoff && !now.Before(until) {
			delete(rs.backoffUntil, n.Name)
			inBackoff = false
		}
		rs.nodes = append(rs.nodes, nodeLoad{name: n.Name, limit: n.Sessions + n.Dialing, running: rs.countByNode[n.Name],
			usable: n.Usable && !inBackoff, storeFailing: n.StoreFailing})
		dialing += n.Dialing
		backgroundDialing += n.BackgroundDialing
	}
	sch.health.markSick(rs.nodes, available, now)
	l.Sessions = clusterSlots(rs.nodes, len(sch.sessions)+len(rs.byQueue))
	l.Background = backgroundShare(l.Sessions-dialing) + backgroundDialing
	return l
}

// dispatch starts a session for a queue that the plan has admitted.
func (sch *Scheduler) dispatch(ctx context.Context, it planItem) {
	if s := sch.sessions[it.Queue]; s != nil { // an ATRN session is already running
		sch.plan.MarkStarted(it.Queue)
		s.Wake()
		return
	}
	if sch.Remote == nil {
		sch.startSession(ctx, it)
		return
	}
	rs := &sch.remotes
	switch i := sch.nodeFor(it); {
	case i < 0:
		sch.reschedule(it, noSlotRetryDelay)
	case i == 0:
		rs.nodes[0].running++
		sch.startSession(ctx, it)
	default:
		rs.nodes[i].running++
		sch.dispatchRemote(it, rs.nodes[i].name)
	}
}

// reschedule returns an admitted queue to the waiting list because no session was started for it.
func (sch *Scheduler) reschedule(it planItem, delay time.Duration) {
	now := sch.Now()
	pendingCause := sch.plan.Done(it.Queue)
	sch.plan.Add(now, planItem{Queue: it.Queue, Cause: spool.MoreUrgent(pendingCause, it.Cause), At: now.Add(delay), Dest: it.Dest})
}

// dispatchRemote assigns a queue to another node. The outcome is sent to p.remoteEvents.
func (sch *Scheduler) dispatchRemote(it planItem, node string) {
	sch.remotes.add(it.Queue, &remoteSession{node: node})
	ctx, term := sch.termCtx, sch.term
	notify := func(ev remoteEvent) {
		ev.term, ev.queue = term, it.Queue
		select {
		case sch.remoteEvents <- ev:
		case <-ctx.Done():
		}
	}
	a := Assignment{Queue: it.Queue, Cause: it.Cause, Backlog: sch.backlog.Load(), MaxConns: it.MaxConns,
		SkipReason: it.SkipReason, SkipFault: it.SkipFault}
	sch.wg.Go(func() {
		report, err := sch.Remote.Push(ctx, node, a, func() { notify(remoteEvent{started: true}) })
		if report.Cause == spool.CauseNone {
			report.Cause = it.Cause
		}
		notify(remoteEvent{report: report, err: err})
	})
}

// handleRemoteEvent updates the plan after an event from an RPC to another node. It ignores events from earlier
// terms.
func (sch *Scheduler) handleRemoteEvent(ev remoteEvent) {
	rs := &sch.remotes
	if ev.term == sch.term && ev.queriedNode != "" {
		delete(rs.querying, ev.queriedNode)
	}
	if ev.term == sch.term && ev.probe != nil {
		sch.handleProbe(ev.probe)
	}
	s := rs.byQueue[ev.queue]
	if ev.term != sch.term || s == nil {
		return
	}
	now := time.Now()
	switch {
	case ev.started:
		s.started = true
		sch.plan.MarkStarted(ev.queue)
	case ev.err == nil:
		sch.metrics.assigned.WithLabelValues("ended").Inc()
		sch.finishRemote(ev.queue, ev.report.result(ev.queue))
	case errors.Is(ev.err, ErrNotStarted):
		sch.metrics.assigned.WithLabelValues("refused").Inc()
		rs.backoffUntil[s.node] = now.Add(nodeBackoff(ev.err))
		rs.remove(ev.queue)
		dest, _ := sch.destination(ev.queue)
		sch.reschedule(planItem{Queue: ev.queue, Cause: ev.report.Cause, Dest: dest}, 0)
	default:
		sch.metrics.assigned.WithLabelValues("lost").Inc()
		sch.Log.Warn("lost contact with delivery session on another node; reserving its slot until its claim ends",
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

// finishRemote handles the end of a session on another node.
func (sch *Scheduler) finishRemote(q spool.QueueName, res session.Result) {
	node := sch.remotes.byQueue[q].node
	sch.remotes.remove(q)
	sch.finishSession(node, res)
}

// pollLost reads the queue records of lost sessions to detect their end, and starts orphan checks for the remaining
// claims.
func (sch *Scheduler) pollLost(sysNow time.Time) {
	rs := &sch.remotes
	if len(rs.lost) == 0 || sysNow.Before(rs.nextPoll) {
		return
	}
	rs.nextPoll = sysNow.Add(lostPollInterval)
	now := sch.Now()
	claimsByNode := map[string][]queueClaim{}
	for q, s := range rs.lost {
		row, ok, err := sch.State.Queue(q)
		if err != nil {
			sch.Log.Error("cannot read queue", "queue", q, "error", err)
		}
		switch {
		case ok && row.Claim != nil && row.Claim.Until > now:
			s.started = true
			sch.plan.MarkStarted(q)
			if node := row.Claim.Node; len(claimsByNode[node]) < maxQueuesPerQuery {
				claimsByNode[node] = append(claimsByNode[node], queueClaim{q, *row.Claim})
			}
		case s.started || sysNow.Sub(s.lostAt) >= lostClaimGrace:
			res := session.Result{Queue: q, Next: row.Next, Cause: row.Cause}
			if row.LastOutcome != spool.OutcomeDone {
				res.Reach.Status = session.ReachFailed
			}
			sch.finishRemote(q, res)
		}
	}
	for node, claims := range claimsByNode {
		sch.startOrphanCheck(node, claims)
	}
}
