package session

import (
	"context"
	"errors"
	"net"
	"strconv"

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

	hostPort   string // see server
	isFallback bool   // the server is a customer's fallback route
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
func (s *Session) trackDial(dial func()) {
	if s.sharesSlot || !s.queue.IsOutbound() && s.cause != spool.CauseLogin && s.cause != spool.CauseFastRetry {
		dial()
		return
	}
	defer s.deps.Slots.BeginDial(s.req.Cause, s.control.markCongested).Stop()
	dial()
}
