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

	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// JoinHandler accepts or rejects a well-formed join request. The context expires after Options.JoinTimeout. The
// handler must record the use of the token before it returns. A node may repeat its request if the reply was lost.
type JoinHandler func(ctx context.Context, r pki.JoinRequest, from netip.Addr) (pki.JoinReply, error)

// protocolQuery is sent as a JSON string in place of a join request, to ask for the member's protocol version.
const protocolQuery = "protocol"

// joinResponse is the response to a join request, either Reply or a rejection, or the response to a protocolQuery.
type joinResponse struct {
	Reply     *pki.JoinReply `json:"reply,omitempty"`
	Rejection string         `json:"refused,omitempty"`
	Kind      string         `json:"kind,omitempty"` // mail.Kind of the error
	Reason    pki.Reason     `json:"reason,omitempty"`
	Protocol  int            `json:"speaks,omitempty"` // Options.Protocol
}

// joinLimiter limits the concurrency and rate of join requests without a known token.
type joinLimiter struct {
	slots   chan struct{}
	limiter *rate.Limiter
}

func (j *joinLimiter) open() {
	j.slots = make(chan struct{}, maxConcurrentJoins)
	j.limiter = rate.NewLimiter(rate.Every(joinInterval), joinBurst)
}

// serveJoin answers one request and closes the connection.
func (l *Link) serveJoin(tc *tls.Conn, c *conn) {
	defer l.lingerClose(tc, c)
	defer context.AfterFunc(l.ctx, func() { c.Close() })()
	if string(c.joinRequest) == `"`+protocolQuery+`"` {
		writeFrame(tc, joinResponse{Protocol: l.opts.Protocol}, pki.MaxJoinReplyBytes)
		return
	}
	r, token, err := pki.ParseJoinRequest(c.joinRequest)
	if c.joinReadErr != nil {
		err = mail.Fail(mail.Invalid, c.joinReadErr.Error())
	}
	// Limit unauthenticated requests, because each may cost a log entry. Requests with a known token are exempt.
	if err != nil || !l.opts.IsKnownToken(token) {
		select {
		case l.joins.slots <- struct{}{}:
			defer func() { <-l.joins.slots }()
		default:
			l.rejectOverLimit(tc)
			return
		}
		if !l.joins.limiter.Allow() {
			l.rejectOverLimit(tc)
			return
		}
	}
	var resp joinResponse
	if err != nil {
		resp = joinRejection(err, l.node)
	} else {
		resp, err = l.handleJoin(r, c)
	}
	switch {
	case err == nil:
		l.metrics.joins.WithLabelValues("done").Inc()
	case resp.Rejection != "" && resp.Kind != mail.Other.String():
		l.metrics.joins.WithLabelValues("refused").Inc()
		l.warn("join request rejected", c.RemoteAddr(), err)
	default:
		l.metrics.joins.WithLabelValues("failed").Inc()
		l.warn("join request failed", c.RemoteAddr(), err)
	}
	writeFrame(tc, resp, pki.MaxJoinReplyBytes)
}

func (l *Link) rejectOverLimit(tc *tls.Conn) {
	l.metrics.dropped.WithLabelValues("flood").Inc()
	writeFrame(tc, joinResponse{Kind: mail.Limit.String(), Rejection: "too many join requests; try again in a minute"}, pki.MaxJoinReplyBytes)
}

// handleJoin passes a well-formed request to Options.Join and builds the response.
func (l *Link) handleJoin(r pki.JoinRequest, c *conn) (joinResponse, error) {
	if l.opts.Join == nil {
		err := mail.Failf(mail.Unavailable, "node %s does not accept join requests; use another member", l.node)
		return joinRejection(err, l.node), err
	}
	ctx, cancel := context.WithTimeout(l.ctx, l.opts.JoinTimeout)
	defer cancel()
	reply, err := l.opts.Join(ctx, r, addressOf(c.RemoteAddr()))
	if err != nil {
		return joinRejection(err, l.node), fmt.Errorf("node %s at %s: %w", r.Node, r.Address, err)
	}
	return joinResponse{Reply: &reply}, nil
}

// addressOf returns the IP address of addr, or the zero Addr if it has none.
func addressOf(addr net.Addr) netip.Addr {
	addrPort, _ := netip.ParseAddrPort(addr.String())
	return addrPort.Addr().Unmap()
}

func joinRejection(err error, node string) joinResponse {
	kind := mail.KindOf(err)
	resp := joinResponse{Kind: kind.String(), Rejection: err.Error()}
	if kind == mail.Other {
		resp.Rejection = fmt.Sprintf("the request failed on node %s; check its log", node)
	}
	resp.Rejection = resp.Rejection[:min(len(resp.Rejection), maxReasonBytes)]
	if r, ok := errors.AsType[*pki.AuthError](err); ok {
		resp.Reason = r.Reason
	}
	return resp
}

// JoinOptions holds the parameters of a join request.
type JoinOptions struct {
	Address   string // cluster address of any member
	Token     pki.Token
	Key       *ecdsa.PrivateKey // must be saved before Join is called; see pki.NewJoinRequest
	Node      string
	Advertise string // address at which peers reach the new node
	Version   string
	Learner   bool
	Site      string
	Protocol  int              // see pki.JoinRequest
	Settings  bool             // see pki.JoinRequest
	Wall      func() time.Time // nil for the system clock
	Timeout   time.Duration    // default 30 s
}

// Join asks a member to admit this node. It trusts only the CA that the token names. Network errors and errors of
// kind Unavailable or Limit may be temporary; Denied and Invalid are permanent.
func Join(ctx context.Context, h host.Host, o JoinOptions) (*pki.Identity, pki.JoinReply, error) {
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Timeout == 0 {
		o.Timeout = 30 * time.Second
	}
	r, err := pki.NewJoinRequest(o.Token, o.Key, o.Node, o.Advertise)
	if err != nil {
		return nil, pki.JoinReply{}, err
	}
	r.Version, r.Learner, r.Site, r.Protocol, r.Settings = o.Version, o.Learner, o.Site, o.Protocol, o.Settings
	ctx, cancel := context.WithTimeout(ctx, o.Timeout)
	defer cancel()
	resp, err := requestJoin(ctx, h, o, r)
	if err != nil {
		return nil, pki.JoinReply{}, fmt.Errorf("join cluster %s at %s: %w", o.Token.Cluster, o.Address, host.SimplifyError(err))
	}
	switch {
	case resp.Reason != "":
		return nil, pki.JoinReply{}, &pki.AuthError{Reason: resp.Reason, Text: resp.Rejection}
	case resp.Rejection != "":
		return nil, pki.JoinReply{}, mail.Fail(mail.ParseKind(resp.Kind), resp.Rejection)
	case resp.Reply == nil:
		return nil, pki.JoinReply{}, errFrame
	}
	id, err := resp.Reply.Accept(o.Token, o.Key, o.Node, o.Wall())
	return id, *resp.Reply, err
}

// QueryProtocol returns the newest protocol version that the member at address supports, or 0 if it rejects the query,
// as releases before 2.0.0 do. It trusts only the CA that the token names, and does not send the token.
func QueryProtocol(ctx context.Context, h host.Host, address string, t pki.Token) (int, error) {
	resp, err := requestJoin(ctx, h, JoinOptions{Address: address, Token: t, Wall: time.Now}, protocolQuery)
	return resp.Protocol, err
}

func requestJoin(ctx context.Context, h host.Host, o JoinOptions, r any) (resp joinResponse, err error) {
	raw, err := h.Net.Dial(ctx, "tcp", netip.Addr{}, o.Address)
	if err != nil {
		return resp, err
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
		InsecureSkipVerify: true, // VerifyConnection checks the chain against the token's CA fingerprint
		VerifyConnection: func(s tls.ConnectionState) error {
			return verifyMember(s.PeerCertificates, o.Token, o.Wall())
		},
	})
	if err := tc.Handshake(); err != nil {
		return resp, err
	}
	if tc.ConnectionState().NegotiatedProtocol != protoJoin {
		return resp, errFrame
	}
	if err := writeFrame(tc, r, pki.MaxJoinRequestBytes); err != nil {
		return resp, err
	}
	err = readFrame(tc, &resp, pki.MaxJoinReplyBytes)
	return resp, err
}

// verifyMember checks that chain is a node certificate issued by the CA that the token names.
func verifyMember(chain []*x509.Certificate, t pki.Token, now time.Time) error {
	ca := chain[len(chain)-1]
	if err := t.CheckCA(ca); err != nil {
		return err
	}
	_, err := pki.Verify(chain[0], ca, now, nil)
	return err
}
