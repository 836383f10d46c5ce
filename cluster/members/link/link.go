// Package link implements the transport between the nodes of a cluster. A [Link] carries all traffic on one port,
// using TLS 1.3 with certificates from the cluster CA (cluster/members/pki). ALPN selects the purpose of a connection:
//
//	bsmtpd-raft/1  a Raft stream; see Raft
//	h2             RPCs over HTTP/2; see Link.Client and Options.RPCHandler
//	bsmtpd-join/1  a join request, the only protocol without a client certificate; see Join
//
// On the first two, both sides begin by identifying their process (see hello and greeting). This exchange also
// gives a rejected node the reason as text, whereas a TLS alert has only a code.
package link

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/limit"
	"bsmtpd/internal/metric"
)

// ALPN protocol names.
const (
	protoRaft = "bsmtpd-raft/1"
	protoRPC  = "h2"
	protoJoin = "bsmtpd-join/1"
)

// Fixed limits.
const (
	maxRaftConnsPerPeer = 16 // per direction; Raft keeps about five open
	maxRPCConnsPerPeer  = 8  // per direction; one connection carries all RPCs
	raftBacklog         = 16 // streams that Raft has not accepted yet

	maxConcurrentJoins = 4
	joinInterval       = 2 * time.Second // average time between unauthenticated join requests
	joinBurst          = 10

	// perNetworkDivisor limits each network (an IPv4 address or an IPv6 /64) to a fraction of MaxHandshakes. When
	// all slots are taken, a connection from another network evicts the slowest handshake, so slow clients cannot
	// lock out the nodes.
	perNetworkDivisor = 4
)

// Options configures a Link. Zero values select the defaults.
type Options struct {
	Listen   string // listen address; if empty, the Link only dials
	Version  string // build version, sent to peers
	Protocol int    // newest protocol version of this build; see QueryProtocol

	// Identity returns this node's key and certificate, and must never return nil. Authorize can reject a peer that
	// has a valid certificate; if it is nil, all such peers are accepted. Both are called for every connection, so
	// a renewal or removal applies from the next one. They must not block.
	Identity  func() *pki.Identity
	Authorize pki.Authorizer

	// IsMember reports whether a peer has a member's key. Such a peer is accepted even if its certificate is from
	// another CA of the same cluster; see pki.SelectCA. It must not block. If it is nil, no key is known.
	IsMember func(pki.Peer) bool

	// Address returns the address of a node. It must not block.
	Address func(node string) (address string, ok bool)

	// RPCHandler serves RPCs from peers; PeerOf identifies the caller. If it is nil, all RPCs get status 404.
	RPCHandler http.Handler

	// Join handles join requests. If it is nil, they are rejected. Errors of kind Other are only logged; the text
	// of all others is sent to the client.
	Join JoinHandler

	// IsKnownToken reports whether the cluster has issued a token. Requests with such a token bypass the join rate
	// limit. It must not block. If it is nil, no token is known.
	IsKnownToken func(pki.Token) bool

	Wall func() time.Time // clock for certificate checks; default is the system clock

	HandshakeTimeout time.Duration // for TLS and the greeting; default 10 s
	JoinTimeout      time.Duration // for a join request and its response; default 30 s
	MaxHandshakes    int           // concurrent handshakes (see perNetworkDivisor); default 64
	MaxRPCsPerPeer   int           // concurrent RPCs per connection, beyond which callers wait; default 256
	RPCIdleTimeout   time.Duration // idle time after which an RPC connection is closed; default 2 min
	PingInterval     time.Duration // idle time before an HTTP/2 ping, and the ping timeout; default 5 s
	InstanceTimeout  time.Duration // how long a silent process is presumed alive; default 5 s

	Log      *slog.Logger
	Registry *metric.Registry
}

func (o *Options) setDefaults() {
	set := func(d *time.Duration, to time.Duration) {
		if *d == 0 {
			*d = to
		}
	}
	set(&o.HandshakeTimeout, 10*time.Second)
	set(&o.JoinTimeout, 30*time.Second)
	set(&o.RPCIdleTimeout, 2*time.Minute)
	set(&o.PingInterval, 5*time.Second)
	set(&o.InstanceTimeout, 5*time.Second)
	if o.MaxHandshakes == 0 {
		o.MaxHandshakes = 64
	}
	if o.MaxRPCsPerPeer == 0 {
		o.MaxRPCsPerPeer = 256
	}
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Authorize == nil {
		o.Authorize = func(pki.Peer) error { return nil }
	}
	if o.IsKnownToken == nil {
		o.IsKnownToken = func(pki.Token) bool { return false }
	}
	if o.Address == nil {
		o.Address = func(string) (string, bool) { return "", false }
	}
}

// Link manages all connections between this node and its peers.
type Link struct {
	opts       Options
	host       host.Host
	log        *slog.Logger
	metrics    metrics
	node       string
	instance   string // random ID that distinguishes this process from others with the same node name
	logLimiter *rate.Limiter

	listener            net.Listener // nil if the Link only dials
	handshakes          limit.Conns  // connections whose handshake is in progress
	handshakesByNetwork limit.Counter[netip.Prefix]
	peers               peerTable
	raft                *Raft
	rpc                 rpcLayer
	joins               joinLimiter
	traffic             atomic.Int64 // see TakeTraffic

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup
	once   sync.Once
}

// Open creates a Link and, if o.Listen is set, starts accepting connections. The caller must close it.
func Open(h host.Host, o Options) (*Link, error) {
	o.setDefaults()
	id := o.Identity()
	l := &Link{opts: o, host: h, log: o.Log, metrics: newMetrics(o.Registry), node: id.Node,
		instance: fmt.Sprintf("%016x", h.Rand("link-instance").Uint64()), logLimiter: rate.NewLimiter(rate.Every(time.Second), 20)}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.peers.open()
	l.raft = &Raft{link: l, backlog: make(chan net.Conn, raftBacklog), closed: make(chan struct{})}
	l.joins.open()
	l.rpc.open(l)
	if o.Listen == "" {
		return l, nil
	}
	var err error
	if l.listener, err = h.Net.Listen("tcp", o.Listen); err != nil {
		l.Close()
		return nil, fmt.Errorf("listen for other nodes on %s: %w; %s", o.Listen, host.SimplifyError(err), host.ListenHint(err))
	}
	l.wg.Go(l.acceptLoop)
	return l, nil
}

// Addr returns the listen address, or nil if the Link does not listen.
func (l *Link) Addr() net.Addr {
	if l.listener == nil {
		return nil
	}
	return l.listener.Addr()
}

// Raft returns the stream layer for Raft's network transport.
func (l *Link) Raft() *Raft { return l.raft }

// Disconnect closes all connections with a node. The node can reconnect at once, unless Options.Authorize rejects
// it.
func (l *Link) Disconnect(node string) {
	l.peers.closeIf(func(c *conn) bool { return c.peer.Node == node })
}

// DisconnectUnauthorized closes the connections of all peers that Options.Authorize now rejects.
func (l *Link) DisconnectUnauthorized() {
	l.peers.closeIf(func(c *conn) bool { return l.opts.Authorize(c.peer) != nil })
}

// Peers lists the connected nodes.
func (l *Link) Peers() []PeerInfo { return l.peers.list() }

// Close closes all connections, including Raft's, and waits for the Link's goroutines. It cancels the contexts of
// running RPC handlers, but does not wait for them.
func (l *Link) Close() error {
	l.once.Do(func() {
		// Close the connections first. Otherwise a handler that returns on cancellation would send an empty 200
		// response, which the caller would take for success.
		l.peers.close()
		l.cancel()
		if l.listener != nil {
			l.listener.Close()
		}
		l.raft.Close()
		l.rpc.close()
	})
	l.wg.Wait()
	return nil
}

// errClosed is returned by operations after Close.
var errClosed = fmt.Errorf("the cluster transport is closed: %w", net.ErrClosed)

// baseTLSConfig returns the settings that all TLS configurations share. Session tickets are disabled, because
// resumption would skip the certificate check.
func (l *Link) baseTLSConfig() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS13, SessionTicketsDisabled: true, Time: l.opts.Wall}
}

// warn counts and logs a rejected connection. Logging is rate-limited, because any client can trigger it.
func (l *Link) warn(msg string, peer net.Addr, err error) {
	if r, ok := errors.AsType[*pki.AuthError](err); ok {
		l.metrics.refused.WithLabelValues(string(r.Reason)).Inc()
	}
	if l.logLimiter.Allow() {
		l.log.Warn(msg, "from", peer.String(), "error", host.SimplifyError(err))
	}
}
