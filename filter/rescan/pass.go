package rescan

import (
	"cmp"
	"context"
	"errors"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Limits of a pass.
const (
	maxTurnScans      = 20
	maxTurnRecords    = 1000
	maxPreferredTurns = 25 // in a row, after an account has trained its classifier

	maxRemembered = 1_000_000 // messages per walker, at about 100 bytes each; further ones wait for room

	// arrivalMargin covers the mail that was filtered before a training, but stored after it.
	arrivalMargin = 30 * time.Second

	// dailyPassInterval is the time between two searches for mail whose daily scan is due. A pass for each message would
	// read a large queue all day.
	dailyPassInterval = time.Hour

	retryDelay     = time.Hour        // after a scan has failed
	heldRetryDelay = 10 * time.Minute // after a message was skipped because of its hold
)

// pass is the progress of a check in one queue. It reads the queue from start to end, and continues where it was when
// there is news. It then starts again for the messages that it has already passed.
type pass struct {
	queue spool.QueueName

	news      news
	cutoff    mail.Time // mail that has arrived since was filtered with that news
	isRunning bool
	after     mail.ID   // where a running pass continues
	number    uint32    // counts the passes through the queue
	nextAt    mail.Time // when another pass is due; 0 if none is

	scans map[mail.ID]lastScan

	hasTurn        bool // it is in walker.ready or walker.inUse
	preferredTurns int
	listedAt       time.Time
}

// lastScan is what a pass remembers about a message.
type lastScan struct {
	news      news      // of the last scan that has succeeded
	notBefore mail.Time // the earliest time of the next scan
	seenIn    uint32    // the number of the last pass that has found the message
}

// turnOutcome says when a queue needs its next turn.
type turnOutcome int

const (
	isDone   turnOutcome = iota // at the next listing
	hasMore                     // as soon as possible
	mustWait                    // at the next tick
)

// repeatAt requests another pass at t or earlier.
func (p *pass) repeatAt(t mail.Time) { p.nextAt = min(cmp.Or(p.nextAt, t), t) }

// update takes in the current news, and starts a pass if one is due. It reports whether a pass is running.
func (p *pass) update(current news, now mail.Time) bool {
	if current != p.news {
		p.news = current
		p.cutoff = cmp.Or(current.signaturesChanged, now.Add(arrivalMargin))
		p.repeatAt(now)
	}
	if p.isRunning || p.nextAt == 0 || p.nextAt > now {
		return p.isRunning
	}
	p.isRunning = true
	p.after = 0
	p.number++
	p.nextAt = 0
	if p.cutoff > now {
		p.repeatAt(p.cutoff)
	}
	return true
}

// turn rescans the next few messages of a queue that are due.
func (w *walker) turn(ctx context.Context, p *pass) (turnOutcome, error) {
	current, err := w.check.news(p.queue.Login())
	knowsNothing := current == news{} && p.news == news{}
	if err != nil || knowsNothing {
		return isDone, err
	}
	if !p.update(current, w.deps.Cluster.Now()) {
		return isDone, nil
	}
	switch state, err := w.stateOf(p.queue); {
	case err != nil, state == exempt, state == held && !w.check.includesHeld:
		return isDone, err
	case state == inUse:
		return mustWait, nil
	}
	due, last, err := w.readDue(p)
	if err != nil {
		return isDone, err
	}
	for i := range due {
		switch err := w.rescanMessage(ctx, p, &due[i]); {
		case errors.Is(err, spool.ErrInTransit):
			return mustWait, nil
		case err != nil:
			return isDone, err
		}
	}
	if p.after = last; last != 0 {
		return hasMore, nil
	}
	w.endPass(p)
	if p.update(current, w.deps.Cluster.Now()) {
		return hasMore, nil
	}
	return isDone, nil
}

// readDue returns the next messages to rescan, and the ID after which to continue, which is 0 at the end of the queue.
func (w *walker) readDue(p *pass) (due []spool.Message, last mail.ID, err error) {
	now, records := w.deps.Cluster.Now(), 0
	for m := range w.deps.Cluster.Spool().Messages(p.queue, p.after, &err) {
		if w.isDue(p, &m, now) {
			due = append(due, m)
		}
		if records++; len(due) == maxTurnScans || records == maxTurnRecords {
			last = m.ID
			break
		}
	}
	return due, last, mail.IgnoreUndecodable(err)
}

// isDue reports whether m is to be rescanned now. If it is to be rescanned later, isDue requests a pass for that.
func (w *walker) isDue(p *pass, m *spool.Message, now mail.Time) bool {
	last, wasScanned := p.scans[m.ID]
	if wasScanned {
		last.seenIn = p.number
		p.scans[m.ID] = last
	}
	isExempt := w.check.applies != nil && !w.check.applies(m)
	hasNoRoom := !wasScanned && w.remembered >= maxRemembered
	hasNews := last.news != p.news && m.Arrived < p.cutoff
	isDailyScanDue := w.check.isDaily && max(last.notBefore, m.Arrived.Add(dailyInterval)) <= now
	switch {
	case isExempt, m.Hold.IsForVirus(), !hasNews && !isDailyScanDue:
		return false
	case m.Hold != nil && !w.check.includesHeld, hasNoRoom:
		p.repeatAt(now.Add(heldRetryDelay))
		return false
	case last.notBefore > now:
		p.repeatAt(last.notBefore)
		return false
	}
	return true
}

// rescanMessage checks one message and applies the result. It returns an error only if a new verdict could not be
// applied, in which case the message stays due.
func (w *walker) rescanMessage(ctx context.Context, p *pass, m *spool.Message) error {
	var interval time.Duration
	if w.check.isDaily || w.deps.Cluster.Spool().Bodies().IsRemote(m.Body) {
		interval = dailyInterval
	}
	change, scanErr := w.scan(ctx, w.check.scan, m)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	now := w.deps.Cluster.Now()
	last := lastScan{news: p.news, notBefore: now.Add(interval), seenIn: p.number}
	switch {
	case mail.KindOf(scanErr) == mail.NotFound:
		return nil
	case scanErr != nil:
		w.logError(p.queue, scanErr)
		last.news = news{}
		last.notBefore = now.Add(retryDelay)
		p.repeatAt(last.notBefore)
	case change.Verdict != spool.Unchanged:
		err := w.commit(ctx, m, change, "")
		if mail.KindOf(err) == mail.NotFound { // it may have been put on hold
			p.repeatAt(now.Add(heldRetryDelay))
			return nil
		}
		if err != nil {
			return err
		}
	}
	if p.scans == nil {
		p.scans = map[mail.ID]lastScan{}
	}
	if _, ok := p.scans[m.ID]; !ok {
		w.remembered++
	}
	p.scans[m.ID] = last
	return nil
}

// endPass forgets the messages that have left the queue.
func (w *walker) endPass(p *pass) {
	p.isRunning = false
	if w.check.isDaily {
		p.repeatAt(w.deps.Cluster.Now().Add(dailyPassInterval))
	}
	for id, last := range p.scans {
		if last.seenIn != p.number {
			delete(p.scans, id)
			w.remembered--
		}
	}
}
