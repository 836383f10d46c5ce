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
	reportBatchSize   = 100              // number of results that triggers an immediate report
	maxReportResults  = 250              // results per report, including any that arrived during the previous report
	maxReportBytes    = 128 << 10        // approximate bytes per report; the Raft log limits the size of a command
	reportBacklog     = maxReportResults // results that can be buffered before the session blocks
	reportRetryBudget = time.Minute      // how long a failed report is retried
	CallTimeout       = 15 * time.Second // timeout for one spool command
	minRetryDelay     = 50 * time.Millisecond
	maxRetryDelay     = 2 * time.Second
)

// resultReporter commits a session's results to the spool, in order and in batches, and renews the session's claim.
// Results arrive on a bounded channel, so a slow spool slows the session down.
type resultReporter struct {
	spool         Spool
	ctx           context.Context // canceled at shutdown; outlives the session
	queue         spool.QueueName
	node          string
	session       uint64
	cause         spool.Cause
	prevAttempt   mail.Time // see spool.ClaimResult
	cfg           *Config
	appliedTime   func() mail.Time              // see delivery.Deps
	leaderContact func(time.Time) LeaderContact // see delivery.Deps
	start         time.Time                     // taken just before the claim was requested
	metrics       *Metrics

	unreported []spool.Result     // results left when run returned; committed by flush or finish
	err        error              // the error that set failed
	in         chan *spool.Result // pointers keep the buffer small, because most sessions have few results
	flushes    chan chan struct{} // requests to commit all results so far; run closes each when it is done
	done       chan struct{}
	grant      atomic.Pointer[claimGrant]
	stale      atomic.Bool // another session has claimed the queue
	failed     atomic.Bool // results could not be recorded
	abort      func(error) // ends the session
}

// run commits results and renews the claim until rep.in is closed. It leaves the last partial batch for finish.
func (rep *resultReporter) run() {
	defer close(rep.done)
	renew := time.NewTicker(rep.cfg.ClaimTTL / 3)
	defer renew.Stop()
	flush := time.NewTimer(time.Hour)
	flush.Stop()
	defer flush.Stop()
	var batch []spool.Result
	size := 0
	for {
		select {
		case r, ok := <-rep.in:
			if !ok {
				rep.unreported = batch
				return
			}
			if batch = append(batch, *r); len(batch) == 1 {
				flush.Reset(rep.cfg.ReportInterval)
			}
			if size += resultBytes(r); len(batch) < reportBatchSize && size < maxReportBytes {
				continue
			}
		case <-flush.C:
		case flushed := <-rep.flushes:
			for pending := len(batch) + len(rep.in); pending > 0; batch, size = nil, 0 {
				batch = rep.fillBatch(batch, size)
				pending -= len(batch)
				rep.settle(batch)
			}
			close(flushed)
			continue
		case <-renew.C:
			rep.renewClaim()
			continue
		}
		flush.Stop()
		rep.settle(rep.fillBatch(batch, size))
		batch, size = batch[:0], 0
	}
}

// fillBatch appends buffered results to batch, up to the report limits. It does not block.
func (rep *resultReporter) fillBatch(batch []spool.Result, size int) []spool.Result {
	for len(batch) < maxReportResults && size < maxReportBytes {
		select {
		case r, ok := <-rep.in:
			if !ok {
				return batch
			}
			batch = append(batch, *r)
			size += resultBytes(r)
		default:
			return batch
		}
	}
	return batch
}

// resultBytes estimates the encoded size of r in a command.
func resultBytes(r *spool.Result) int {
	n := 64 + len(r.Remote)
	for i := range r.To {
		n += 64 + len(r.To[i].Address) + len(r.To[i].Reply.Text)
	}
	return n
}

// settle commits a batch of results, and aborts the session if that fails or the claim is lost. A failure loses no
// mail, but delivered messages may be sent again. They are counted as possible duplicates.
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

// settleAttempts commits all results so far, and then the attempts. It reports whether that has succeeded.
func (rep *resultReporter) settleAttempts(attempts []spool.Attempt) bool {
	flushed := make(chan struct{})
	rep.flushes <- flushed
	<-flushed
	if rep.failed.Load() {
		return false
	}
	var res spool.SettleResult
	err := rep.retry(func(ctx context.Context) (err error) {
		res, err = rep.spool.Settle(ctx, spool.Settle{Queue: rep.queue, Session: rep.session, Attempts: attempts})
		return err
	})
	return err == nil && !res.Stale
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

// retry repeats call with backoff until it succeeds, fails permanently or exceeds reportRetryBudget.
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

// isTransient reports whether a command that failed with err is worth retrying.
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

// renewClaim extends the claim. A failed renewal does not stop the session, because the session starts no message
// after the claim has expired.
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

// LeaderContact indicates how far a node can rely on its claims. A node without contact to a leader cannot detect
// that another node has taken over its queues.
type LeaderContact uint8

const (
	ContactOK    LeaderContact = iota
	ContactStale               // no recent contact with a leader; start no new messages
	ContactLost                // the claims may have been revoked; stop writing
)

// claimGrant records the latest grant or renewal of the claim.
type claimGrant struct {
	requestedAt time.Time // local time just before the request
	until       mail.Time // expiry, in the time of the replicated state
}

func (rep *resultReporter) setGrant(requestedAt time.Time, until mail.Time) {
	rep.grant.Store(&claimGrant{requestedAt, until})
}

// holdsClaim reports whether the claim is certain to last long enough to start another message.
func (rep *resultReporter) holdsClaim() bool {
	return rep.contact() == ContactOK && rep.isClaimValidFor(rep.cfg.ClaimTTL/10)
}

func (rep *resultReporter) contact() LeaderContact {
	if rep.leaderContact == nil {
		return ContactOK
	}
	return rep.leaderContact(rep.start)
}

// isClaimValidFor reports whether the claim is valid for at least d more. It checks three clocks, because none is
// reliable alone. The monotonic clock stops while the machine is suspended, and the wall clock can be set. The time
// of the replicated state, which decides when another session can claim the queue, can jump.
//
// Deps.Now is not used, because it can stay ahead of the replicated time by more than ClaimTTL for a long while.
func (rep *resultReporter) isClaimValidFor(d time.Duration) bool {
	g := rep.grant.Load()
	return rep.contact() != ContactLost && elapsedSince(g.requestedAt)+d < rep.cfg.ClaimTTL && rep.appliedTime().Add(d) < g.until
}

// elapsedSince returns the time elapsed on the monotonic clock or the wall clock, whichever is greater.
func elapsedSince(since time.Time) time.Duration {
	return max(time.Since(since), time.Now().Round(0).Sub(since.Round(0)))
}

// report queues a result to be committed. It blocks while the backlog is full.
func (rep *resultReporter) report(r spool.Result) { rep.in <- &r }

// flush commits the results that run left for finish. It returns false if the claim is lost or any results could
// not be recorded.
func (rep *resultReporter) flush() bool {
	rep.settle(rep.unreported)
	rep.unreported = nil
	return !rep.stale.Load() && !rep.failed.Load()
}

// finish commits the end of the session together with its remaining results. If the claim was lost, it commits only
// the results, because the spool records successful deliveries even without a claim.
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
