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
	reportBatch    = 100              // results that are reported without waiting for more
	reportMost     = 250              // in one report: what came while the one before it was on its way
	reportBytes    = 128 << 10        // likewise; the log bounds what one command may carry
	reportBacklog  = reportMost       // results that may wait; then the session waits
	reportPatience = time.Minute      // how long a report is tried for
	CallTimeout    = 15 * time.Second // of one call
	retryFirst     = 50 * time.Millisecond
	retryMax       = 2 * time.Second
)

// clerk talks to the spool for one session: reports results in batches and in
// order, and keeps the claim alive. Results reach the clerk through a bounded
// channel, so a slow spool slows the session down.
type clerk struct {
	spool   Spool
	ctx     context.Context // ends with the server, not with the session
	queue   spool.QueueName
	node    string
	session uint64
	cause   spool.Cause
	tried   mail.Time // see spool.ClaimResult
	cfg     *Config
	stands  func() mail.Time      // see Deps
	touch   func(time.Time) Touch // see Deps
	began   time.Time             // before the claim was asked for
	metrics *Metrics

	rest  []spool.Result // what was not reported at the end: finish takes it along
	why   error          // of lost
	in    chan spool.Result
	done  chan struct{}
	grant atomic.Pointer[grant]
	stale atomic.Bool // the claim is somebody else's
	lost  atomic.Bool // results could not be recorded
	abort func(error) // ends the session
}

// run works until in is closed. What has not been reported then is left for finish.
func (k *clerk) run() {
	defer close(k.done)
	extend := time.NewTicker(k.cfg.ClaimLife / 3)
	defer extend.Stop()
	flush := time.NewTimer(time.Hour)
	flush.Stop()
	defer flush.Stop()
	batch, size := make([]spool.Result, 0, reportMost), 0
	for {
		select {
		case r, ok := <-k.in:
			if !ok {
				k.rest = batch
				return
			}
			if batch = append(batch, r); len(batch) == 1 {
				flush.Reset(k.cfg.ReportEvery)
			}
			if size += resultBytes(&r); len(batch) < reportBatch && size < reportBytes {
				continue
			}
		case <-flush.C:
		case <-extend.C:
			k.extend()
			continue
		}
		flush.Stop()
		k.settle(k.more(batch, size))
		batch, size = batch[:0], 0
	}
}

// more adds the results that wait to a batch.
func (k *clerk) more(batch []spool.Result, size int) []spool.Result {
	for len(batch) < reportMost && size < reportBytes {
		select {
		case r, ok := <-k.in:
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
func (k *clerk) settle(batch []spool.Result) {
	if len(batch) == 0 {
		return
	}
	if k.lost.Load() {
		k.giveUp(batch)
		return
	}
	k.metrics.batches.Observe(float64(len(batch)))
	var got spool.SettleResult
	err := k.retry(func(ctx context.Context) (err error) {
		got, err = k.spool.Settle(ctx, spool.Settle{Queue: k.queue, Session: k.session, Results: batch, PrevAttempt: k.tried})
		return err
	})
	switch {
	case err != nil:
		k.lost.Store(true)
		k.why = err
		k.giveUp(batch)
		k.abort(err)
	case got.Stale:
		k.stale.Store(true)
		k.abort(errStale)
	}
}

var errStale = mail.Fail(mail.Conflict, "the queue was reassigned to another session")

func (k *clerk) giveUp(batch []spool.Result) {
	for _, r := range batch {
		for _, to := range r.To {
			if to.Status == spool.Sent {
				k.metrics.possible.Inc()
				break
			}
		}
	}
}

// retry calls until it succeeds, fails for good, or patience ends.
func (k *clerk) retry(call func(context.Context) error) error {
	began, pause := time.Now(), retryFirst
	for {
		ctx, cancel := context.WithTimeout(k.ctx, CallTimeout)
		err := call(ctx)
		cancel()
		if err == nil || !passing(err) || time.Since(began) > reportPatience {
			return err
		}
		if serr := host.Sleep(k.ctx, pause); serr != nil {
			return err
		}
		pause = min(2*pause, retryMax)
	}
}

// passing reports a failure that may pass.
func passing(err error) bool {
	if errors.Is(err, mail.ErrEnding) {
		return false
	}
	switch mail.KindOf(err) {
	case mail.Unavailable, mail.Limit, mail.LowSpace:
		return true
	}
	return false
}

// extend keeps the claim. A failure is no reason to stop yet: the session begins
// no message after the claim's end.
func (k *clerk) extend() {
	ctx, cancel := context.WithTimeout(k.ctx, CallTimeout)
	defer cancel()
	asked := time.Now()
	res, err := k.spool.Claim(ctx, spool.Claim{Queue: k.queue, Node: k.node, Session: k.session, TTL: k.cfg.ClaimLife, Cause: k.cause})
	switch {
	case err != nil:
	case res.Denial == spool.Granted:
		k.granted(asked, res.Until)
	case res.Denial == spool.AlreadyClaimed:
		k.stale.Store(true)
		k.abort(errStale)
	}
}

// Touch says how far a node may rely on its claims: whoever hears of no leader does not
// know whether others have taken over.
type Touch uint8

const (
	InTouch Touch = iota
	Doubted       // it has heard of no leader for a while: it begins no message
	GivenUp       // for so long that its claims may be over: it writes nothing more
)

// grant is how long the claim holds.
type grant struct {
	asked time.Time // before the spool was
	until mail.Time // by the time in the rows
}

func (k *clerk) granted(asked time.Time, until mail.Time) { k.grant.Store(&grant{asked, until}) }

// holds reports whether the claim is surely ours for a while.
func (k *clerk) holds() bool { return k.inTouch() == InTouch && k.lasts(k.cfg.ClaimLife/10) }

func (k *clerk) inTouch() Touch {
	if k.touch == nil {
		return InTouch
	}
	return k.touch(k.began)
}

// lasts reports whether the claim holds at least so long. Three clocks are asked. The
// monotonic one stands still while the whole machine sleeps, the wall clock may be set, and
// the time in the rows, by which others get the queue, may leap. This node's own idea of
// now is not asked: it may be ahead of the rows by more than a claim's life, for long.
func (k *clerk) lasts(d time.Duration) bool {
	g := k.grant.Load()
	return k.inTouch() != GivenUp && passed(g.asked)+d < k.cfg.ClaimLife && k.stands().Add(d) < g.until
}

// passed is the time since a moment, by the clock that counted more.
func passed(since time.Time) time.Duration {
	return max(time.Since(since), time.Now().Round(0).Sub(since.Round(0)))
}

// report hands a result over, and waits while too many are unreported.
func (k *clerk) report(r spool.Result) { k.in <- r }

// settled reports what finish would take along; false: the claim or the record is lost.
func (k *clerk) settled() bool {
	k.settle(k.rest)
	k.rest = nil
	return !k.stale.Load() && !k.lost.Load()
}

// finish ends the session in the spool, with its last results. One that has lost its
// claim only reports them: what was sent is believed.
func (k *clerk) finish(f spool.Finish) (spool.FinishResult, error) {
	if k.stale.Load() {
		k.settle(k.rest)
		return spool.FinishResult{}, nil
	}
	if k.lost.Load() {
		k.giveUp(k.rest)
		return spool.FinishResult{}, k.why
	}
	if f.Results = k.rest; len(k.rest) > 0 {
		f.PrevAttempt = k.tried
		k.metrics.batches.Observe(float64(len(k.rest)))
	}
	var got spool.FinishResult
	err := k.retry(func(ctx context.Context) (err error) {
		got, err = k.spool.Finish(ctx, f)
		return err
	})
	if err != nil {
		k.giveUp(k.rest)
	}
	return got, err
}
