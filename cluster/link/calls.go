package link

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"bsmtpd/cluster/pki"
)

const (
	callHeaderBytes = 16 << 10 // of a call
	callBacklog     = 16       // connections that the server has not accepted yet
	streamWindow    = 1 << 20  // bytes on the way for one answer
	connWindow      = 4<<20 - 1
)

// calls are HTTP/2 in both directions.
type calls struct {
	ready  chan net.Conn
	closed chan struct{}
	server *http.Server
	client *http.Client
	trans  *http.Transport

	mu     sync.Mutex // guards what follows, and is never held while dialing
	failed map[string]failure
}

// failure is the last dial of a node that failed.
type failure struct {
	err error
	at  time.Time
}

// redial is how long after a failed dial calls to the node fail the same way. They
// wait for one connection; without it each of them would try again by itself, one
// after another.
const redial = 100 * time.Millisecond

type connKey struct{}

// PeerOf says which node makes a call; ok is false where the request did not come
// through a Link.
func PeerOf(r *http.Request) (p pki.Peer, ok bool) {
	c, ok := r.Context().Value(connKey{}).(*conn)
	if !ok {
		return p, false
	}
	return c.peer, true
}

// InstanceOf names the process that makes a call; empty where PeerOf is not ok.
func InstanceOf(r *http.Request) string {
	c, ok := r.Context().Value(connKey{}).(*conn)
	if !ok {
		return ""
	}
	return c.instance
}

// Client makes calls to other nodes: the host of the URL is the node's name, the
// scheme https. Calls to one node share a connection, and one that does not answer
// for twice Options.Ping is given up. A call needs a deadline of its own: it waits for
// a connection, and for its turn when Options.CallsPerPeer are at work. How large a body
// may be is the handler's affair.
//
// A call that ended in an error may have been carried out. net/http repeats some
// calls by itself where it sees that the node has not begun with them; a body that
// has been sent it repeats only if the request has GetBody.
func (l *Link) Client() *http.Client { return l.calls.client }

func (c *calls) open(l *Link) {
	c.ready, c.closed, c.failed = make(chan net.Conn, callBacklog), make(chan struct{}), map[string]failure{}
	var h2 http.Protocols
	h2.SetHTTP2(true)
	handler := l.opts.Calls
	if handler == nil {
		handler = http.NotFoundHandler()
	}
	c.server = &http.Server{
		Handler:           handler,
		Protocols:         &h2,
		ReadHeaderTimeout: l.opts.HandshakeTimeout,
		IdleTimeout:       l.opts.CallIdle,
		MaxHeaderBytes:    callHeaderBytes,
		ErrorLog:          slog.NewLogLogger(l.log.Handler(), slog.LevelDebug),
		BaseContext:       func(net.Listener) context.Context { return l.ctx },
		ConnContext: func(ctx context.Context, nc net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, under(nc))
		},
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: l.opts.CallsPerPeer,
			SendPingTimeout:      3 * l.opts.Ping, // mostly the caller asks
			PingTimeout:          l.opts.Ping,
			WriteByteTimeout:     l.opts.HandshakeTimeout,
		},
	}
	c.trans = &http.Transport{
		DialTLSContext:         func(ctx context.Context, _, address string) (net.Conn, error) { return l.dialCall(ctx, address) },
		Protocols:              &h2,
		MaxConnsPerHost:        1,                       // or a hundred calls at once would dial as often
		IdleConnTimeout:        l.opts.CallIdle * 3 / 4, // before the other side does, which would fail a call
		MaxResponseHeaderBytes: callHeaderBytes,
		DisableCompression:     true,
		HTTP2: &http.HTTP2Config{
			StrictMaxConcurrentRequests:   true,
			MaxReceiveBufferPerStream:     streamWindow,
			MaxReceiveBufferPerConnection: connWindow,
			SendPingTimeout:               l.opts.Ping,
			PingTimeout:                   l.opts.Ping,
			WriteByteTimeout:              l.opts.HandshakeTimeout,
		},
	}
	c.client = &http.Client{Transport: c.trans, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	l.wg.Go(func() { c.server.Serve(callListener{c, nodeAddr(l.node)}) })
}

func (l *Link) dialCall(ctx context.Context, address string) (*tls.Conn, error) {
	node, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	c := &l.calls
	c.mu.Lock()
	last := c.failed[node]
	c.mu.Unlock()
	if last.err != nil && time.Since(last.at) < redial {
		return nil, last.err
	}
	tc, err := l.dial(ctx, node, protoCall)
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.failed, node)
	if _, known := l.opts.Address(node); err != nil && known { // so it is no longer than the address book
		c.failed[node] = failure{err, time.Now()}
	}
	return tc, err
}

func (c *calls) deliver(tc *tls.Conn) {
	select {
	case c.ready <- tc:
	case <-c.closed:
		tc.NetConn().Close()
	case <-time.After(partTime):
		tc.NetConn().Close()
	}
}

// close comes after the connections were closed.
func (c *calls) close() {
	close(c.closed)
	c.server.Close()
	c.trans.CloseIdleConnections()
}

// callListener gives the server its connections.
type callListener struct {
	*calls
	addr net.Addr
}

// Accept implements net.Listener.
func (c callListener) Accept() (net.Conn, error) {
	select {
	case nc := <-c.ready:
		return nc, nil
	case <-c.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener; calls.close does it.
func (c callListener) Close() error { return nil }

// Addr implements net.Listener.
func (c callListener) Addr() net.Addr { return c.addr }
