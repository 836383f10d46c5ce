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

// Raft is the link as raft's NetworkTransport uses it. A server's address is the
// name of its node: where that is, the address book says at every dial, so a node
// that moves needs no change in raft's configuration.
//
// Streams without a word are not closed: raft keeps some for the next election, and
// one that is dead by then would cost it a round. The operating system's keep-alive
// ends those whose peer is gone.
type Raft struct {
	link    *Link
	backlog chan net.Conn
	closed  chan struct{}
	once    sync.Once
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
	if r.isClosed() { // Close may not have seen it
		tc.NetConn().Close()
		return nil, errClosed
	}
	return tc, nil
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

// Addr implements net.Listener: this node's name.
func (r *Raft) Addr() net.Addr { return nodeAddr(r.link.node) }

func (r *Raft) isClosed() bool {
	select {
	case <-r.closed:
		return true
	default:
		return false
	}
}

// deliver gives a stream to Accept. There is room for some before raft has begun to
// accept; the dialing side tries again after that.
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
