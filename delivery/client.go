package delivery

import (
	"context"
	"errors"
	"sync/atomic"

	"golang.org/x/time/rate"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// Self is who this node is.
type Self struct {
	Node string // name in the cluster
	smtpclient.Self
}

// client makes the connections of one session.
type client struct {
	smtpclient.Client
	self    *Self
	cfg     *Config
	limiter *rate.Limiter
}

// connect tries a target's servers in order until one greets.
func (c *client) connect(ctx context.Context, t smtpclient.Target) (*conn, *smtpclient.Refusal) {
	nc, ref := c.Connect(ctx, t)
	if ref != nil {
		return nil, ref
	}
	return &conn{Conn: nc, cfg: c.cfg, limiter: c.limiter}, nil
}

// outTarget is where the mail for a domain in the world goes.
func (c *client) outTarget(ctx context.Context, d mail.Domain) (smtpclient.Target, *smtpclient.Refusal) {
	if c.cfg.Smarthost == "" {
		return c.Find(ctx, d, uint16(c.cfg.OutPort))
	}
	name, port, err := splitHost(c.cfg.Smarthost, c.cfg.OutPort)
	if err != nil {
		return smtpclient.Target{}, &smtpclient.Refusal{Err: err}
	}
	return smtpclient.Target{Text: c.cfg.Smarthost, Hosts: []string{name}, Port: port}, nil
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
	return c.Explain(err)
}

// errOver ends a connection whose queue may belong to another session by now.
var errOver = errors.New("the queue claim has expired")

// fence keeps a session that has lost its claim from writing. It is asked before each piece.
func (s *session) fence() error {
	s.moves()
	if !s.clerk.lasts(0) {
		return errOver
	}
	return nil
}

// turns counts sessions.
type turns struct{ n atomic.Uint64 }

func (t *turns) next() uint64 { return t.n.Add(1) - 1 }
