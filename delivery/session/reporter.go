package session

import (
	"context"
	"errors"
	"slices"
	"sync"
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
// It works from timers, so a short session needs no goroutine for it. Its backlog is bounded, so
// a slow spool slows the session down.
type resultReporter struct {
	*Session
	ctx context.Context // canceled at shutdown; outlives the session

	mu              sync.Mutex     // guards what follows
	changed         sync.Cond      // signals a change of busy
	unreported      []spool.Result // after stop, flush or finish commits the remainder
	unreportedBytes int
	reported        int  // all results so far
	busy            bool // a command is in progress
	stopped         bool
	commitTimer     *time.Timer // nil before the first result
	renewTimer      *time.Timer

	err    error // the error that set failed
	grant  atomic.Pointer[claimGrant]
	stale  atomic.Bool // another session has claimed the queue
	failed atomic.Bool // results could not be recorded
}

// begin starts renewing the claim.
func (rep *resultReporter) begin() {
	rep.changed.L = &rep.mu
	rep.mu.Lock()
	defer rep.mu.Unlock()
	rep.renewTimer = time.AfterFunc(rep.cfg.ClaimTTL/3, func() {
		rep.whenIdle(func() {
			rep.renewTimer.Reset(rep.cfg.ClaimTTL / 3)
			rep.runCommand(rep.renewClaim)
		})
	})
}

// whenIdle calls f with rep.mu held once no command is in progress, unless the reporter has stopped.
func (rep *resultReporter) whenIdle(f func()) {
	rep.mu.Lock()
	defer rep.mu.Unlock()
	for rep.busy {
		rep.changed.Wait()
	}
	if !rep.stopped {
		f()
	}
}

// runCommand calls f without rep.mu, which the caller holds, and then schedules the results that are waiting.
func (rep *resultReporter) runCommand(f func()) {
	rep.busy = true
	rep.changed.Broadcast()
	rep.mu.Unlock()
	defer func() {
		rep.mu.Lock()
		rep.busy = false
		rep.changed.Broadcast()
		if len(rep.unreported) > 0 {
			rep.scheduleCommit()
		}
	}()
	f()
}

// report queues a result to be committed. It blocks while the backlog is full.
func (rep *resultReporter) report(r spool.Result) {
	rep.mu.Lock()
	defer rep.mu.Unlock()
	for len(rep.unreported) >= reportBacklog {
		rep.changed.Wait()
	}
	wasFull := rep.hasFullBatch()
	rep.unreported = append(rep.unreported, r)
	rep.unreportedBytes += resultBytes(&r)
	rep.reported++
	isNews := len(rep.unreported) == 1 || rep.hasFullBatch() != wasFull
	if isNews && !rep.busy {
		rep.scheduleCommit()
	}
}

func (rep *resultReporter) hasFullBatch() bool {
	return len(rep.unreported) >= reportBatchSize || rep.unreportedBytes >= maxReportBytes
}

func (rep *resultReporter) scheduleCommit() {
	delay := rep.cfg.ReportInterval
	if rep.hasFullBatch() {
		delay = 0
	}
	if rep.commitTimer == nil {
		rep.commitTimer = time.AfterFunc(delay, func() { rep.whenIdle(rep.commitBatch) })
	} else {
		rep.commitTimer.Reset(delay)
	}
}

// commitBatch commits the oldest results, up to the limits of a report. The caller holds rep.mu.
func (rep *resultReporter) commitBatch() {
	n, size := 0, 0
	for ; n < min(len(rep.unreported), maxReportResults) && size < maxReportBytes; n++ {
		size += resultBytes(&rep.unreported[n])
	}
	batch := rep.unreported[:n]
	rep.unreported = rep.unreported[n:]
	rep.unreportedBytes -= size
	rep.runCommand(func() { rep.settle(batch) })
}

// stop ends the timers and waits for their commands. It leaves the last partial batch for finish.
func (rep *resultReporter) stop() {
	rep.whenIdle(func() {
		for rep.hasFullBatch() {
			rep.commitBatch()
		}
		rep.stopped = true
		rep.renewTimer.Stop()
		if rep.commitTimer != nil {
			rep.commitTimer.Stop()
		}
	})
}

// resultBytes estimates the encoded size of r in a command.
func resultBytes(r *spool.Result) int {
	n := 64 + len(r.Remote)
	for _, to := range r.Unconfirmed {
		n += len(to)
	}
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
	rep.Metrics.batches.Observe(float64(len(batch)))
	res, err := retry(rep.ctx, rep.Spool.Settle, spool.Settle{Queue: rep.queue, Session: rep.claimResult.Session, Results: batch, PrevAttempt: rep.claimResult.PrevAttempt})
	switch {
	case err != nil:
		rep.failed.Store(true)
		rep.err = err
		rep.countUnrecorded(batch)
		rep.control.cancel(err)
	case res.Stale:
		rep.loseClaim()
	}
}

// settleAfterResults commits all results so far, and then c for the session. It reports whether that has succeeded.
func (rep *resultReporter) settleAfterResults(c spool.Settle) bool {
	c.Queue = rep.queue
	c.Session = rep.claimResult.Session
	rep.whenIdle(func() {
		for goal := rep.reported; rep.reported-len(rep.unreported) < goal; {
			rep.commitBatch()
		}
	})
	if rep.failed.Load() {
		return false
	}
	res, err := retry(rep.ctx, rep.Spool.Settle, c)
	return err == nil && !res.Stale
}

func (rep *resultReporter) countUnrecorded(batch []spool.Result) {
	for _, r := range batch {
		if slices.ContainsFunc(r.To, isSent) {
			rep.Metrics.possibleDuplicates.Inc()
		}
	}
}

func isSent(r spool.RecipientResult) bool { return r.Status == spool.Sent }

// Call commits a command within CallTimeout.
func Call[C, R any](ctx context.Context, commit func(context.Context, C) (R, error), command C) (R, error) {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	return commit(ctx, command)
}

// retry repeats a command with backoff until it succeeds, fails permanently or exceeds reportRetryBudget.
func retry[C, R any](ctx context.Context, commit func(context.Context, C) (R, error), command C) (R, error) {
	for start, delay := time.Now(), minRetryDelay; ; delay = min(2*delay, maxRetryDelay) {
		res, err := Call(ctx, commit, command)
		if !isTransient(err) || time.Since(start) > reportRetryBudget || host.Sleep(ctx, delay) != nil {
			return res, err
		}
	}
}

// isTransient reports whether a command that failed with err is worth retrying.
func isTransient(err error) bool {
	switch mail.KindOf(err) {
	case mail.Unavailable, mail.Limit, mail.LowSpace:
		return !errors.Is(err, mail.ErrEnding)
	}
	return false
}

// flush commits the results that stop left for finish. It returns false if the claim is lost or any results could
// not be recorded.
func (rep *resultReporter) flush() bool {
	rep.settle(rep.unreported)
	rep.unreported = nil
	return !rep.stale.Load() && !rep.failed.Load()
}

// finish commits the end of the session together with its remaining results. If the claim was lost, it commits only
// the results, because the spool records successful deliveries even without a claim.
func (rep *resultReporter) finish(f spool.Finish) (spool.FinishResult, error) {
	if rep.stale.Load() || rep.failed.Load() {
		rep.flush()
		return spool.FinishResult{}, rep.err
	}
	if f.Results = rep.unreported; len(rep.unreported) > 0 {
		f.PrevAttempt = rep.claimResult.PrevAttempt
		rep.Metrics.batches.Observe(float64(len(rep.unreported)))
	}
	res, err := retry(rep.ctx, rep.Spool.Finish, f)
	if err != nil {
		rep.countUnrecorded(rep.unreported)
	}
	return res, err
}
