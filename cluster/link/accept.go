package link

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"time"

	"bsmtpd/cluster/pki"
	"bsmtpd/host"
)

// acceptRetryDelay is how long nobody is accepted after an error, such as no free file
// descriptor.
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
		slot := l.handshakes.Acquire(raw.RemoteAddr(), drop)
		if slot == nil {
			drop()
			continue
		}
		l.wg.Go(func() {
			tc, c := l.handshake(raw)
			slot.Release()
			if tc != nil {
				l.dispatch(tc, c)
			}
		})
	}
}

// handshake brings a connection through TLS and greeting, in the time that there is for
// it. nil: nothing came of it, and it is closed.
func (l *Link) handshake(raw net.Conn) (*tls.Conn, *conn) {
	c := newConn(raw)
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
		// What it wants belongs to the handshake: a stranger without a word takes the
		// place of no node that joins.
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

// serverConfig is for one connection. Whoever offers to join and nothing else is let
// through without a certificate, and gets to nothing else.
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
			return nil // it is refused all the same
		}
		return err // the rest is said in words, see greeting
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

// removedPeerError is what a node is to hear that was removed before the authority was exchanged: its
// certificate is none of this cluster any more. nil: it is no such node. Nobody is let in by it.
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

// dispatch gives a connection to those it is for.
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

// lingerClose closes a connection so that the last words arrive: what the other side is
// still sending is read and thrown away, or a reset would overtake them.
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
