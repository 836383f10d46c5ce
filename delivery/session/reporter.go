package session

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	reportBatchSize   = 100              // results that are reported without waiting for more
	maxReportResults  = 250              // in one report: what came while the one before it was on its way
	maxReportBytes    = 128 << 10        // likewise; the log bounds what one command may carry
	reportBacklog     = maxReportResults // results that may wait; then the session waits
	reportRetryBudget = time.Minute      // how long a report is tried for
	CallTimeout       = 15 * time.Second // of one call
	minRetryDelay     = 50 * time.Millisecond
	maxRetryDelay     = 2 * time.Second
)

// resultReporter talks to the spool for one session: reports results in batches and in
// order, and keeps the claim alive. Results reach the clerk through a bounded
// channel, so a slow spool slows the session down.
type resultReporter struct {
	spool         Spool
	ctx           context.Context // ends with the server, not with the session
	queue         spool.QueueName
	node          string
	session       uint64
	cause         spool.Cause
	prevAttempt   mail.Time // see spool.ClaimResult
	cfg           *Config
	appliedTime   func() mail.Time              // see Deps
	leaderContact func(time.Time) LeaderContact // see Deps
	start         time.Time                     // before the claim was asked for
	metrics       *Metrics

	unreported []spool.Result // what was not reported at the end: finish takes it along
	err        error          // of lost
	in         chan spool.Result
	done       chan struct{}
	grant      atomic.Pointer[claimGrant]
	stale      atomic.Bool // the claim is somebody else's
	failed     atomic.Bool // results could not be recorded
	abort      func(error) // ends the session
}

// run works until in is closed. What has not been reported then is left for finish.
func (rep *resultReporter) run() {
	defer close(rep.done)
	renew := time.NewTicker(rep.cfg.ClaimTTL / 3)
	defer renew.Stop()
	flush := time.NewTimer(time.Hour)
	flush.Stop()
	defer flush.Stop()
	batch, size := make([]spool.Result, 0, maxReportResults), 0
	for {
		select {
		case r, ok := <-rep.in:
			if !ok {
				rep.unreported = batch
				return
			}
			if batch = append(batch, r); len(batch) == 1 {
				flush.Reset(rep.cfg.ReportInterval)
			}
			if size += resultBytes(&r); len(batch) < reportBatchSize && size < maxReportBytes {
				continue
			}
		case <-flush.C:
		case <-renew.C:
			rep.renewClaim()
			continue
		}
		flush.Stop()
		rep.settle(rep.fillBatch(batch, size))
		batch, size = batch[:0], 0
	}
}

// fillBatch adds the results that wait to a batch.
func (rep *resultReporter) fillBatch(batch []spool.Result, size int) []spool.Result {
	for len(batch) < maxReportResults && size < maxReportBytes {
		select {
		case r, ok := <-rep.in:
			if !ok {
				return batch
			}
			batch = append(batch, r)
			size += resultBytes(&r)
		default:
			return batch
		}
	}
	return batch
}

// resultBytes is about how much room a result takes in a command.
func resultBytes(r *spool.Result) int {
	n := 64 + len(r.Remote)
	for i := range r.To {
		n += 32 + len(r.To[i].Address) + len(r.To[i].Reply.Text)
	}
	return n
}

// settle reports results. What cannot be reported is lost to the record, not to
// the recipient: sent messages may then be sent again, which is counted.
func (rep *resultReporter) settle(batch []spool.Result) {
	if len(batch) == 0 {
		return
	}
	if rep.failed.Load() {
		rep.countUnrecorded(batch)
		return
	}
	rep.metrics.batches.Observe(float64(len(batch)))
	var res spool.SettleResult
	err := rep.retry(func(ctx context.Context) (err error) {
		res, err = rep.spool.Settle(ctx, spool.Settle{Queue: rep.queue, Session: rep.session, Results: batch, PrevAttempt: rep.prevAttempt})
		return err
	})
	switch {
	case err != nil:
		rep.failed.Store(true)
		rep.err = err
		rep.countUnrecorded(batch)
		rep.abort(err)
	case res.Stale:
		rep.stale.Store(true)
		rep.abort(errStaleClaim)
	}
}

var errStaleClaim = mail.Fail(mail.Conflict, "the queue was reassigned to another session")

func (rep *resultReporter) countUnrecorded(batch []spool.Result) {
	for _, r := range batch {
		for _, to := range r.To {
			if to.Status == spool.Sent {
				rep.metrics.possibleDuplicates.Inc()
				break
			}
		}
	}
}

// retry calls until it succeeds, fails for good, or patience ends.
func (rep *resultReporter) retry(call func(context.Context) error) error {
	start, delay := time.Now(), minRetryDelay
	for {
		ctx, cancel := context.WithTimeout(rep.ctx, CallTimeout)
		err := call(ctx)
		cancel()
		if err == nil || !isTransient(err) || time.Since(start) > reportRetryBudget {
			return err
		}
		if serr := host.Sleep(rep.ctx, delay); serr != nil {
			return err
		}
		delay = min(2*delay, maxRetryDelay)
	}
}

// isTransient reports a failure that may pass.
func isTransient(err error) bool {
	if errors.Is(err, mail.ErrEnding) {
		return false
	}
	switch mail.KindOf(err) {
	case mail.Unavailable, mail.Limit, mail.LowSpace:
		return true
	}
	return false
}

// renewClaim keeps the claim. A failure is no reason to stop yet: the session begins
// no message after the claim's end.
func (rep *resultReporter) renewClaim() {
	ctx, cancel := context.WithTimeout(rep.ctx, CallTimeout)
	defer cancel()
	requestedAt := time.Now()
	res, err := rep.spool.Claim(ctx, spool.Claim{Queue: rep.queue, Node: rep.node, Session: rep.session, TTL: rep.cfg.ClaimTTL, Cause: rep.cause})
	switch {
	case err != nil:
	case res.Denial == spool.Granted:
		rep.setGrant(requestedAt, res.Until)
	case res.Denial == spool.AlreadyClaimed:
		rep.stale.Store(true)
		rep.abort(errStaleClaim)
	}
}

// LeaderContact says how far a node may rely on its claims: whoever hears of no leader does not
// know whether others have taken over.
type LeaderContact uint8

const (
	ContactOK    LeaderContact = iota
	ContactStale               // it has heard of no leader for a while: it begins no message
	ContactLost                // for so long that its claims may be over: it writes nothing more
)

// claimGrant is how long the claim holds.
type claimGrant struct {
	requestedAt time.Time // before the spool was
	until       mail.Time // by the time in the rows
}

func (rep *resultReporter) setGrant(requestedAt time.Time, until mail.Time) {
	rep.grant.Store(&claimGrant{requestedAt, until})
}

// holdsClaim reports whether the claim is surely ours for a while.
func (rep *resultReporter) holdsClaim() bool {
	return rep.contact() == ContactOK && rep.isClaimValidFor(rep.cfg.ClaimTTL/10)
}

func (rep *resultReporter) contact() LeaderContact {
	if rep.leaderContact == nil {
		return ContactOK
	}
	return rep.leaderContact(rep.start)
}

// isClaimValidFor reports whether the claim holds at least so long. Three clocks are asked. The
// monotonic one stands still while the whole machine sleeps, the wall clock may be set, and
// the time in the rows, by which others get the queue, may leap. This node's own idea of
// now is not asked: it may be ahead of the rows by more than a claim's life, for long.
func (rep *resultReporter) isClaimValidFor(d time.Duration) bool {
	g := rep.grant.Load()
	return rep.contact() != ContactLost && elapsedSince(g.requestedAt)+d < rep.cfg.ClaimTTL && rep.appliedTime().Add(d) < g.until
}

// elapsedSince is the time since a moment, by the clock that counted more.
func elapsedSince(since time.Time) time.Duration {
	return max(time.Since(since), time.Now().Round(0).Sub(since.Round(0)))
}

// report hands a result over, and waits while too many are unreported.
func (rep *resultReporter) report(r spool.Result) { rep.in <- r }

// flush reports what finish would take along; false: the claim or the record is lost.
func (rep *resultReporter) flush() bool {
	rep.settle(rep.unreported)
	rep.unreported = nil
	return !rep.stale.Load() && !rep.failed.Load()
}

// finish ends the session in the spool, with its last results. One that has lost its
// claim only reports them: what was sent is believed.
func (rep *resultReporter) finish(f spool.Finish) (spool.FinishResult, error) {
	if rep.stale.Load() {
		rep.settle(rep.unreported)
		return spool.FinishResult{}, nil
	}
	if rep.failed.Load() {
		rep.countUnrecorded(rep.unreported)
		return spool.FinishResult{}, rep.err
	}
	if f.Results = rep.unreported; len(rep.unreported) > 0 {
		f.PrevAttempt = rep.prevAttempt
		rep.metrics.batches.Observe(float64(len(rep.unreported)))
	}
	var res spool.FinishResult
	err := rep.retry(func(ctx context.Context) (err error) {
		res, err = rep.spool.Finish(ctx, f)
		return err
	})
	if err != nil {
		rep.countUnrecorded(rep.unreported)
	}
	return res, err
}
