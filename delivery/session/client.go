package session

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"

	"golang.org/x/time/rate"

	"bsmtpd/mail"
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

// OutboundTarget returns the servers for outbound mail to d: the smarthost if one is configured, otherwise the
// domain's MX hosts.
func OutboundTarget(ctx context.Context, c *smtpclient.Client, cfg *Config,
	d mail.Domain) (smtpclient.Target, *smtpclient.ConnectError) {
	if cfg.Smarthost == "" {
		return c.ResolveMX(ctx, d, uint16(cfg.OutboundPort))
	}
	name, port, err := SplitHost(cfg.Smarthost, cfg.OutboundPort)
	if err != nil {
		return smtpclient.Target{}, &smtpclient.ConnectError{Err: err}
	}
	t := smtpclient.Target{Name: cfg.Smarthost, Hosts: []string{name}, Port: port, TLS: cfg.SmarthostTLS, ImplicitTLS: port == ImplicitTLSPort}
	if cfg.SmarthostLogin.User != "" {
		t.Credentials = &cfg.SmarthostLogin
	}
	return t, nil
}

// ImplicitTLSPort is the port on which a smarthost expects TLS before its banner (RFC 8314 section 3.3).
const ImplicitTLSPort = 465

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

// SplitHost parses "host", "host:port", an IP address or "[address]:port". port is the default port.
func SplitHost(s string, port int) (string, uint16, error) {
	if a, err := netip.ParseAddr(s); err == nil {
		return a.String(), uint16(port), nil
	}
	host, portText, err := net.SplitHostPort(s)
	if err != nil {
		host, portText = s, strconv.Itoa(port)
	}
	n, err := strconv.ParseUint(portText, 10, 16)
	if err != nil || n == 0 {
		return "", 0, fmt.Errorf("%q: the port must be a number from 1 to 65535", s)
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return host, uint16(n), nil
	}
	d, err := mail.ParseDomain(host)
	if err != nil {
		return "", 0, fmt.Errorf("%q is not a host name or IP address: %w", s, err)
	}
	return string(d), uint16(n), nil
}

// trackDial calls dial, which performs a lookup or connection attempt. The scheduler may reuse the session's slot
// meanwhile or shorten the timeout, if the queue is outbound or a fast retry follows a failure. Other sessions for a
// customer's server keep their slot and their full timeout, because some are behind dial-on-demand routers.
func (s *Session) trackDial(dial func()) {
	if !s.queue.IsOutbound() && s.cause != spool.CauseLogin && s.cause != spool.CauseFastRetry {
		dial()
		return
	}
	defer s.deps.Slots.BeginDial(s.req.Cause, s.control.markCongested).Stop()
	dial()
}
