package link

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"time"

	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/limit"
)

// acceptRetryDelay is the pause after an accept error, such as running out of file descriptors.
const acceptRetryDelay = 50 * time.Millisecond

func (l *Link) acceptLoop() {
	for {
		raw, err := l.listener.Accept()
		if l.ctx.Err() != nil {
			if err == nil {
				raw.Close()
			}
			return
		}
		if err != nil {
			if l.logLimiter.Allow() {
				l.log.Error("cannot accept a connection on the cluster port; retrying", "error", err)
			}
			host.Sleep(l.ctx, acceptRetryDelay)
			continue
		}
		drop := func() {
			l.metrics.dropped.WithLabelValues("full").Inc()
			raw.Close()
		}
		network := limit.NetworkOf(raw.RemoteAddr())
		release := l.handshakesByNetwork.Acquire(network, func(_, n int) bool { return n < max(1, l.opts.MaxHandshakes/perNetworkDivisor) })
		if release == nil {
			drop()
			continue
		}
		slot := l.handshakes.Acquire(network, l.opts.MaxHandshakes, drop)
		if slot == nil {
			release()
			drop()
			continue
		}
		l.wg.Go(func() {
			tc, c := l.handshake(raw)
			slot.Release()
			release()
			if tc != nil {
				l.dispatch(tc, c)
			}
		})
	}
}

// handshake performs the TLS handshake and the greeting on an inbound connection, within HandshakeTimeout. After a
// failure or a probe it closes the connection and returns nil.
func (l *Link) handshake(raw net.Conn) (*tls.Conn, *conn) {
	c := newConn(raw)
	c.traffic = &l.traffic
	defer context.AfterFunc(l.ctx, func() { c.Close() })()
	c.SetDeadline(time.Now().Add(l.opts.HandshakeTimeout))
	id := l.opts.Identity()
	tc := tls.Server(c, l.serverConfig(id))
	if err := tc.Handshake(); err != nil {
		l.metrics.dropped.WithLabelValues("handshake").Inc()
		l.warn("TLS handshake failed on the cluster port", raw.RemoteAddr(), err)
		c.Close()
		return nil, nil
	}
	state := tc.ConnectionState()
	c.proto = state.NegotiatedProtocol
	if c.proto == protoJoin {
		// Read the request as part of the handshake, so that a silent client cannot occupy a join slot.
		if c.joinRequest, c.joinReadErr = readRawFrame(tc, pki.MaxJoinRequestBytes); c.joinReadErr != nil && !errors.Is(c.joinReadErr, errFrame) {
			l.metrics.dropped.WithLabelValues("handshake").Inc()
			c.Close()
			return nil, nil
		}
		c.SetDeadline(time.Now().Add(l.opts.JoinTimeout))
		return tc, c
	}
	var rejectErr error
	ca := pki.SelectCA(state.PeerCertificates, id.CA, l.opts.IsMember)
	c.peer, rejectErr = pki.Verify(state.PeerCertificates[0], ca, l.opts.Wall(), l.opts.Authorize)
	if removedErr := l.removedPeerError(state.PeerCertificates, id); rejectErr != nil && removedErr != nil {
		rejectErr = removedErr
	}
	if err := l.answerHello(tc, c, rejectErr); err != nil {
		if _, ok := err.(probeError); !ok {
			l.warn("rejected a connection from another node", raw.RemoteAddr(), err)
		}
		l.lingerClose(tc, c)
		return nil, nil
	}
	c.SetDeadline(time.Time{})
	return tc, c
}

// serverConfig returns the TLS configuration for one inbound connection. A client that offers only protoJoin needs
// no certificate, and can use no other protocol.
func (l *Link) serverConfig(id *pki.Identity) *tls.Config {
	conf := l.baseTLSConfig()
	conf.Certificates = []tls.Certificate{*id.TLS()}
	conf.NextProtos = []string{protoRaft, protoRPC}
	conf.ClientAuth = tls.RequireAnyClientCert
	conf.VerifyConnection = func(s tls.ConnectionState) error {
		if s.NegotiatedProtocol == "" {
			return errFrame
		}
		_, err := pki.VerifyChain(s.PeerCertificates[0], pki.SelectCA(s.PeerCertificates, id.CA, l.opts.IsMember))
		if err != nil && l.removedPeerError(s.PeerCertificates, id) != nil {
			return nil // handshake rejects it with an explanation
		}
		return err // other checks follow in the greeting, which can carry a reason
	}
	conf.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		if !slices.Equal(h.SupportedProtos, []string{protoJoin}) {
			return nil, nil
		}
		join := l.baseTLSConfig()
		join.Certificates = conf.Certificates
		join.NextProtos = []string{protoJoin}
		return join, nil
	}
	return conf
}

// removedPeerError returns the Revoked error for a node that was removed before a CA rotation, and whose
// certificate is therefore no longer from the cluster CA. It returns nil for any other peer. It only selects the
// error message and never grants access.
func (l *Link) removedPeerError(chain []*x509.Certificate, id *pki.Identity) error {
	if len(chain) != 2 || chain[1].Equal(id.CA) {
		return nil
	}
	p, err := pki.VerifyChain(chain[0], chain[1])
	if err != nil || p.Cluster != id.Cluster {
		return nil
	}
	var r *pki.AuthError
	if !errors.As(l.opts.Authorize(p), &r) || r.Reason != pki.Revoked {
		return nil
	}
	return r
}

// dispatch passes a connection to the handler of its protocol.
func (l *Link) dispatch(tc *tls.Conn, c *conn) {
	l.metrics.accepted.WithLabelValues(protoLabel(c.proto)).Inc()
	switch c.proto {
	case protoRaft:
		l.raft.deliver(tc)
	case protoRPC:
		l.rpc.deliver(tc)
	case protoJoin:
		l.serveJoin(tc, c)
	}
}

const (
	lingerTimeout  = 2 * time.Second
	maxLingerBytes = 1 << 20
)

// lingerClose closes a connection so that the final response reaches the peer. It discards the peer's remaining
// data, because closing with unread data would send a reset that can overtake the response.
func (l *Link) lingerClose(tc *tls.Conn, c *conn) {
	defer context.AfterFunc(l.ctx, func() { c.Close() })()
	defer c.Close()
	c.SetDeadline(time.Now().Add(lingerTimeout))
	if tc.CloseWrite() != nil {
		return
	}
	b := make([]byte, 4<<10)
	for n := 0; n < maxLingerBytes; {
		k, err := c.Read(b)
		if n += k; err != nil {
			return
		}
	}
}
