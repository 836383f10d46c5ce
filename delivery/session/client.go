package session

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// client opens the SMTP connections of one session.
type client struct {
	smtpclient.Client
	cfg     *Config
	limiter *rate.Limiter
}

// connect tries the servers of t in order until one completes the SMTP handshake.
func (c *client) connect(ctx context.Context, t smtpclient.Target) (*conn, *smtpclient.ConnectError) {
	nc, connErr := c.Connect(ctx, t)
	if connErr != nil {
		return nil, connErr
	}
	return c.newConn(nc), nil
}

func (c *client) newConn(nc *smtpclient.Conn) *conn {
	return &conn{Conn: nc, cfg: c.cfg, limiter: c.limiter, hostPort: net.JoinHostPort(nc.Host, strconv.Itoa(int(nc.Remote.Port())))}
}

// conn is a connection over which a session sends mail.
type conn struct {
	*smtpclient.Conn
	cfg     *Config
	limiter *rate.Limiter // limits the bandwidth of message data; nil if there is no limit

	hostPort     string                   // see server
	isFallback   bool                     // the server is a customer's fallback route
	mainError    *smtpclient.ConnectError // why that is used
	isFurther    bool                     // see further_conn.go
	testTimeout  time.Duration            // for the replies to an envelope while isUntested; 0 if the connection needs no test
	hasOtherMail bool                     // it has carried a job without mayBounce; only the writer uses it
	probe        sentProbe                // the last one; only the writer uses it

	answered     atomic.Int64 // messages that got a reply
	delivered    atomic.Int64 // those with a delivered recipient
	completed    atomic.Int64 // those with a delivered, bounced or unknown recipient
	failures     atomic.Int64 // its share of attempt.failures
	testsFailed  atomic.Int64 // refusals while isUntested that no working connection has had
	isDoubted    atomic.Bool  // see workerPool.doubt
	refusedData  atomic.Bool  // the server has refused a message after receiving it
	isSpent      atomic.Bool  // it has reached a limit, so the remaining mail needs a new connection
	mustFailOver atomic.Bool  // the server has deferred so much that the next one is tried

	// credit is how many messages may be in flight. It is 0 while a customer's server defers mail, which then gets one
	// envelope at a time, because many servers slow down after a few errors.
	credit atomic.Int64
	// expectedLimit is how many messages were answered on the route's last spent connection, or 0.
	expectedLimit int64
}

// maxInFlight returns how many messages may await their replies. Only one is sent past the expected limit until the
// server answers it, because the others would waste bandwidth and count as errors.
func (c *conn) maxInFlight() int {
	n := min(c.credit.Load(), int64(c.cfg.WindowMessages))
	if left := c.expectedLimit - c.answered.Load(); c.expectedLimit > 0 && left >= 0 {
		n = min(n, left+1)
	}
	return int(max(1, n))
}

// wrapError adds a description to a network error. It returns local errors (an unreadable body or an expired claim)
// unchanged.
func (c *conn) wrapError(err error) error {
	var readErr *bodyReadError
	if errors.As(err, &readErr) || errors.Is(err, errClaimExpired) {
		return err
	}
	return c.DescribeError(err)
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

// trackDial calls dial, which performs a lookup or connection attempt. The scheduler may reuse the session's slot
// meanwhile or shorten the timeout, for an outbound queue, a login and a fast retry, which are repeated soon. Other
// sessions keep their slot and their full timeout, because some servers are behind dial-on-demand routers.
func (a *attempt) trackDial(dial func()) {
	isRepeated := a.queue.IsOutbound() || a.cause.Properties().Repeated
	if a.sharesSlot || !isRepeated {
		dial()
		return
	}
	defer a.deps.Slots.BeginDial(a.req.Cause, a.markCongested).Stop()
	dial()
}

// onConnect updates the watchdog and the metrics. The SMTP client calls it for each new connection.
func (s *Session) onConnect() {
	s.watchdog.recordProgress()
	s.deps.Metrics.connects.Inc()
	s.firstConnOnce.Do(func() {
		if s.claimResult.Cause == spool.CauseLogin && s.claimResult.LastLogin != 0 {
			s.deps.Metrics.firstByte.Observe(max(0, time.Since(s.claimResult.LastLogin.Std()).Seconds()))
		}
	})
}
