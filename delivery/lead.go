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
	awayLook   = time.Second     // between two looks at rows whose sessions nobody tells of
	awayGrace  = 5 * time.Second // in which a session that nobody tells of may still claim its queue
	avoidFull  = time.Second     // so long a node that refused a session gets no other one
	avoidLost  = 5 * time.Second // likewise one that could not be reached or was lost
	placeAgain = time.Second     // after no node had a place
	newsBuffer = 64
)

// away is a session that runs on another node, and holds a place of the plan.
type away struct {
	node  string
	begun bool      // the answer to its claim is known
	lost  time.Time // since when nobody tells of it; zero: a call does
}

// news is what a call tells of a session on another node.
type news struct {
	term   uint64 // in which the session was given away
	queue  spool.QueueName
	begun  bool // and no more is known yet
	report Report
	err    error
	asked  string // a node that was asked what it still pushes; nothing else is said then
}

// elsewhere is what a leader knows of the sessions of other nodes. It belongs to the
// loop.
type elsewhere struct {
	away  map[spool.QueueName]*away
	lost  map[spool.QueueName]*away // those of away that nobody tells of
	count map[string]int            // of away, by node
	avoid map[string]time.Time      // nodes that get no sessions until then
	asked map[string]bool           // nodes that are being asked what they still push
	nodes []load                    // for this turn of the loop
	look  time.Time                 // when rows of lost are read again
}

func newElsewhere() elsewhere {
	return elsewhere{away: map[spool.QueueName]*away{}, lost: map[spool.QueueName]*away{}, count: map[string]int{}, avoid: map[string]time.Time{}, asked: map[string]bool{}}
}

func (e *elsewhere) add(q spool.QueueName, a *away) {
	e.away[q] = a
	e.count[a.node]++
	if !a.lost.IsZero() {
		e.lost[q] = a
	}
}

func (e *elsewhere) remove(q spool.QueueName) {
	if a := e.away[q]; a != nil {
		if e.count[a.node]--; e.count[a.node] == 0 {
			delete(e.count, a.node)
		}
	}
	delete(e.away, q)
	delete(e.lost, q)
}

// Lead says whether this node plans for the cluster. A Pusher with a Remote does not
// at first, one without does. It never blocks. A follower pushes what it is given,
// see Serve.
func (p *Pusher) Lead(on bool) {
	for {
		term := p.wanted.Load()
		if leads(term) == on {
			return
		}
		if p.wanted.CompareAndSwap(term, term+1) {
			p.wakes.poke()
			return
		}
	}
}

// noTerm is followed by any term that was asked for.
const noTerm = ^uint64(1)

// leads reports whether a term is one of leading: they take turns with those of
// following, so that a change and its opposite are not mistaken for nothing.
func leads(term uint64) bool { return term%2 == 1 }

// takeLead begins a new term, if one was asked for. The list is made of hints and of
// rows as an earlier leader saw them, so it is forgotten. Sessions go on wherever they
// run: their claims are theirs.
func (p *Pusher) takeLead(hard context.Context, now time.Time) {
	term := p.wanted.Load()
	if term == p.term {
		return
	}
	p.term = term
	if p.leave != nil {
		p.leave() // the calls; not the sessions
	}
	p.calls, p.leave = context.WithCancel(hard)
	p.plan = newPlan(p.conf.Load().limits(), p.plan.world)
	p.sights = newSights()
	p.others = newElsewhere()
	p.more, p.waits = false, false
	p.crowded.Store(false)
	if !leads(term) {
		p.Log.Info("delivery scheduler running as follower", "sessions", len(p.sessions))
		return
	}
	for _, s := range p.sessions {
		p.plan.Adopt(s.item)
	}
	p.adopt(now)
	p.scanAt = now
	p.Log.Info("delivery scheduler running as leader", "sessions", len(p.sessions), "elsewhere", len(p.others.away))
}

// adopt counts the sessions that an earlier leader gave to other nodes: they hold
// their places until their claims are gone or over.
func (p *Pusher) adopt(std time.Time) {
	// The schedule row of a claimed queue stands at the claim's end. (A node with a
	// longer claim_life than ours may have claims behind what is read here: then
	// their places are not counted, and the claims are as safe as ever.)
	now := p.Now()
	end := now.Add(p.conf.Load().ClaimLife)
	page, err := p.Rows.DueAfter(spool.Due{At: now, Queue: lastQueue}, end, scanPage)
	for err == nil && len(page) > 0 {
		for _, d := range page {
			if p.plan.Known(d.Queue) {
				continue
			}
			row, ok, err := p.Rows.Queue(d.Queue)
			if err != nil || !ok || row.Claim == nil || row.Claim.Until <= now {
				continue // a session that is to push the queue reports a row that cannot be read
			}
			p.adoptOne(d.Queue, row.Claim, std)
		}
		if len(page) < scanPage {
			break
		}
		page, err = p.Rows.DueAfter(page[len(page)-1], end, scanPage)
	}
	if err != nil {
		p.Log.Error("cannot read delivery schedule; sessions on other nodes are not counted", "error", err)
	}
}

func (p *Pusher) adoptOne(q spool.QueueName, c *spool.ActiveClaim, std time.Time) {
	at, _ := p.site(q)
	p.plan.Adopt(item{Queue: q, Cause: c.Cause, Site: at})
	p.others.add(q, &away{node: c.Node, begun: true, lost: std})
}

// watchClaim counts a queue whose claim nobody tells of; false: it has none.
func (p *Pusher) watchClaim(q spool.QueueName, now mail.Time) bool {
	row, ok, err := p.Rows.Queue(q)
	if err != nil || !ok || row.Claim == nil || row.Claim.Until <= now {
		return false
	}
	p.adoptOne(q, row.Claim, time.Now())
	return true
}

// limitsNow are the planner's limits, with the places of all usable nodes.
func (p *Pusher) limitsNow(now time.Time) planLimits {
	cfg := &p.conf.Load().Config
	l := cfg.limits()
	waits, timers := p.lobby.free()
	if p.Remote == nil {
		l.Sessions += waits
		l.Background += timers
		return l
	}
	e := &p.others
	e.nodes = append(e.nodes[:0], load{p.Self.Node, cfg.Sessions + waits, len(p.sessions) + e.count[p.Self.Node], true})
	for _, n := range p.Remote.Nodes() {
		if n.Name == p.Self.Node {
			continue
		}
		until, shunned := e.avoid[n.Name]
		if shunned && !now.Before(until) {
			delete(e.avoid, n.Name)
			shunned = false
		}
		e.nodes = append(e.nodes, load{n.Name, n.Sessions + n.Waiting, e.count[n.Name], n.Usable && !shunned})
		waits += n.Waiting
		timers += n.Timers
	}
	l.Sessions = places(e.nodes, len(p.sessions)+len(e.away))
	l.Background = backgroundShare(l.Sessions-waits) + timers
	return l
}

// give gives a queue that the plan has admitted to a node.
func (p *Pusher) give(hard context.Context, it item) {
	if s := p.sessions[it.Queue]; s != nil { // its customer has come for it
		p.plan.Started(it.Queue)
		s.Poke()
		return
	}
	if p.Remote == nil {
		p.start(hard, it)
		return
	}
	e := &p.others
	switch i := choose(e.nodes); {
	case i < 0:
		p.putBack(it, placeAgain)
	case i == 0:
		e.nodes[0].running++
		p.start(hard, it)
	default:
		e.nodes[i].running++
		p.send(it, e.nodes[i].name)
	}
}

// putBack puts a queue that no session was begun for on the list again.
func (p *Pusher) putBack(it item, after time.Duration) {
	now := p.Now()
	again := p.plan.Done(it.Queue)
	p.plan.Add(now, item{Queue: it.Queue, Cause: moreUrgent(again, it.Cause), At: now.Add(after), Site: it.Site})
}

// send gives a queue to another node.
func (p *Pusher) send(it item, node string) {
	p.others.add(it.Queue, &away{node: node})
	ctx, term := p.calls, p.term
	tell := func(n news) {
		n.term, n.queue = term, it.Queue
		select {
		case p.news <- n:
		case <-ctx.Done():
		}
	}
	a := Assignment{Queue: it.Queue, Cause: it.Cause, Crowded: p.crowded.Load(), Lanes: it.Lanes, Aside: it.Aside}
	p.wg.Go(func() {
		report, err := p.Remote.Push(ctx, node, a, func() { tell(news{begun: true}) })
		if report.Cause == spool.CauseNone {
			report.Cause = it.Cause
		}
		tell(news{report: report, err: err})
	})
}

// told takes what a call tells of a session elsewhere.
func (p *Pusher) told(n news) {
	e := &p.others
	if n.term == p.term && n.asked != "" {
		delete(e.asked, n.asked)
	}
	a := e.away[n.queue]
	if n.term != p.term || a == nil {
		return
	}
	now := time.Now()
	switch {
	case n.begun:
		a.begun = true
		p.plan.Started(n.queue)
	case n.err == nil:
		p.metrics.given.WithLabelValues("ended").Inc()
		p.overThere(n.queue, session.Result{Queue: n.queue, Retry: n.report.Retry, Next: n.report.Next, Cause: n.report.Cause, Claimed: n.report.Claimed, Idle: n.report.Idle, Met: n.report.Met})
	case errors.Is(n.err, ErrNotBegun):
		p.metrics.given.WithLabelValues("refused").Inc()
		e.avoid[a.node] = now.Add(avoidFor(n.err))
		e.remove(n.queue)
		at, _ := p.site(n.queue)
		p.putBack(item{Queue: n.queue, Cause: n.report.Cause, Site: at}, 0)
	default:
		p.metrics.given.WithLabelValues("lost").Inc()
		p.Log.Warn("lost contact with delivery session on another node; reserving its slot until its claim ends",
			"queue", n.queue, "at", a.node, "error", n.err)
		e.avoid[a.node] = now.Add(avoidLost)
		a.lost = now
		e.lost[n.queue] = a
		e.look = earlier(e.look, now.Add(awayLook))
	}
}

func avoidFor(err error) time.Duration {
	if mail.KindOf(err) == mail.Limit {
		return avoidFull
	}
	return avoidLost
}

// overThere takes the end of a session elsewhere.
func (p *Pusher) overThere(q spool.QueueName, e session.Result) {
	p.others.remove(q)
	p.over(e)
}

// watchLost looks in the rows for the ends of sessions that nobody tells of.
func (p *Pusher) watchLost(std time.Time) {
	e := &p.others
	if len(e.lost) == 0 || std.Before(e.look) {
		return
	}
	e.look = std.Add(awayLook)
	now := p.Now()
	suspects := map[string][]claimed{}
	for q, a := range e.lost {
		row, ok, err := p.Rows.Queue(q)
		if err != nil {
			p.Log.Error("cannot read queue", "queue", q, "error", err)
		}
		switch {
		case ok && row.Claim != nil && row.Claim.Until > now:
			a.begun = true
			p.plan.Started(q)
			if node := row.Claim.Node; len(suspects[node]) < askMost {
				suspects[node] = append(suspects[node], claimed{q, *row.Claim})
			}
		case a.begun || std.Sub(a.lost) >= awayGrace:
			p.overThere(q, session.Result{Queue: q, Next: row.Next, Cause: row.Cause})
		}
	}
	for node, claims := range suspects {
		p.inquire(node, claims)
	}
}
