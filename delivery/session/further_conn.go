package session

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/spool"
)

// A further connection is one that a route opens while it has another. A server may refuse it at any stage and with
// any reply, which counts against neither the route nor a message. It is untested until it has delivered a message.

const (
	// maxUntestedAnswers is after how many refused messages an untested connection is closed.
	maxUntestedAnswers = 2
	// maxOrdinaryAnswers replaces it for refusals that working connections have too.
	maxOrdinaryAnswers = 6
)

const reclaimPollInterval = 100 * time.Millisecond

// isUntested reports whether c is a further connection to a customer's server that has delivered nothing. c may be nil.
func (c *conn) isUntested() bool { return c != nil && c.testTimeout > 0 && c.delivered.Load() == 0 }

func (c *conn) hasFailedTest() bool {
	if !c.isUntested() {
		return false
	}
	return c.testsFailed.Load() >= maxUntestedAnswers || c.answered.Load() >= maxOrdinaryAnswers
}

// dial opens the worker's next connection, or returns nil and whether the worker continues. A further connection goes to
// the same server of a customer as the first, because its refusal is no reason to use another address or the fallback route.
func (w *worker) dial() (c *conn, continues bool) {
	a, start := w.a, time.Now()
	isFurther, g := w.pool.beginDial()
	ctx, t := a.control.dialCtx, w.target
	isPinned := isFurther && a.queue.IsAccount() && len(t.Exclude) == 0
	timeout := dialTimeout + 3*g.setup
	if isPinned {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(w.pool.dialCtx, timeout)
		defer cancel()
		t.Only, t.Fallback = g.server, nil
	}
	var connErr *smtpclient.ConnectError
	connect := func() { c, connErr = a.connect(smtptrace.NewContext(ctx, w.trace), t) }
	if isFurther {
		connect()
	} else {
		a.trackDial(connect)
	}
	switch {
	case connErr == nil:
		c.isFurther = isFurther
		if isPinned {
			c.testTimeout = 2*timeout + 3*g.took
		}
		w.pool.recordConnection(w, c, time.Since(start))
		return c, true
	case w.failBack():
		return nil, true
	case !isFurther && w.relaxTLSPolicy(connErr):
		return nil, true
	case !isFurther && w.awaitReclaimed(connErr):
		return nil, true
	case !isFurther:
		w.handleConnectError(connErr)
		return nil, false
	case len(t.Exclude) > 0:
	case ctx.Err() != nil:
		w.pool.recordSilence(start)
	default:
		w.pool.recordRefusal(connErr.Host != "")
	}
	w.trace.Note("further connection not used: " + connErr.Error())
	return nil, !w.leave() // without other connections, the next one shows whether the server works
}

// awaitReclaimed reports whether a first connection should be tried again, because other routes' further connections may
// have used up its server's limit. It waits for them to close, once for each worker.
func (w *worker) awaitReclaimed(connErr *smtpclient.ConnectError) bool {
	a := w.a
	server, err := netip.ParseAddrPort(connErr.Remote)
	if err != nil || w.hasReclaimed || !a.deps.ServerConns.reclaim(server) {
		return false
	}
	w.hasReclaimed = true
	for start := time.Now(); time.Since(start) < reclaimTime/2; {
		a.watchdog.recordProgress()
		if host.Sleep(a.control.dialCtx, reclaimPollInterval) != nil || !a.deps.ServerConns.reclaim(server) {
			break
		}
	}
	return true
}

// isTestOf reports whether a failure of j casts doubt on c. It does not if j has failed on another connection.
func isTestOf(c *conn, j *job) bool { return c.isUntested() && !j.wasDoubted && !j.wasResent }

// mayBeRefusedConn reports whether a job may have failed only because its connection is a further one. A reply that
// names another reason is believed, up to maxUntestedAnswers.
func mayBeRefusedConn(j *job, results []spool.RecipientResult) bool {
	for i, r := range results {
		switch topic := replyclass.Classify(j.stage(i), r.Reply).Topic; {
		case r.Status == spool.Sent:
			return false
		case topic == replyclass.FullMailbox, topic == replyclass.Greylisting, topic == replyclass.OneMessage:
			return false
		}
	}
	return true
}

// endsUntested handles the end of an untested connection. It returns false if handleConnEnd must do so, because the
// connection has ended normally or a message may be to blame.
func (w *worker) endsUntested(c *conn, err error) bool {
	if !c.isUntested() || w.a.control.ctx.Err() != nil {
		return false
	}
	j := w.tracker.first(jobInFlight)
	isLostEarly := isConnLost(err) && !errors.As(err, new(*panicError))
	if j != nil {
		isRefused := errors.As(err, new(*serverClosingError)) && w.a.rules.mayResend(j)
		mayResend := !j.hasData || isRefused
		isLostEarly = isLostEarly && mayResend && isTestOf(c, j)
	}
	switch {
	case c.isDoubted.Load() && j == nil:
	case isLostEarly && j != nil:
		w.pool.doubt(j, c)
	case isLostEarly:
		w.pool.recordRefusal(true)
	default:
		if err != nil || c.isSpent.Load() || c.hasFailedTest() {
			w.pool.dropUntested()
		}
		return false
	}
	w.trace.Note("further connection not used, because the server may have refused it")
	w.pool.recordDisconnect(w, false)
	w.tracker.reset(false)
	return true
}
