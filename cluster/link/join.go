package link

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"golang.org/x/time/rate"

	"bsmtpd/cluster/pki"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Joiner decides about a request to join, which is well formed. The context ends with
// the time for the whole request. Whoever decides must have recorded the use of the
// token before he returns; the same node may ask again when its answer was lost.
type Joiner func(ctx context.Context, r pki.JoinRequest, from netip.Addr) (pki.JoinReply, error)

// joinAnswer is what a new node gets: Reply, or why not.
type joinAnswer struct {
	Reply   *pki.JoinReply `json:"reply,omitempty"`
	Refused string         `json:"refused,omitempty"`
	Kind    string         `json:"kind,omitempty"` // of the error
	Reason  pki.Reason     `json:"reason,omitempty"`
}

// joins bounds what strangers may ask.
type joins struct {
	places chan struct{}
	pace   *rate.Limiter
}

func (j *joins) open() {
	j.places = make(chan struct{}, joinsAtATime)
	j.pace = rate.NewLimiter(rate.Every(joinEvery), joinBurst)
}

// serveJoin answers one request and closes the connection.
func (l *Link) serveJoin(tc *tls.Conn, c *conn) {
	defer l.part(tc, c)
	defer context.AfterFunc(l.ctx, func() { c.Close() })()
	r, token, err := pki.ParseJoin(c.request)
	if c.unread != nil {
		err = mail.Fail(mail.Invalid, c.unread.Error())
	}
	// Strangers have some places and a pace, for each of them may cost an entry of the log.
	// Who shows a token of the cluster is none.
	if err != nil || !l.opts.Knows(token) {
		select {
		case l.joins.places <- struct{}{}:
			defer func() { <-l.joins.places }()
		default:
			l.turnAway(tc)
			return
		}
		if !l.joins.pace.Allow() {
			l.turnAway(tc)
			return
		}
	}
	var a joinAnswer
	if err != nil {
		a = refusal(err, l.node)
	} else {
		a, err = l.decide(r, c)
	}
	switch {
	case err == nil:
		l.metrics.joins.WithLabelValues("done").Inc()
	case a.Refused != "" && a.Kind != mail.Other.String():
		l.metrics.joins.WithLabelValues("refused").Inc()
		l.warn("join request rejected", c.RemoteAddr(), err)
	default:
		l.metrics.joins.WithLabelValues("failed").Inc()
		l.warn("join request failed", c.RemoteAddr(), err)
	}
	writeFrame(tc, a, pki.MaxJoinReply)
}

func (l *Link) turnAway(tc *tls.Conn) {
	l.metrics.dropped.WithLabelValues("flood").Inc()
	writeFrame(tc, joinAnswer{Kind: mail.Limit.String(), Refused: "too many join requests; try again in a minute"}, pki.MaxJoinReply)
}

// decide answers a request that is well formed.
func (l *Link) decide(r pki.JoinRequest, c *conn) (joinAnswer, error) {
	if l.opts.Join == nil {
		err := mail.Fail(mail.Unavailable, fmt.Sprintf("node %s does not accept join requests; use another member", l.node))
		return refusal(err, l.node), err
	}
	ctx, cancel := context.WithTimeout(l.ctx, l.opts.JoinTimeout)
	defer cancel()
	reply, err := l.opts.Join(ctx, r, addressOf(c.RemoteAddr()))
	if err != nil {
		return refusal(err, l.node), fmt.Errorf("node %s at %s: %w", r.Node, r.Address, err)
	}
	return joinAnswer{Reply: &reply}, nil
}

// addressOf is who calls, as far as the network knows.
func addressOf(a net.Addr) netip.Addr {
	at, _ := netip.ParseAddrPort(a.String())
	return at.Addr().Unmap()
}

func refusal(err error, node string) joinAnswer {
	kind := mail.KindOf(err)
	a := joinAnswer{Kind: kind.String(), Refused: err.Error()}
	if kind == mail.Other {
		a.Refused = fmt.Sprintf("the request failed on node %s; check its log", node)
	}
	a.Refused = a.Refused[:min(len(a.Refused), maxWords)]
	var r *pki.Refusal
	if errors.As(err, &r) {
		a.Reason = r.Reason
	}
	return a
}

// JoinOptions are what a new node asks with.
type JoinOptions struct {
	Address   string // of any member
	Token     pki.Token
	Key       *ecdsa.PrivateKey // kept before Join is called: see pki.NewJoin
	Node      string
	Advertise string // where the others reach the new node
	Version   string
	Learner   bool
	Site      string
	Speaks    int              // see pki.JoinRequest
	Wall      func() time.Time // nil: the system's clock
	Timeout   time.Duration    // 30 s
}

// Join asks a member to let this node in. It trusts nobody but the authority that the
// token names. An error of kind Unavailable or Limit, or of the network, may pass;
// Denied and Invalid will not.
func Join(ctx context.Context, h host.Host, o JoinOptions) (*pki.Identity, pki.JoinReply, error) {
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Timeout == 0 {
		o.Timeout = 30 * time.Second
	}
	r, err := pki.NewJoin(o.Token, o.Key, o.Node, o.Advertise)
	if err != nil {
		return nil, pki.JoinReply{}, err
	}
	r.Version, r.Learner, r.Site, r.Speaks = o.Version, o.Learner, o.Site, o.Speaks
	ctx, cancel := context.WithTimeout(ctx, o.Timeout)
	defer cancel()
	a, err := ask(ctx, h, o, r)
	if err != nil {
		return nil, pki.JoinReply{}, fmt.Errorf("join cluster %s at %s: %w", o.Token.Cluster, o.Address, host.SimplifyError(err))
	}
	switch {
	case a.Reason != "":
		return nil, pki.JoinReply{}, &pki.Refusal{Reason: a.Reason, Text: a.Refused}
	case a.Refused != "":
		return nil, pki.JoinReply{}, mail.Fail(mail.ParseKind(a.Kind), a.Refused)
	case a.Reply == nil:
		return nil, pki.JoinReply{}, errFrame
	}
	id, err := a.Reply.Accept(o.Token, o.Key, o.Node, o.Wall())
	return id, *a.Reply, err
}

func ask(ctx context.Context, h host.Host, o JoinOptions, r pki.JoinRequest) (a joinAnswer, err error) {
	raw, err := h.Net.Dial(ctx, "tcp", netip.Addr{}, o.Address)
	if err != nil {
		return a, err
	}
	c := newConn(raw)
	defer c.Close()
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer func() {
		if !stop() {
			err = errors.Join(ctx.Err(), err)
		}
	}()
	tc := tls.Client(c, &tls.Config{
		MinVersion:         tls.VersionTLS13,
		NextProtos:         []string{protoJoin},
		Time:               o.Wall,
		InsecureSkipVerify: true, // VerifyConnection does it, by the token's fingerprint
		VerifyConnection: func(s tls.ConnectionState) error {
			return verifyMember(s.PeerCertificates, o.Token, o.Wall())
		},
	})
	if err := tc.Handshake(); err != nil {
		return a, err
	}
	if tc.ConnectionState().NegotiatedProtocol != protoJoin {
		return a, errFrame
	}
	if err := writeFrame(tc, r, pki.MaxJoin); err != nil {
		return a, err
	}
	err = readFrame(tc, &a, pki.MaxJoinReply)
	return a, err
}

// verifyMember checks that a chain is a member's, behind which stands the authority
// that the token names.
func verifyMember(chain []*x509.Certificate, t pki.Token, now time.Time) error {
	ca := chain[len(chain)-1]
	if err := t.CheckCA(ca); err != nil {
		return err
	}
	_, err := pki.Verify(chain[0], ca, now, nil)
	return err
}
