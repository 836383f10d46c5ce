// Package link is the one port between the nodes of a cluster: TLS 1.3 with
// certificates of the cluster's own authority (cluster/pki). The protocol that
// the TLS handshake agrees on (ALPN) says what a connection is for:
//
//	bsmtpd-raft/1  a stream of raft, see Raft
//	h2             calls from node to node, HTTP/2, see Client and Options.Calls
//	bsmtpd-join/1  a new node asks to be let in; the only one without a certificate
//
// On the first two each side says which process it is before anything else (see
// greeting). That is where a node that is not wanted learns the reason in words: an
// alert of TLS has only a number.
package link

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"bsmtpd/cluster/pki"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
)

// What a connection can be for.
const (
	protoRaft = "bsmtpd-raft/1"
	protoRPC  = "h2"
	protoJoin = "bsmtpd-join/1"
)

// Limits that nobody needs to set.
const (
	maxRaftConnsPerPeer = 16 // streams of one peer, each way; raft itself keeps about five
	maxRPCConnsPerPeer  = 8  // HTTP/2 connections of one peer, each way; one carries all calls
	raftBacklog         = 16 // streams that raft has not accepted yet

	maxConcurrentJoins = 4
	joinInterval       = 2 * time.Second // on average
	joinBurst          = 10

	// perNetworkDivisor is the part of all handshakes that one network may have under way: an
	// address of IPv4, or a /64. Whoever comes from elsewhere when there are too many takes
	// the place of the slowest, so nobody keeps the nodes out by being slow.
	perNetworkDivisor = 4
)

// Options say how a Link runs. Zero values mean the default beside them.
type Options struct {
	Listen  string // address of the port; empty: only dial
	Version string // of this program, shown to peers

	// Identity gives what this node shows of itself, and Judge whom it does not
	// believe although the authority does; nil: everybody is believed. Both are asked for
	// every connection, so what is renewed or removed counts from the next one on. They
	// must not block, and Identity must never give nil.
	Identity  func() *pki.Identity
	Authorize pki.Authorizer

	// IsMember reports whether a node's key is a member's, so that it is believed although its
	// certificate is of another authority of the same cluster: pki.SelectCA. It must not
	// block; nil: nobody is known.
	IsMember func(pki.Peer) bool

	// Address is the address book. It must not block.
	Address func(node string) (address string, ok bool)

	// RPCHandler answers other nodes' calls; PeerOf says who calls. nil: nobody does.
	RPCHandler http.Handler

	// Join decides about new nodes; nil: none is let in here. Errors of kind Other
	// go to the log only, all others to whoever asks.
	Join JoinHandler

	// IsKnownToken reports whether a token is one of the cluster's: whoever shows it need not
	// wait behind strangers. It must not block; nil: none is known.
	IsKnownToken func(pki.Token) bool

	Wall func() time.Time // the wall clock, for certificates; nil: the system's

	HandshakeTimeout time.Duration // 10 s: TLS and greeting
	JoinTimeout      time.Duration // 30 s: a whole request to join, with its answer
	MaxHandshakes    int           // 64 under way at a time; see perNetworkDivisor
	MaxRPCsPerPeer   int           // 256 at work for one connection; further ones wait at the caller
	RPCIdleTimeout   time.Duration // 2 min: connections without calls are closed
	PingInterval     time.Duration // 5 s without a word on a connection for calls until it is asked, and as long until it is closed
	InstanceTimeout  time.Duration // 5 s: how long a process is believed alive of which nothing is heard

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

// Link is this node's end of all connections between nodes.
type Link struct {
	opts       Options
	host       host.Host
	log        *slog.Logger
	metrics    metrics
	node       string
	instance   string // names this process, among all that ever had the node's name
	logLimiter *rate.Limiter

	listener   net.Listener      // nil: only dial
	handshakes *host.ConnLimiter // of handshakes
	peers      peerTable
	raft       *Raft
	rpc        rpcLayer
	joins      joinLimiter

	ctx    context.Context // ends with the Link
	cancel context.CancelFunc
	wg     sync.WaitGroup
	once   sync.Once
}

// Open listens and answers. Close ends it.
func Open(h host.Host, o Options) (*Link, error) {
	o.setDefaults()
	id := o.Identity()
	l := &Link{opts: o, host: h, log: o.Log, metrics: newMetrics(o.Registry), node: id.Node,
		instance: fmt.Sprintf("%016x", h.Rand("link-instance").Uint64()), logLimiter: rate.NewLimiter(rate.Every(time.Second), 20)}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.handshakes = host.NewConnLimiter(o.MaxHandshakes, max(1, o.MaxHandshakes/perNetworkDivisor))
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

// Addr is where the Link listens; nil if it does not.
func (l *Link) Addr() net.Addr {
	if l.listener == nil {
		return nil
	}
	return l.listener.Addr()
}

// Raft is the link as raft sees it.
func (l *Link) Raft() *Raft { return l.raft }

// Disconnect closes all connections with a node. When Options.Judge does not refuse
// it by then, it comes back at once.
func (l *Link) Disconnect(node string) {
	l.peers.closeIf(func(c *conn) bool { return c.peer.Node == node })
}

// Recheck closes the connections of all who are not believed any more.
func (l *Link) Recheck() {
	l.peers.closeIf(func(c *conn) bool { return l.opts.Authorize(c.peer) != nil })
}

// Peers lists the nodes with which there are connections.
func (l *Link) Peers() []PeerInfo { return l.peers.list() }

// Close ends all connections, those of raft too, and returns when nothing of the
// Link runs any more, but for calls that are being answered: their contexts end.
func (l *Link) Close() error {
	l.once.Do(func() {
		// The connections first: a handler that returns because its context ended would
		// else answer 200 with nothing in it, and the caller would believe it.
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

// errClosed is what everything answers after Close.
var errClosed = fmt.Errorf("the cluster transport is closed: %w", net.ErrClosed)

// baseTLSConfig is what all TLS configurations have in common. Tickets would let a
// connection begin without a look at the certificate.
func (l *Link) baseTLSConfig() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS13, SessionTicketsDisabled: true, Time: l.opts.Wall}
}

// warn tells of one who was not let in. Lines are limited: anybody can cause them.
func (l *Link) warn(msg string, peer net.Addr, err error) {
	var r *pki.AuthError
	if errors.As(err, &r) {
		l.metrics.refused.WithLabelValues(string(r.Reason)).Inc()
	}
	if l.logLimiter.Allow() {
		l.log.Warn(msg, "from", peer.String(), "error", host.SimplifyError(err))
	}
}
