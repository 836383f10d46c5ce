package api

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"

	"bsmtpd/internal/limit"
)

// limitConnections enforces api.max_connections. When all slots are taken, a new connection evicts another that
// is not protected by admitRequest or markBusy. It gets 503 only if all are protected.
func (s *Server) limitConnections(l net.Listener) net.Listener {
	return &limitListener{Listener: l, maxConns: s.config().MaxConnections,
		onReject: func() { s.metrics.rejected.WithLabelValues("connections").Inc() },
		onEvict:  func() { s.metrics.rejected.WithLabelValues("idle").Inc() }}
}

// limitListener is a net.Listener that acquires a slot for each connection.
type limitListener struct {
	net.Listener
	slots             limit.Conns
	maxConns          int
	onReject, onEvict func()
}

const busyResponse = "HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain\r\nRetry-After: 1\r\nConnection: close\r\nContent-Length: 43\r\n\r\n" +
	"too many connections (api.max_connections)\n"

func (l *limitListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		slot := l.slots.Acquire(limit.NetworkOf(c.RemoteAddr()), l.maxConns, func() { l.onEvict(); c.Close() })
		if slot != nil {
			return &limitedConn{c, slot}, nil
		}
		l.onReject()
		io.WriteString(c, busyResponse) // cannot block, because the send buffer is empty
		c.Close()
	}
}

// limitedConn is a connection that releases its slot when closed.
type limitedConn struct {
	net.Conn
	slot *limit.Slot
}

func (c *limitedConn) Close() error {
	defer c.slot.Release()
	return c.Conn.Close()
}

// connKey is the context key for a request's connection.
type connKey struct{}

// connContext stores the connection, without its TLS layer, in the context for connOf.
func connContext(ctx context.Context, c net.Conn) context.Context {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	return context.WithValue(ctx, connKey{}, c)
}

// connOf returns a request's connection, or nil if it was not accepted by a limitListener.
func connOf(r *http.Request) *limitedConn {
	c, _ := r.Context().Value(connKey{}).(*limitedConn)
	return c
}

// markBusy protects a connection of the admin socket from eviction while next serves it.
func markBusy(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c := connOf(r); c != nil {
			defer c.slot.MarkBusy()()
		}
		next.ServeHTTP(w, r)
	})
}
