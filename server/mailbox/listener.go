package mailbox

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/legacytls"
	"bsmtpd/internal/limit"
)

// shutdownGrace is how long a connection may keep sending its response during shutdown.
const shutdownGrace = 3 * time.Second

// Listener holds the listening sockets of one protocol, POP3 or IMAP.
type Listener struct {
	service              *Service
	protocol             string // "pop3" or "imap", as in the configuration
	plainAddrs, tlsAddrs []string
	defaultAddr          string // failing to listen on this address is only a warning
	sockets              []socket
}

type socket struct {
	net.Listener
	implicitTLS bool // connections start with a TLS handshake
}

// POP3 returns the POP3 listener.
func (s *Service) POP3() *Listener { return s.listeners[0] }

// IMAP returns the IMAP listener.
func (s *Service) IMAP() *Listener { return s.listeners[1] }

// Listen loads the certificate, removes stale temporary files and opens all listening sockets.
func (s *Service) Listen() (err error) {
	cfg := s.settings.Load()
	if s.certs, err = host.LoadCerts(s.deps.Host.FS, s.deps.Log, cfg.TLSCert, cfg.TLSKey, cfg.ECDSAFiles); err != nil {
		return fmt.Errorf("mailbox.%w", err)
	}
	if s.certs == nil {
		s.certs = s.deps.DefaultCerts
	}
	if s.certs != nil {
		if s.tlsConfig = s.certs.Config(); cfg.LegacyTLS {
			s.tlsConfig = legacytls.Allow(s.tlsConfig)
		}
	}
	err = s.removeTempFiles()
	for _, l := range s.listeners {
		err = errors.Join(err, l.listen("listen", l.plainAddrs, false), l.listen("listen_tls", l.tlsAddrs, true))
	}
	if err != nil {
		s.Close()
	}
	return err
}

func (l *Listener) listen(key string, addresses []string, implicitTLS bool) error {
	key = "mailbox." + l.protocol + "." + key
	for _, a := range addresses {
		if implicitTLS && l.service.certs == nil {
			return fmt.Errorf("%s: no certificate for %s; set tls_cert and tls_key under mailbox or smtpd", key, a)
		}
		ln, err := l.service.deps.Host.Net.Listen("tcp", a)
		switch {
		case err == nil:
			l.sockets = append(l.sockets, socket{ln, implicitTLS})
		case !implicitTLS && slices.Equal(addresses, []string{l.defaultAddr}):
			l.service.deps.Log.Warn("cannot listen on the default address, so customers cannot fetch mail there; set "+key+" to another address, or leave it empty", "address", a, "error", err)
		default:
			return fmt.Errorf("%s: cannot listen on %s: %w; %s", key, a, err, host.ListenHint(err))
		}
	}
	return nil
}

// Close closes the listening sockets. It is needed only if Listener.Run is never called.
func (s *Service) Close() error {
	for _, l := range s.listeners {
		l.close()
	}
	return nil
}

func (l *Listener) close() {
	for _, p := range l.sockets {
		p.Close()
	}
}

// Addrs returns the addresses of either the implicit TLS sockets or the plaintext sockets.
func (l *Listener) Addrs(implicitTLS bool) (addrs []net.Addr) {
	for _, p := range l.sockets {
		if p.implicitTLS == implicitTLS {
			addrs = append(addrs, p.Addr())
		}
	}
	return addrs
}

// HasTLS reports whether there is a certificate.
func (s *Service) HasTLS() bool { return s.certs != nil }

// CertWarnings returns warnings for the operator about the certificates.
func (s *Service) CertWarnings() []host.CertWarning { return s.certs.Warnings("mailbox.") }

// Protocol serves the connections that a Listener accepts.
type Protocol interface {
	// Serve handles one connection, which it owns until it returns. When ctx is canceled, a blocked read fails, and
	// the connection is closed after shutdownGrace. The cause of ctx is a mail.Denied error if the client's
	// credential was revoked.
	Serve(ctx context.Context, c *Conn)
	// BusyResponse returns the line, including CRLF, that is sent when the connection limit is reached.
	BusyResponse() string
}

// Run serves until ctx is canceled, and returns when all connections have ended.
func (l *Listener) Run(ctx context.Context, p Protocol) error {
	var wg sync.WaitGroup
	for _, sock := range l.sockets {
		wg.Go(func() { l.acceptLoop(ctx, sock, p, &wg) })
	}
	<-ctx.Done()
	l.close()
	wg.Wait()
	return nil
}

// acceptLoop accepts connections and serves each in its own goroutine. It never waits for a client.
func (l *Listener) acceptLoop(ctx context.Context, sock socket, p Protocol, wg *sync.WaitGroup) {
	for delay := time.Duration(0); ; {
		nc, err := sock.Accept()
		if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			if err == nil {
				nc.Close()
			}
			return
		}
		if err != nil {
			delay = min(max(2*delay, 5*time.Millisecond), time.Second)
			l.service.deps.Log.Error("cannot accept connection; will retry", "address", sock.Addr().String(), "error", err)
			host.Sleep(ctx, delay)
			continue
		}
		delay = 0
		if slot := l.service.slots.Acquire(limit.NetworkOf(nc.RemoteAddr()), l.service.maxConns, func() { nc.Close() }); slot != nil {
			wg.Go(func() { l.serve(ctx, &Conn{Conn: nc, ImplicitTLS: sock.implicitTLS, listener: l, slot: slot}, p) })
			continue
		}
		l.service.metrics.refused.WithLabelValues("connections").Inc()
		if !sock.implicitTLS { // one line fits in a new connection's send buffer
			nc.SetWriteDeadline(time.Now().Add(10 * time.Millisecond))
			nc.Write([]byte(p.BusyResponse()))
		}
		nc.Close()
	}
}

func (l *Listener) serve(ctx context.Context, c *Conn, p Protocol) {
	nc, gauge := c.Conn, l.service.metrics.connections.WithLabelValues(l.protocol)
	gauge.Inc()
	defer func() {
		if r := recover(); r != nil {
			l.service.metrics.panics.Inc()
			l.service.deps.Log.Error("panic in mailbox connection; please report this bug", "protocol", l.protocol, "panic", r, "stack", string(debug.Stack()))
		}
		c.release()
		nc.Close()
		gauge.Dec()
	}()
	ctx, c.cancel = context.WithCancelCause(ctx)
	defer c.cancel(nil)
	done := make(chan struct{})
	defer close(done)
	defer context.AfterFunc(ctx, func() {
		nc.SetReadDeadline(time.Now())
		select {
		case <-done:
		case <-time.After(shutdownGrace):
			nc.Close()
		}
	})()
	if err := c.setup(); err != nil {
		l.service.deps.Log.Warn("load balancer connection rejected", "address", nc.RemoteAddr().String(), "error", err)
		return
	}
	p.Serve(ctx, c)
}
