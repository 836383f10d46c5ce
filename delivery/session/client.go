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
)

// client makes the connections of one session.
type client struct {
	smtpclient.Client
	cfg     *Config
	limiter *rate.Limiter
}

// connect tries a target's servers in order until one greets.
func (c *client) connect(ctx context.Context, t smtpclient.Target) (*conn, *smtpclient.ConnectError) {
	nc, ref := c.Connect(ctx, t)
	if ref != nil {
		return nil, ref
	}
	return &conn{Conn: nc, cfg: c.cfg, limiter: c.limiter}, nil
}

// OutboundTarget is where the mail for a domain in the world goes.
func OutboundTarget(ctx context.Context, c *smtpclient.Client, cfg *Config,
	d mail.Domain) (smtpclient.Target, *smtpclient.ConnectError) {
	if cfg.Smarthost == "" {
		return c.ResolveMX(ctx, d, uint16(cfg.OutPort))
	}
	name, port, err := SplitHost(cfg.Smarthost, cfg.OutPort)
	if err != nil {
		return smtpclient.Target{}, &smtpclient.ConnectError{Err: err}
	}
	return smtpclient.Target{Name: cfg.Smarthost, Hosts: []string{name}, Port: port}, nil
}

// conn is a connection over which a session sends mail.
type conn struct {
	*smtpclient.Conn
	cfg     *Config
	limiter *rate.Limiter // of bodies; nil: none
}

// explain says what ended a message: the network, or we ourselves.
func (c *conn) explain(err error) error {
	var u *unreadable
	if errors.As(err, &u) || errors.Is(err, errOver) {
		return err
	}
	return c.DescribeError(err)
}

// errOver ends a connection whose queue may belong to another session by now.
var errOver = errors.New("the queue claim has expired")

// fence keeps a session that has lost its claim from writing. It is asked before each piece.
func (s *Session) fence() error {
	s.dog.moves()
	if !s.clerk.lasts(0) {
		return errOver
	}
	return nil
}

// SplitHost reads "host", "host:port", an IP address or "[address]:port".
func SplitHost(s string, port int) (string, uint16, error) {
	if a, err := netip.ParseAddr(s); err == nil {
		return a.String(), uint16(port), nil
	}
	host, digits, err := net.SplitHostPort(s)
	if err != nil {
		host, digits = s, strconv.Itoa(port)
	}
	n, err := strconv.ParseUint(digits, 10, 16)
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

// seek runs a search for a server. Customers' servers are few, and some have to be dialled by
// their router first: who looks for one keeps his place, and is not hurried.
func (s *Session) seek(search func()) {
	if !s.queue.IsOutbound() {
		search()
		return
	}
	defer s.deps.Slots.BeginDial(s.req.Cause, s.control.rush).Stop()
	search()
}
