package session

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strconv"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/host"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/spool"
)

const reclaimPollInterval = 100 * time.Millisecond

// conn is an open SMTP connection.
type conn struct {
	*link
	*smtpclient.Conn
	isFurther bool
	mainError *smtpclient.ConnectError // why the server is the fallback route; nil if it is not
}

func (c *conn) describe() plan.Server {
	overlaps := c.Ext.Pipelining && !c.LMTP
	return plan.Server{Name: net.JoinHostPort(c.Host, strconv.Itoa(int(c.Remote.Port()))), Host: c.Host, Addr: c.Remote,
		Overlaps: overlaps, Streams: overlaps && c.Ext.Chunking, LMTP: c.LMTP, MaxMessages: c.MaxMessages, RoundTrip: c.RoundTrip,
		IsLast: c.LastServer, IsFallback: c.mainError != nil}
}

// serve opens a connection, and sends its jobs until it ends. t is nil for the first one.
func (e *env) serve(ctx context.Context, l *link, d plan.Dial, t *target, noChunking bool) {
	defer func() {
		if r := recover(); r != nil {
			e.handlePanic(r)
			e.post(func(a *attempt) { a.closeLink(l, plan.Closed{}) })
		}
	}()
	c, t, connErr := e.open(ctx, d, t)
	if connErr != nil {
		l.trace.Note(connErr.Error())
		e.post(func(a *attempt) { a.recordDialError(l, connErr) })
		return
	}
	defer c.Close()
	if e.sharesSlot && !d.IsFurther {
		e.ConnSlots.CountRoute(1)
		defer e.ConnSlots.CountRoute(-1)
	}
	c.link, c.isFurther = l, d.IsFurther
	c.Ext.Chunking = c.Ext.Chunking && !noChunking
	c.WriteFence = e.checkClaim
	e.post(func(a *attempt) { a.recordConnection(c, t) })
	p := &pipeline{conn: c, env: e, policyReply: t.policyReply}
	err := p.run()
	if err != nil {
		l.trace.Note("connection closed: " + err.Error())
	}
	e.post(func(a *attempt) { a.recordEnd(c, p.inFlight, err) })
}

// open connects for a Dial. It returns the target for later ones.
func (e *env) open(ctx context.Context, d plan.Dial, t *target) (c *conn, _ *target, connErr *smtpclient.ConnectError) {
	if t == nil {
		t = &target{}
		if t.Target, connErr = e.resolve(); connErr != nil {
			return nil, nil, connErr
		}
		t.NoReport, t.RequireTLS = e.allTLSOptional(), e.path.requireTLS && t.Outbound
	}
	if d.IsFurther {
		c, connErr = e.connect(ctx, d, t.Target)
		return c, t, connErr
	}
	connect := func() { c, connErr = e.connect(ctx, d, t.Target) }
	e.trackDial(connect)
	if connErr == nil || len(d.Exclude) > 0 || e.path.isATRN() {
		return c, t, connErr
	}
	if relaxed := e.relaxTLSPolicy(t, connErr); relaxed != nil {
		t = relaxed
		e.trackDial(connect)
	} else if e.awaitReclaimed(connErr) {
		e.trackDial(connect)
	}
	return c, t, connErr
}

// connect opens a connection to a server of t, or else to its fallback. If both fail, the error is that of t.
func (e *env) connect(ctx context.Context, d plan.Dial, t smtpclient.Target) (*conn, *smtpclient.ConnectError) {
	if e.path.isATRN() {
		return e.connectATRN(ctx)
	}
	t.Only, t.Exclude = d.Only, d.Exclude
	c, connErr := e.client.Connect(ctx, t)
	if connErr == nil {
		return &conn{Conn: c}, nil
	}
	wasReachable := d.IsFurther || len(d.Exclude) > 0
	if t.Fallback == nil || wasReachable || ctx.Err() != nil {
		return nil, connErr
	}
	e.watchdog.recordProgress()
	smtptrace.FromContext(ctx).Note(connErr.Error() + "; trying the fallback route " + t.Fallback.Name)
	c, fallbackErr := e.client.Connect(ctx, *t.Fallback)
	if fallbackErr != nil {
		connErr.AddFallback(fallbackErr)
		return nil, connErr
	}
	e.Log.Info("the route is unreachable; using the fallback route", "queue", e.queue, "route", t.Name, "fallback", t.Fallback.Name, "error", connErr.Error())
	c.LastServer = true
	return &conn{Conn: c, mainError: connErr}, nil
}

// awaitReclaimed reports whether a first connection should be tried again, because other routes' further connections may
// have used up its server's limit. It waits for them to close.
func (e *env) awaitReclaimed(connErr *smtpclient.ConnectError) bool {
	server, err := netip.ParseAddrPort(connErr.Remote)
	if err != nil || !e.ServerConns.reclaim(server) {
		return false
	}
	for start := time.Now(); time.Since(start) < reclaimTime/2; {
		e.watchdog.recordProgress()
		if host.Sleep(e.control.dialCtx, reclaimPollInterval) != nil || !e.ServerConns.reclaim(server) {
			break
		}
	}
	return true
}

// trackDial calls dial, which performs a lookup or connection attempt. The scheduler may reuse the session's slot
// meanwhile or shorten the timeout, for an outbound queue, a login and a fast retry, which are repeated soon. Other
// sessions keep their slot and their full timeout, because some servers are behind dial-on-demand routers.
func (e *env) trackDial(dial func()) {
	isRepeated := e.queue.IsOutbound() || e.cause.Properties().Repeated
	if isRepeated && !e.sharesSlot {
		defer e.BeginDial(e.req.Cause, e.markCongested)()
	}
	dial()
}

// onConnect updates the watchdog and the metrics. The SMTP client calls it for each new connection.
func (s *Session) onConnect() {
	s.watchdog.recordProgress()
	s.Metrics.connects.Inc()
	s.firstConnOnce.Do(func() {
		if s.claimResult.Cause == spool.CauseLogin && s.claimResult.LastLogin != 0 {
			s.Metrics.firstByte.Observe(max(0, time.Since(s.claimResult.LastLogin.Std()).Seconds()))
		}
	})
}

// errClaimExpired aborts a connection because another session may have claimed the queue.
var errClaimExpired = errors.New("the queue claim has expired")

// checkClaim returns errClaimExpired if the session has lost its claim. It runs before each write to a connection,
// and also records progress for the watchdog.
func (s *Session) checkClaim() error {
	s.watchdog.recordProgress()
	if !s.reporter.isClaimValidFor(0) {
		return errClaimExpired
	}
	return nil
}
