package link

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"bsmtpd/cluster/members/pki"
)

const (
	maxRPCHeaderBytes = 16 << 10 // for requests and responses
	rpcBacklog        = 16       // connections that the server has not accepted yet
	streamWindow      = 1 << 20  // HTTP/2 flow-control window of one response, in bytes
	connWindow        = 4<<20 - 1
)

// rpcLayer is the HTTP/2 server and client of a Link.
type rpcLayer struct {
	backlog   chan net.Conn
	closed    chan struct{}
	server    *http.Server
	client    *http.Client
	transport *http.Transport
	writers   sync.Pool // for batchingConn

	mu           sync.Mutex // guards dialFailures; never held while dialing
	dialFailures map[string]dialFailure
}

// dialFailure records the latest failed dial to a node.
type dialFailure struct {
	err error
	at  time.Time
}

// redialDelay is how long RPCs to a node reuse the error of a failed dial. They all wait for one connection, and
// would otherwise redial one after another.
const redialDelay = 100 * time.Millisecond

// connKey is the context key for the conn of an RPC.
type connKey struct{}

// PeerOf returns the node that sent an RPC. ok is false if the request did not arrive through a Link.
func PeerOf(r *http.Request) (p pki.Peer, ok bool) {
	c, ok := r.Context().Value(connKey{}).(*conn)
	if !ok {
		return p, false
	}
	return c.peer, true
}

// InstanceOf returns the ID of the process that sent an RPC, or "" if the request did not arrive through a Link.
func InstanceOf(r *http.Request) string {
	c, ok := r.Context().Value(connKey{}).(*conn)
	if !ok {
		return ""
	}
	return c.instance
}

// Client returns the HTTP client for RPCs. URLs have the scheme https and the node name as the host. RPCs to one
// node share a connection, which is closed if it is unresponsive for twice Options.PingInterval. Each request needs
// its own deadline, because it may wait for the connection, and for a slot if Options.MaxRPCsPerPeer are active.
// Handlers must limit the body size themselves.
//
// An RPC that returns an error may still have been executed. net/http automatically retries some requests that the
// peer has not started to process, but resends a body only if the request has GetBody.
func (l *Link) Client() *http.Client { return l.rpc.client }

func (r *rpcLayer) open(l *Link) {
	r.backlog, r.closed, r.dialFailures = make(chan net.Conn, rpcBacklog), make(chan struct{}), map[string]dialFailure{}
	var h2, plainH2 http.Protocols
	h2.SetHTTP2(true)
	plainH2.SetUnencryptedHTTP2(true) // batchingConn handles TLS for the server
	handler := l.opts.RPCHandler
	if handler == nil {
		handler = http.NotFoundHandler()
	}
	r.server = &http.Server{
		Handler:           handler,
		Protocols:         &plainH2,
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
			SendPingTimeout:      3 * l.opts.PingInterval, // normally the client pings first
			PingTimeout:          l.opts.PingInterval,
			WriteByteTimeout:     l.opts.HandshakeTimeout,
		},
	}
	r.transport = &http.Transport{
		DialTLSContext:         func(ctx context.Context, _, address string) (net.Conn, error) { return l.dialRPC(ctx, address) },
		Protocols:              &h2,
		MaxConnsPerHost:        1,                             // otherwise concurrent RPCs would each dial
		IdleConnTimeout:        l.opts.RPCIdleTimeout * 3 / 4, // close before the server does, which could fail an RPC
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
	if _, known := l.opts.Address(node); err != nil && known { // limits the map to known nodes
		r.dialFailures[node] = dialFailure{err, time.Now()}
	}
	return tc, err
}

func (r *rpcLayer) deliver(tc *tls.Conn) {
	select {
	case r.backlog <- newBatchingConn(tc, &r.writers):
	case <-r.closed:
		tc.NetConn().Close()
	case <-time.After(lingerTimeout):
		tc.NetConn().Close()
	}
}

// close stops the server and client. The connections must already be closed.
func (r *rpcLayer) close() {
	close(r.closed)
	r.server.Close()
	r.transport.CloseIdleConnections()
}

// rpcListener passes accepted connections to the HTTP server.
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

// Close implements net.Listener. It does nothing; rpcLayer.close unblocks Accept.
func (l rpcListener) Close() error { return nil }

// Addr implements net.Listener.
func (l rpcListener) Addr() net.Addr { return l.addr }
