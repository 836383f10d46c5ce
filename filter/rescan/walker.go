package rescan

import (
	"context"
	"slices"
	"sync"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file decides which queue is rescanned next. pass.go decides which of its messages are.

// Intervals and limits of a walker.
const (
	tickInterval = time.Second // between two polls for news, and two tries of a queue that is in use
	listInterval = time.Minute // between two visits to every queue if there is no news for all accounts

	// listCost is added to tickInterval for each waiting queue, so that constant news cannot keep a large node busy
	// with listing them.
	listCost = 200 * time.Microsecond

	maxPreferred = 1000 // further queues wait for the next listing
)

// news identifies what a check knows. A message is rescanned when that has changed. The zero value means that the check
// knows nothing that it did not know when the mail arrived.
type news struct {
	spam              policy.SpamNews
	signaturesChanged mail.Time
}

// check is one kind of rescan.
type check struct {
	news    func(mail.Login) (news, error) // with an empty login, the part that concerns all accounts
	applies func(*spool.Message) bool      // nil if it applies to every message
	scan    scanFunc

	isDaily      bool // it scans each message once a day even without news, because clamd reports only official signatures
	includesHeld bool // it also applies to messages and queues that are on hold
}

// walker runs a check on all waiting mail. The queues take turns, so that a large backlog does not starve the others.
type walker struct {
	*Rescanner
	check check

	passes     map[spool.QueueName]*pass
	ready      []*pass // in the order of their turns
	inUse      []*pass // to be tried again at the next tick
	remembered int     // the total size of pass.scans
	loggedAt   mail.Time

	listed   news // what concerned all accounts at the last listing
	listedAt time.Time
	tickedAt time.Time

	preferredMu sync.Mutex // guards preferred
	preferred   map[spool.QueueName]bool
}

func newWalker(r *Rescanner, c check) *walker {
	return &walker{Rescanner: r, check: c, passes: map[spool.QueueName]*pass{}}
}

// prefer gives a queue the first turn after the next tick.
func (w *walker) prefer(name spool.QueueName) {
	w.preferredMu.Lock()
	defer w.preferredMu.Unlock()
	if w.preferred == nil {
		w.preferred = map[spool.QueueName]bool{}
	}
	if len(w.preferred) < maxPreferred {
		w.preferred[name] = true
	}
}

func (w *walker) takePreferred() map[spool.QueueName]bool {
	w.preferredMu.Lock()
	defer w.preferredMu.Unlock()
	names := w.preferred
	w.preferred = nil
	return names
}

func (w *walker) run(ctx context.Context) {
	for host.Sleep(ctx, tickInterval) == nil {
		for ctx.Err() == nil && w.isLeader.Load() {
			if time.Since(w.tickedAt) >= tickInterval {
				w.tick()
			}
			if len(w.ready) == 0 {
				break
			}
			w.nextTurn(ctx)
		}
	}
}

// tick gives a turn to each queue that may have mail to rescan.
func (w *walker) tick() {
	w.tickedAt = time.Now()
	w.ready = append(w.ready, w.inUse...)
	w.inUse = nil
	for name := range w.takePreferred() {
		p := w.passOf(name)
		p.hasTurn = true
		p.preferredTurns = maxPreferredTurns
		w.ready = append([]*pass{p}, slices.DeleteFunc(w.ready, func(other *pass) bool { return other == p })...)
	}
	shared, err := w.check.news("")
	if err != nil {
		w.logError("", err)
		return
	}
	interval := listInterval
	if shared != w.listed {
		interval = time.Duration(len(w.passes)) * listCost
	}
	if time.Since(w.listedAt) >= interval {
		w.listed = shared
		w.listedAt = w.tickedAt
		w.listQueues()
	}
}

// listQueues gives a turn to every push queue that has mail, and forgets the others.
func (w *walker) listQueues() {
	names, err := w.queueNames()
	for _, name := range names {
		if !name.IsAccount() {
			continue
		}
		p := w.passOf(name)
		p.listedAt = w.listedAt
		if !p.hasTurn {
			p.hasTurn = true
			w.ready = append(w.ready, p)
		}
	}
	if err != nil {
		w.logError("", err)
		return
	}
	for name, p := range w.passes {
		if !p.hasTurn && !p.listedAt.Equal(w.listedAt) {
			w.remembered -= len(p.scans)
			delete(w.passes, name)
		}
	}
}

// queueNames returns the queues that may have mail for the check, some of them twice.
func (w *walker) queueNames() (names []spool.QueueName, err error) {
	reader := w.deps.Cluster.Spool()
	names = slices.Collect(reader.ScheduledQueues(&err))
	if err != nil || !w.check.includesHeld {
		return names, err
	}
	for q := range reader.QueuesWithHolds("", &err) { // a queue that is held indefinitely is not scheduled
		if q.Messages > 0 {
			names = append(names, q.Name)
		}
	}
	return names, mail.IgnoreUndecodable(err)
}

func (w *walker) passOf(name spool.QueueName) *pass {
	p := w.passes[name]
	if p == nil {
		p = &pass{queue: name}
		w.passes[name] = p
	}
	return p
}

// nextTurn lets the first ready queue rescan a few messages.
func (w *walker) nextTurn(ctx context.Context) {
	p := w.ready[0]
	outcome, err := w.turn(ctx, p)
	if err != nil && ctx.Err() == nil {
		w.logError(p.queue, err)
	}
	if outcome == hasMore && p.preferredTurns > 0 {
		p.preferredTurns--
		return
	}
	w.ready = w.ready[1:]
	switch outcome {
	case hasMore:
		w.ready = append(w.ready, p)
	case mustWait:
		w.inUse = append(w.inUse, p)
	default:
		p.hasTurn = false
		p.preferredTurns = 0
	}
}

// logError logs at most one error per listInterval, because a scanner that is down fails for every message.
func (w *walker) logError(queue spool.QueueName, err error) {
	if now := w.deps.Cluster.Now(); now >= w.loggedAt.Add(listInterval) {
		w.loggedAt = now
		w.deps.Log.Warn("cannot rescan waiting mail; it keeps its verdict, will retry", "queue", queue, "error", err)
	}
}
