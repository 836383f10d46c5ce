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
	maxRPCHeaderBytes = 16 << 10 // of a call
	rpcBacklog        = 16       // connections that the server has not accepted yet
	streamWindow      = 1 << 20  // bytes on the way for one answer
	connWindow        = 4<<20 - 1
)

// rpcLayer are HTTP/2 in both directions.
type rpcLayer struct {
	backlog   chan net.Conn
	closed    chan struct{}
	server    *http.Server
	client    *http.Client
	transport *http.Transport

	mu           sync.Mutex // guards what follows, and is never held while dialing
	dialFailures map[string]dialFailure
}

// dialFailure is the last dial of a node that failed.
type dialFailure struct {
	err error
	at  time.Time
}

// redialDelay is how long after a failed dial calls to the node fail the same way. They
// wait for one connection; without it each of them would try again by itself, one
// after another.
const redialDelay = 100 * time.Millisecond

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
func (l *Link) Client() *http.Client { return l.rpc.client }

func (r *rpcLayer) open(l *Link) {
	r.backlog, r.closed, r.dialFailures = make(chan net.Conn, rpcBacklog), make(chan struct{}), map[string]dialFailure{}
	var h2 http.Protocols
	h2.SetHTTP2(true)
	handler := l.opts.RPCHandler
	if handler == nil {
		handler = http.NotFoundHandler()
	}
	r.server = &http.Server{
		Handler:           handler,
		Protocols:         &h2,
		ReadHeaderTimeout: l.opts.HandshakeTimeout,
		IdleTimeout:       l.opts.RPCIdleTimeout,
		MaxHeaderBytes:    maxRPCHeaderBytes,
		ErrorLog:          slog.NewLogLogger(l.log.Handler(), slog.LevelDebug),
		BaseContext:       func(net.Listener) context.Context { return l.ctx },
		ConnContext: func(ctx context.Context, nc net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, underlyingConn(nc))
		},
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: l.opts.MaxRPCsPerPeer,
			SendPingTimeout:      3 * l.opts.PingInterval, // mostly the caller asks
			PingTimeout:          l.opts.PingInterval,
			WriteByteTimeout:     l.opts.HandshakeTimeout,
		},
	}
	r.transport = &http.Transport{
		DialTLSContext:         func(ctx context.Context, _, address string) (net.Conn, error) { return l.dialRPC(ctx, address) },
		Protocols:              &h2,
		MaxConnsPerHost:        1,                             // or a hundred calls at once would dial as often
		IdleConnTimeout:        l.opts.RPCIdleTimeout * 3 / 4, // before the other side does, which would fail a call
		MaxResponseHeaderBytes: maxRPCHeaderBytes,
		DisableCompression:     true,
		HTTP2: &http.HTTP2Config{
			StrictMaxConcurrentRequests:   true,
			MaxReceiveBufferPerStream:     streamWindow,
			MaxReceiveBufferPerConnection: connWindow,
			SendPingTimeout:               l.opts.PingInterval,
			PingTimeout:                   l.opts.PingInterval,
			WriteByteTimeout:              l.opts.HandshakeTimeout,
		},
	}
	r.client = &http.Client{Transport: r.transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	l.wg.Go(func() { r.server.Serve(rpcListener{r, nodeAddr(l.node)}) })
}

func (l *Link) dialRPC(ctx context.Context, address string) (*tls.Conn, error) {
	node, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	r := &l.rpc
	r.mu.Lock()
	last := r.dialFailures[node]
	r.mu.Unlock()
	if last.err != nil && time.Since(last.at) < redialDelay {
		return nil, last.err
	}
	tc, err := l.dial(ctx, node, protoRPC)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.dialFailures, node)
	if _, known := l.opts.Address(node); err != nil && known { // so it is no longer than the address book
		r.dialFailures[node] = dialFailure{err, time.Now()}
	}
	return tc, err
}

func (r *rpcLayer) deliver(tc *tls.Conn) {
	select {
	case r.backlog <- tc:
	case <-r.closed:
		tc.NetConn().Close()
	case <-time.After(lingerTimeout):
		tc.NetConn().Close()
	}
}

// close comes after the connections were closed.
func (r *rpcLayer) close() {
	close(r.closed)
	r.server.Close()
	r.transport.CloseIdleConnections()
}

// rpcListener gives the server its connections.
type rpcListener struct {
	*rpcLayer
	addr net.Addr
}

// Accept implements net.Listener.
func (l rpcListener) Accept() (net.Conn, error) {
	select {
	case nc := <-l.backlog:
		return nc, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener; calls.close does it.
func (l rpcListener) Close() error { return nil }

// Addr implements net.Listener.
func (l rpcListener) Addr() net.Addr { return l.addr }
