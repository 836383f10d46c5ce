package delivery

import (
	"cmp"
	"context"
	"errors"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/internal/lru"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	lostPollInterval = time.Second     // how often the queue records of lost sessions are read
	lostClaimGrace   = 5 * time.Second // how long a lost session has to claim its queue
	fullNodeBackoff  = time.Second     // how long a node with no free slot gets no sessions
	lostNodeBackoff  = 5 * time.Second // the same for a node that is unreachable or unavailable
	noSlotRetryDelay = time.Second     // retry delay if no node has a free slot
)

// remoteSession is a session on another node that occupies a slot in the agenda. It is "lost" if no RPC is waiting
// for its result.
type remoteSession struct {
	node    string
	started bool      // the claim has been granted or denied
	lostAt  time.Time // when the session was lost; zero while an RPC tracks it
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
}

func (rs *remoteSessions) remove(q spool.QueueName) {
	if s := rs.byQueue[q]; s != nil {
		rs.countByNode[s.node]--
	}
	delete(rs.byQueue, q)
	delete(rs.lost, q)
}

// SetLeader sets whether this node schedules deliveries for the cluster. A Scheduler starts as a follower if it has a
// Remote, and as the leader otherwise. A follower runs the sessions assigned to it; see Serve. SetLeader never
// blocks.
func (sch *Scheduler) SetLeader(on bool) {
	// If the swap fails, a concurrent call has made the same change.
	term := sch.requestedTerm.Load()
	if isLeaderTerm(term) != on && sch.requestedTerm.CompareAndSwap(term, term+1) {
		sch.wakeups.signal()
	}
}

// noTerm differs from every requested term, so it forces updateTerm to start a new term.
const noTerm = ^uint64(1)

// isLeaderTerm reports whether this node is the leader in term. Terms count local role changes: odd for leader and
// even for follower. Unlike a flag, the counter shows when leadership was lost and regained between two checks.
func isLeaderTerm(term uint64) bool { return term%2 == 1 }

// updateTerm starts a new term if SetLeader has changed the role. It discards the agenda, which is based on wakeups
// and state from the previous term. Running sessions continue on all nodes, because they still hold their claims.
func (sch *Scheduler) updateTerm(ctx context.Context, now time.Time) {
	term := sch.requestedTerm.Load()
	if term == sch.term {
		return
	}
	sch.health.beginTerm(sch.Log, isLeaderTerm(sch.term), now)
	sch.term = term
	sch.cancelTerm() // cancels RPCs and lookups, but not sessions
	sch.termCtx, sch.cancelTerm = context.WithCancel(ctx)
	sch.agenda = NewAgenda(sch.conf.Load().limits(), sch.agenda.destLimiter)
	sch.mxCache = newMXCache()
	sch.remotes = newRemoteSessions()
	sch.health.history.Store(sch.remotes.history)
	sch.backlog.Store(false)
	if !isLeaderTerm(term) {
		sch.Log.Info("delivery scheduler running as follower", "sessions", len(sch.sessions))
		return
	}
	for _, s := range sch.sessions {
		sch.agenda.Adopt(s.item)
	}
	sch.adoptClaims()
	sch.scan.requestFull(now)
	sch.Log.Info("delivery scheduler running as leader", "sessions", len(sch.sessions), "elsewhere", len(sch.remotes.byQueue))
}

// adoptClaims adds the sessions that a previous leader assigned to other nodes to the agenda. They occupy their slots
// until their claims are released or expire.
func (sch *Scheduler) adoptClaims() {
	// A claimed queue is scheduled at its claim's expiry time. Claims of a node with a longer claim_ttl may lie
	// beyond the scanned range. Their slots are then not counted, but the claims remain valid.
	now := sch.Now()
	end := now.Add(sch.conf.Load().ClaimTTL)
	var err error
	for d := range sch.State.Schedule(spool.Due{At: now, Queue: maxQueueName}, end, &err) {
		if !sch.agenda.Contains(d.Queue) {
			sch.watchClaim(d.Queue)
		}
	}
	if err != nil {
		sch.Log.Error("cannot read delivery schedule; sessions on other nodes are not counted", "error", err)
	}
}

// activeClaim returns the unexpired claim on q, or nil. An unreadable record is reported by the queue's next session.
func (sch *Scheduler) activeClaim(q spool.QueueName) *spool.ActiveClaim {
	row, _, err := sch.State.Queue(q)
	if err != nil || row.Claim == nil || row.Claim.Until <= sch.Now() {
		return nil
	}
	return row.Claim
}

// watchClaim tracks the current claim on q as a lost session. It returns false if q has no unexpired claim.
func (sch *Scheduler) watchClaim(q spool.QueueName) bool {
	claim := sch.activeClaim(q)
	if claim == nil {
		return false
	}
	sch.agenda.Adopt(sch.itemFor(q, claim.Cause))
	s := &remoteSession{node: claim.Node, started: true, lostAt: time.Now()}
	sch.remotes.add(q, s)
	sch.remotes.lost[q] = s
	return true
}

// currentLimits returns the limits for the agenda, based on the slots of all usable nodes. It also refreshes
// sch.remotes.nodes.
func (sch *Scheduler) currentLimits(now time.Time) AgendaLimits {
	l := sch.conf.Load().limits()
	dialing, backgroundDialing := sch.dialWaiters.releasedSlots()
	if sch.Remote == nil {
		l.Sessions = sch.slots()
		l.Background += backgroundDialing
		return l
	}
	rs := &sch.remotes
	rs.nodes = append(rs.nodes[:0], nodeLoad{name: sch.Self.Node, limit: max(1, sch.slots()),
		running: len(sch.sessions) + rs.countByNode[sch.Self.Node], usable: true, storeFailing: sch.RemoteBodies.IsFailing()})
	available := append(make([]string, 0, 8), sch.Self.Node) // including the nodes in a backoff
	for _, n := range sch.Remote.Nodes() {
		if n.Name == sch.Self.Node {
			continue
		}
		if n.Accepting {
			available = append(available, n.Name)
		}
		inBackoff := now.Before(rs.backoffUntil[n.Name])
		rs.nodes = append(rs.nodes, nodeLoad{name: n.Name, limit: n.Sessions + n.Dialing, running: rs.countByNode[n.Name],
			usable: n.Accepting && !inBackoff, storeFailing: n.StoreFailing})
		dialing += n.Dialing
		backgroundDialing += n.BackgroundDialing
	}
	sch.health.markSick(rs.nodes, available, now)
	l.Sessions = clusterSlots(rs.nodes, len(sch.sessions)+len(rs.byQueue))
	l.Background = backgroundShare(l.Sessions-dialing) + backgroundDialing
	return l
}

// dispatch starts a session for a queue that the agenda has admitted.
func (sch *Scheduler) dispatch(ctx context.Context, it AgendaItem) {
	if s := sch.sessions[it.Queue]; s != nil { // an ATRN session is already running
		sch.agenda.MarkStarted(it.Queue)
		s.Wake()
		return
	}
	if sch.Remote != nil {
		i := sch.nodeFor(it)
		if i < 0 {
			sch.reschedule(it, noSlotRetryDelay)
			return
		}
		sch.remotes.nodes[i].running++
		if i > 0 {
			sch.dispatchRemote(it, sch.remotes.nodes[i].name)
			return
		}
	}
	sch.startSession(ctx, it, nil)
}

// reschedule returns an admitted queue to the waiting list because no session was started for it.
func (sch *Scheduler) reschedule(it AgendaItem, delay time.Duration) {
	now := sch.Now()
	pendingCause := sch.agenda.Done(it.Queue)
	sch.agenda.Add(now, AgendaItem{Queue: it.Queue, Cause: spool.MoreUrgent(pendingCause, it.Cause), At: now.Add(delay), Dest: it.Dest})
}

// dispatchRemote assigns a queue to another node.
func (sch *Scheduler) dispatchRemote(it AgendaItem, node string) {
	s := &remoteSession{node: node}
	sch.remotes.add(it.Queue, s)
	a := Assignment{Request: it.Request, Backlog: sch.backlog.Load()}
	markStarted := func() {
		s.started = true
		sch.agenda.MarkStarted(it.Queue)
	}
	sch.goInTerm(func(ctx context.Context, inLoop func(func())) {
		report, err := sch.Remote.Push(ctx, node, a, func() { inLoop(markStarted) })
		report.Cause = cmp.Or(report.Cause, it.Cause)
		inLoop(func() { sch.handleReport(it.Queue, report, err) })
	})
}

// handleReport updates the agenda when the RPC for a session on another node has ended.
func (sch *Scheduler) handleReport(q spool.QueueName, report Report, err error) {
	rs := &sch.remotes
	s := rs.byQueue[q]
	if s == nil {
		return
	}
	now := time.Now()
	switch {
	case err == nil:
		sch.metrics.assigned.WithLabelValues("ended").Inc()
		report.Queue = q
		sch.finishRemote(report)
	case errors.Is(err, ErrNotStarted):
		sch.metrics.assigned.WithLabelValues("refused").Inc()
		backoff := lostNodeBackoff
		if mail.KindOf(err) == mail.Limit {
			backoff = fullNodeBackoff
		}
		rs.backoffUntil[s.node] = now.Add(backoff)
		rs.remove(q)
		sch.reschedule(sch.itemFor(q, report.Cause), 0)
	default:
		sch.metrics.assigned.WithLabelValues("lost").Inc()
		sch.Log.Warn("lost contact with delivery session on another node; reserving its slot until its claim ends",
			"queue", q, "at", s.node, "error", err)
		rs.backoffUntil[s.node] = now.Add(lostNodeBackoff)
		s.lostAt = now
		rs.lost[q] = s
		rs.nextPoll = earlier(rs.nextPoll, now.Add(lostPollInterval))
	}
}

// finishRemote handles the end of a session on another node.
func (sch *Scheduler) finishRemote(res session.Result) {
	node := sch.remotes.byQueue[res.Queue].node
	sch.remotes.remove(res.Queue)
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
	claimsByNode := map[string]queueClaims{}
	for q, s := range rs.lost {
		row, ok, err := sch.State.Queue(q)
		if err != nil {
			sch.Log.Error("cannot read queue", "queue", q, "error", err)
		}
		switch {
		case ok && row.Claim != nil && row.Claim.Until > now:
			s.started = true
			sch.agenda.MarkStarted(q)
			node := row.Claim.Node
			if claimsByNode[node] == nil {
				claimsByNode[node] = queueClaims{}
			}
			if len(claimsByNode[node]) < maxQueuesPerQuery {
				claimsByNode[node][q] = *row.Claim
			}
		case s.started || sysNow.Sub(s.lostAt) >= lostClaimGrace:
			res := session.Result{Queue: q, Next: row.Next, Cause: row.Cause}
			if row.LastOutcome != spool.OutcomeDone {
				res.Reach.Status = session.ReachFailed
			}
			sch.finishRemote(res)
		}
	}
	for node, claims := range claimsByNode {
		sch.startOrphanCheck(node, claims)
	}
}
