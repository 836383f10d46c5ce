package session

import (
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The routes of an account are delivered concurrently, so that a server that hangs delays only its own mail
// (guarantee B34). The session reads the queue and runs a lane for each route that has mail. The spool schedules the
// retries; see spool/routes.go.

const (
	maxRunningLanes = 16 // routes that one session delivers to at the same time
	maxIdleRoutes   = 64 // routes without mail whose last success is remembered
)

// lane is a Session with a single pass. It shares the claim and the signals of the session that runs it, but judges
// its server on its own evidence.
type lane struct {
	*Session
	pass    *pass
	state   spool.RouteState
	newest  mail.ID // the last message for this route
	running bool
	wanted  bool // mail has been found since the lane last started
	closed  bool // it failed or was interrupted, so it does not run again
	skipped bool // it is failing, and this is a partial session
}

// laneSet holds the lanes of a session.
type laneSet struct {
	s       *Session
	isSplit bool        // the account has several routes, rather than one route and mailboxes
	stored  spool.Split // as the previous session left it
	lanes   []*lane     // in the order of their first message
	byRoute map[accountRoute]*lane
	done    chan *lane
	running int

	after    mail.ID // the last message that was read
	complete bool    // the end of the queue was reached

	routes []spool.RouteState // for spool.Finish
	proven bool               // a lane's deliveries prove that its route works
}

// runLanes delivers the queue with one lane for each route.
func (s *Session) runLanes(isSplit bool) {
	ls := &laneSet{s: s, isSplit: isSplit, byRoute: map[accountRoute]*lane{}, done: make(chan *lane)}
	s.lanes = ls
	ls.stored, _ = s.deps.State.Split(s.queue) // an unreadable record counts as missing
	if q, _, err := s.deps.State.Queue(s.queue); err == nil && !q.Failing {
		for i := range ls.stored.Routes {
			ls.stored.Routes[i].Failing = false
		}
	}
	if ls.isPartial() {
		ls.after = ls.stored.LastSeenID
	}
	defer ls.collect()
	for ls.scan(); ls.running > 0; {
		select {
		case <-s.wake:
			ls.scan()
		case l := <-ls.done:
			ls.running, l.running = ls.running-1, false
			l.closed = l.pass.interrupted || l.hasFailed()
			ls.start()
		}
	}
}

func (ls *laneSet) isPartial() bool { return ls.isSplit && ls.s.cause == spool.CauseOtherRoutes }

// scan reads the messages that have not been read yet, and starts or wakes their lanes.
func (ls *laneSet) scan() {
	s := ls.s
	for ls.complete = false; !ls.complete && !s.isHalted(); ls.start() {
		page, more, err := s.readPage(ls.after)
		for i := 0; i < len(page) && err == nil; i++ {
			err = ls.assign(&page[i])
		}
		if err != nil {
			s.recordReadError(err)
			ls.start()
			return
		}
		ls.complete = !more
	}
}

// assign notifies the lanes of m's recipients.
func (ls *laneSet) assign(m *spool.Message) error {
	for _, to := range m.To {
		route, err := ls.s.plan.routes.lookup(to.Address, m.Arrived)
		if err != nil {
			return err
		}
		l := ls.byRoute[route]
		switch {
		case l == nil && len(ls.lanes) == maxPasses:
			ls.s.status.recordUnanswered(m.ID)
			continue
		case l == nil:
			l = ls.add(route, m.ID)
		case l.running:
			l.Wake()
		}
		l.newest, l.wanted = m.ID, true
	}
	ls.after = m.ID
	return nil
}

// add creates the lane for a route, whose first message is id.
func (ls *laneSet) add(route accountRoute, id mail.ID) *lane {
	s := ls.s
	l := &lane{pass: &pass{route: route, after: id - 1}, state: ls.stored.Route(route.id),
		Session: &Session{req: s.req, cfg: s.cfg, deps: s.deps, queue: s.queue, cause: s.cause, claimResult: s.claimResult, id: s.id,
			reporter: s.reporter, client: s.client, control: s.control, watchdog: s.watchdog, sharesSlot: len(ls.lanes) > 0}}
	l.plan = passPlan{routes: s.plan.routes, router: s.plan.routes, passes: []*pass{l.pass}, isLane: true}
	l.init()
	l.results.reporter, l.results.isFastRetry = s.reporter, s.results.isFastRetry
	st := &l.policy.serverState
	st.load(s.deps.State, s.queue)
	if !route.ofAddress {
		st.siblingDomains = s.plan.routes.siblingDomains
	}
	if ls.stored.IsSplit() || route.ofAddress || route.inMailbox { // otherwise the queue's record is about this route
		if st.lastSuccess = l.state.LastSuccess; !l.state.HasProblem {
			st.problem = nil
		}
	}
	l.state.LastSuccess, l.state.HasProblem = st.lastSuccess, st.problem != nil
	l.skipped = ls.isPartial() && l.state.Failing
	l.closed = l.skipped
	ls.lanes, ls.byRoute[route] = append(ls.lanes, l), l
	return l
}

// start runs the lanes that have mail waiting.
func (ls *laneSet) start() {
	for _, l := range ls.lanes {
		if ls.running == maxRunningLanes || ls.s.isHalted() {
			return
		}
		if l.running || l.closed || !l.hasWaitingMail() {
			continue
		}
		ls.running, l.running, l.wanted, l.pass.pending = ls.running+1, true, false, true
		go func() {
			defer func() { ls.done <- l }()
			defer l.recoverPanic()
			l.runPass(l.pass)
		}()
	}
}

// hasWaitingMail reports whether a lane that is not running has mail that it has not read.
func (l *lane) hasWaitingMail() bool { return l.wanted && l.newest > l.pass.after }

func (l *lane) hasFailed() bool {
	n := l.status.snapshot()
	outcome := l.outcome(&n)
	return outcome == spool.OutcomeFailed || outcome == spool.OutcomeLost
}

// collect merges the findings of the lanes into the session.
func (ls *laneSet) collect() {
	s := ls.s
	for ; ls.running > 0; ls.running-- { // after a panic
		s.control.cancel(nil)
		<-ls.done
	}
	isOwnFault, isStale := s.status.snapshot().failed, s.plan.routes.isStale()
	s.status.update(func(n *progress) { n.lastSeen = ls.after })
	var states []spool.RouteState
	resolved := false
	for _, l := range ls.lanes {
		l.status.stopTimer()
		if !l.skipped {
			resolved = ls.collectProblem(l) || resolved
			ls.collectProgress(l, isStale)
		}
		if !l.pass.route.inMailbox {
			states = append(states, l.state)
		}
	}
	for _, r := range ls.stored.Routes {
		if ls.complete && !ls.isPartial() {
			r.Failing, r.HasProblem = false, false // it has no mail
		}
		if (r.Failing || r.HasProblem || len(states) < maxIdleRoutes) && !slices.ContainsFunc(states, func(o spool.RouteState) bool { return o.ID == r.ID }) {
			states = append(states, r)
		}
	}
	if resolved && !slices.ContainsFunc(states, func(r spool.RouteState) bool { return r.HasProblem }) {
		s.hops.changesProblem = true
	}
	if ls.isSplit && !isOwnFault {
		ls.routes = states[:min(len(states), spool.MaxRouteStates)]
	}
}

// collectProblem records whether the lane's server rejects all mail. It reports whether the server accepts mail while
// the queue has a delivery problem.
func (ls *laneSet) collectProblem(l *lane) (resolved bool) {
	st, hops := &l.policy.serverState, &ls.s.hops
	rejection, changed := l.problemUpdate()
	works := rejection == nil && (st.acceptingServer != "" || st.probeAccepted)
	l.state.HasProblem = rejection != nil || l.state.HasProblem && !works
	if rejection != nil && changed && hops.rejection == nil {
		hops.changesProblem, hops.rejection = true, rejection
	}
	return works && ls.s.policy.serverState.problem != nil
}

// collectProgress adds the lane's progress to that of the session, whose reason is that of the first lane that failed.
func (ls *laneSet) collectProgress(l *lane, isStale bool) {
	s, own := ls.s, l.status.snapshot()
	failed, unfinished := l.hasFailed(), l.pass.interrupted || l.hasWaitingMail()
	l.state.Failing = failed || l.state.Failing && own.answered == 0 && (unfinished || own.firstUnanswered != 0)
	if own.sent > 0 && !isStale && l.policy.serverState.acceptingServer != "" {
		l.state.LastSuccess, ls.proven = s.deps.Now(), true
	}
	if !failed && unfinished {
		s.status.recordUnanswered(l.pass.after + 1)
	}
	if !failed && own.firstUnanswered != 0 {
		s.status.recordUnanswered(own.firstUnanswered)
	}
	if own.earliestRetry != 0 {
		s.status.recordRetryAt(own.earliestRetry)
	}
	lost := l.outcome(&own) == spool.OutcomeLost
	s.status.update(func(n *progress) {
		if !n.failed && !n.connLost && (failed || own.isError && !n.isError || n.reason == "") {
			n.reason, n.isError, n.remote, n.banner = own.reason, own.isError, own.remote, own.banner
		}
		n.sent, n.answered = n.sent+own.sent, n.answered+own.answered
		n.failed, n.connLost = n.failed || failed && !lost, n.connLost || lost
		n.damaged, n.awaitsStore = n.damaged || own.damaged, n.awaitsStore || own.awaitsStore
		if own.storeFault != "" {
			n.storeFault = own.storeFault
		}
	})
}
