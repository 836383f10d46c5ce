package link

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/netip"

	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
)

// dial connects to a node, and returns once both sides have authenticated and accepted each other.
func (l *Link) dial(ctx context.Context, node, proto string) (*tls.Conn, error) {
	tc, err := l.tryDial(ctx, node, proto)
	l.metrics.dialed.WithLabelValues(protoLabel(proto), outcomeLabel(err)).Inc()
	return tc, err
}

func (l *Link) tryDial(ctx context.Context, node, proto string) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, l.opts.HandshakeTimeout)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	address, ok := l.opts.Address(node)
	if !ok {
		return nil, noAddressError(node)
	}
	tc, c, err := l.connect(ctx, node, address, proto)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { c.Close() })
	g, err := l.greet(tc, node, false)
	if err == nil {
		c.instance = g.Instance
		err = l.register(c, g.Version)
	}
	if !stop() {
		err = errors.Join(ctx.Err(), err)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return tc, nil
}

// connect opens a TLS connection to address, and verifies that the certificate belongs to the named node.
func (l *Link) connect(ctx context.Context, node, address, proto string) (*tls.Conn, *conn, error) {
	raw, err := l.host.Net.Dial(ctx, "tcp", netip.Addr{}, address)
	if err != nil {
		return nil, nil, fmt.Errorf("connect to node %s at %s: %w", node, address, host.SimplifyError(err))
	}
	id := l.opts.Identity()
	c := newConn(raw)
	c.traffic = &l.traffic
	c.proto, c.outbound = proto, true
	conf := l.baseTLSConfig()
	conf.NextProtos = []string{proto}
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return id.TLS(), nil }
	conf.InsecureSkipVerify = true // VerifyConnection applies the cluster's own rules and error messages
	conf.VerifyConnection = func(s tls.ConnectionState) (err error) {
		ca := pki.SelectCA(s.PeerCertificates, id.CA, l.opts.IsMember)
		c.peer, err = pki.VerifyNode(s.PeerCertificates[0], ca, node, l.opts.Wall(), l.opts.Authorize)
		return err
	}
	tc := tls.Client(c, conf)
	stop := context.AfterFunc(ctx, func() { c.Close() })
	err = tc.Handshake()
	if !stop() {
		err = errors.Join(ctx.Err(), err)
	}
	if err == nil && tc.ConnectionState().NegotiatedProtocol != proto {
		err = errFrame
	}
	if err != nil {
		c.Close()
		return nil, nil, fmt.Errorf("node %s at %s: %w", node, address, host.SimplifyError(err))
	}
	return tc, c, nil
}
