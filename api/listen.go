package api

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"

	"bsmtpd/host"
)

// limit enforces api.max_connections. When all slots are taken, a new connection evicts another that
// is not protected by admitRequest or atWork. It gets 503 only if all are protected.
func (s *Server) limit(l net.Listener, name string) net.Listener {
	return &limitListener{Listener: l, places: host.NewConnLimiter(s.config().MaxConnections, 0),
		refused: func() { s.metrics.refused.WithLabelValues("connections").Inc() },
		dropped: func() { s.metrics.refused.WithLabelValues("idle").Inc() }}
}

type limitListener struct {
	net.Listener
	places           *host.ConnLimiter
	refused, dropped func()
}

const busy = "HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain\r\nRetry-After: 1\r\nConnection: close\r\nContent-Length: 43\r\n\r\n" +
	"too many connections (api.max_connections)\n"

func (l *limitListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		place := l.places.Acquire(c.RemoteAddr(), func() { l.dropped(); c.Close() })
		if place != nil {
			return &limitedConn{c, place}, nil
		}
		l.refused()
		io.WriteString(c, busy) // into an empty buffer: it waits for nobody
		c.Close()
	}
}

type limitedConn struct {
	net.Conn
	place *host.ConnSlot
}

func (c *limitedConn) Close() error {
	defer c.place.Release()
	return c.Conn.Close()
}

type connKey struct{}

// connContext keeps the connection for connOf.
func connContext(ctx context.Context, c net.Conn) context.Context {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	return context.WithValue(ctx, connKey{}, c)
}

// connOf is the connection that a call came over; nil: it came over none of limit's.
func connOf(r *http.Request) *limitedConn {
	c, _ := r.Context().Value(connKey{}).(*limitedConn)
	return c
}

// atWork protects a connection of the admin socket from eviction while next serves it.
func atWork(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c := connOf(r); c != nil {
			defer c.place.MarkBusy()()
		}
		next.ServeHTTP(w, r)
	})
}
