package link

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Raft adapts a Link for raft.NetworkTransport. A server's Raft address is its node name, which Options.Address
// resolves at every dial. A node can therefore move without a change to the Raft configuration.
//
// Idle streams are not closed, because Raft pools some for the next election, and a dead one would cost it a round.
// TCP keepalive closes the streams whose peer is gone.
type Raft struct {
	link    *Link
	backlog chan net.Conn
	closed  chan struct{}
	once    sync.Once
	writers sync.Pool // for batchingConn
}

var _ raft.StreamLayer = (*Raft)(nil)

// Dial implements raft.StreamLayer.
func (r *Raft) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if r.isClosed() {
		return nil, errClosed
	}
	if timeout <= 0 {
		timeout = r.link.opts.HandshakeTimeout
	}
	ctx, cancel := context.WithTimeout(r.link.ctx, timeout)
	defer cancel()
	tc, err := r.link.dial(ctx, string(address), protoRaft)
	if err != nil {
		return nil, err
	}
	if r.isClosed() { // a concurrent Close may have missed this connection
		tc.NetConn().Close()
		return nil, errClosed
	}
	return newBatchingConn(tc, &r.writers), nil
}

// Accept implements net.Listener.
func (r *Raft) Accept() (net.Conn, error) {
	select {
	case c := <-r.backlog:
		return c, nil
	case <-r.closed:
		return nil, fmt.Errorf("accept Raft stream: %w", net.ErrClosed)
	}
}

// Close implements net.Listener. It closes all streams too, of both directions:
// NetworkTransport.Close does not.
func (r *Raft) Close() error {
	r.once.Do(func() { close(r.closed) })
	r.link.peers.closeIf(func(c *conn) bool { return c.proto == protoRaft })
	return nil
}

// Addr implements net.Listener. It returns this node's name.
func (r *Raft) Addr() net.Addr { return nodeAddr(r.link.node) }

func (r *Raft) isClosed() bool {
	select {
	case <-r.closed:
		return true
	default:
		return false
	}
}

// deliver queues a stream for Accept. The backlog holds streams that arrive before Raft has started. If it is full,
// the stream is closed and the dialer retries.
func (r *Raft) deliver(c *tls.Conn) {
	select {
	case r.backlog <- c:
		if !r.isClosed() {
			return
		}
	default:
		r.link.metrics.dropped.WithLabelValues("full").Inc()
	}
	c.NetConn().Close()
}

// nodeAddr is a node's name as an address.
type nodeAddr string

func (nodeAddr) Network() string  { return "bsmtpd" }
func (a nodeAddr) String() string { return string(a) }
