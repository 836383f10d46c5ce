package acme

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"bsmtpd/internal/limit"
)

// Limits of the challenge listeners, which anyone can connect to.
const (
	maxConnections    = 32
	connectionTimeout = 10 * time.Second
	maxHeaderBytes    = 8 << 10
)

// challengeServer holds the sockets that are opened for challenges. It does not change after Manager.Listen.
type challengeServer struct {
	sockets    []net.Listener
	bindErrors []string

	mu    sync.Mutex          // guards addrs, because RPCs can arrive before Manager.Listen has returned
	addrs map[string][]string // by configuration key
}

func (s *challengeServer) boundAddrs() map[string][]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.addrs
}

// Listen opens the challenge ports. A port that is in use causes only a warning, so that a web server on the same
// machine cannot keep the mail server from starting.
func (m *Manager) Listen() {
	plain, implicitTLS := m.cfg.ListenAddrs()
	s := &m.server
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addrs = map[string][]string{}
	listen := func(key, addr string, conf *tls.Config) {
		socket, err := m.deps.Host.Net.Listen("tcp", addr)
		if err != nil {
			m.deps.Log.Warn("cannot listen for ACME challenges", "key", key, "address", addr, "error", err)
			s.bindErrors = append(s.bindErrors, fmt.Sprintf("%s: cannot listen on %s, so this node does not answer challenges there (%v); free the port and restart, or change %[1]s or acme.challenges", key, addr, err))
			return
		}
		s.addrs[key] = append(s.addrs[key], socket.Addr().String())
		if conf != nil {
			socket = tls.NewListener(socket, conf)
		}
		s.sockets = append(s.sockets, socket)
	}
	for _, addr := range plain {
		listen("acme.listen", addr, nil)
	}
	for _, addr := range implicitTLS {
		listen("acme.listen_tls", addr, m.certs.Config())
	}
}

// Addrs returns the bound addresses, keyed by configuration setting.
func (m *Manager) Addrs() map[string][]string { return m.server.boundAddrs() }

// Close closes the challenge ports. It is needed only if Serve is never called.
func (m *Manager) Close() {
	for _, socket := range m.server.sockets {
		socket.Close()
	}
}

// Serve answers challenges until ctx is canceled. A failed socket is logged, and does not stop the node.
func (m *Manager) Serve(ctx context.Context) error {
	if len(m.server.sockets) == 0 {
		return nil
	}
	srv := &http.Server{
		Handler: &m.challenges, ReadTimeout: connectionTimeout, WriteTimeout: connectionTimeout, MaxHeaderBytes: maxHeaderBytes,
		ConnState: limitConnections(), ErrorLog: slog.NewLogLogger(m.deps.Log.Handler(), slog.LevelDebug),
	}
	if m.deps.Wrap != nil {
		srv.Handler = m.deps.Wrap(srv.Handler)
	}
	srv.SetKeepAlivesEnabled(false)
	var wg sync.WaitGroup
	for _, socket := range m.server.sockets {
		wg.Go(func() {
			if err := srv.Serve(socket); ctx.Err() == nil {
				m.deps.Log.Error("cannot accept connections for ACME challenges", "address", socket.Addr().String(), "error", err)
			}
		})
	}
	<-ctx.Done()
	srv.Close()
	wg.Wait()
	return nil
}

// limitConnections returns an http.Server.ConnState function that keeps at most maxConnections open. A new
// connection evicts an old one, so that idle clients cannot lock out the CA.
func limitConnections() func(net.Conn, http.ConnState) {
	var conns limit.Conns
	var slots sync.Map // net.Conn to *limit.Slot
	return func(c net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			raw := c
			if t, ok := c.(*tls.Conn); ok { // closing a TLS connection can block
				raw = t.NetConn()
			}
			if slot := conns.Acquire(limit.NetworkOf(c.RemoteAddr()), maxConnections, func() { raw.Close() }); slot != nil {
				slots.Store(c, slot)
			} else {
				raw.Close()
			}
		case http.StateClosed:
			if slot, ok := slots.LoadAndDelete(c); ok {
				slot.(*limit.Slot).Release()
			}
		}
	}
}
