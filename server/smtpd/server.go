// Package smtpd takes mail in by SMTP and answers 250 only when it is stored.
//
// A connection passes a gate (limits.go), perhaps a PROXY header (proxy.go) and
// a wait before the greeting, and becomes a session behind a strict wire
// (server/smtpd/strict). Then go-smtp speaks the protocol (gosmtp.go) and calls the
// session: for each recipient it asks the rules of its listener (listener.go,
// mx.go), the message it reads past its header (header.go) into a body
// (body.go), and when the rules have looked at it (scan.go) it hands it to the
// queue.
package smtpd

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/rulebook"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/server/intake"
	"bsmtpd/server/smtpd/strict"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Queue stores messages.
type Queue interface {
	// StoreMessage reads exactly m.Mail.Enqueue.Size bytes of body and returns when the outcome is
	// committed and applied. Errors are *mail.Error.
	StoreMessage(ctx context.Context, m intake.Message, body io.Reader) (spool.EnqueueResult, error)
}

// Deps is what a Server works with.
type Deps struct {
	Host        host.Host
	Hostname    string // of this server: in its greeting, in replies and in Received fields
	TempDir     string // for large messages; made if need be, files named smtpd-* in it are removed
	Queue       Queue
	Directory   Directory
	Usage       UsageReader
	Limits      func() directory.Limits
	Filter      Filter          // nil: everything passes
	Outbound    OutboundChecker // nil: nobody sends to the world
	Smarthost   func() bool     // all mail to the world goes to one server, which then looks after it; nil: it does not
	Forwarder   Forwarder       // nil: all mail stays with its customer
	RelayTester RelayTester     // nil: no servers are tested
	Auth        Authenticator   // nil: nobody can sign in
	OnDemand    OnDemand        // nil: nobody asks for mail
	Grants      GrantValidator  // nil: logins are not validated again
	ODMRAuth    Authenticator   // for those who collect it by ATRN, with secrets of their own; nil: SignIn

	// CheckRules may refuse a recipient by an operator's rule, as a Visit does; nil: there are none.
	CheckRules func(context.Context, rulebook.Mail) error

	// UsageBreakdown says what fills an account that is full; nil: nobody is told.
	UsageBreakdown func(mail.Login) (spool.UsageBreakdown, error)

	// DirectoryVersion is greater after each change of the directory that Lookup sees. Whose
	// domain it is that mail comes for is remembered until then.
	DirectoryVersion func() uint64

	// Admit says whether mail may be taken now: nil, or a *mail.Error of kind
	// LowSpace (452 at MAIL) or Unavailable (421). Its text is told to the
	// client. It must not wait.
	Admit func() error

	// Barrier returns when this node knows what all others knew a moment before the call,
	// or an error where it cannot be sure. Nil: there are no others.
	Barrier func(context.Context) error

	// Postmaster is the account whose mailbox has the postmaster's mail while nobody has the address smtpd.postmaster;
	// nil: such mail is refused.
	Postmaster func(context.Context) (*directory.Account, error)

	// OnRejected is told of each attempt to send mail that was refused; nil: nobody is. It must not
	// wait.
	OnRejected func(history.Attempt)

	// OnRelayDenied is told what a customer's server heard instead of "queued"; nil: nobody is. It must
	// not wait.
	OnRelayDenied func(c relay.Client, r mail.Reply, from, to mail.Address)

	Traces  *smtptrace.Registry // nil: nobody looks on
	Log     *slog.Logger
	MailLog *metric.MailLog
	Metrics *metric.Registry
}

// maxRejecting bounds the goroutines that say 421 to connections past the
// limit; still more are closed without a word.
const maxRejecting = 64

// Server has one or more listeners, and what they share. Make it with New, then
// Listen, then Run once.
type Server struct {
	deps    Deps
	log     *slog.Logger
	mailLog *metric.MailLog
	metrics *metrics
	bodies  bodyPool
	pool    strict.BufferPool
	engine  *engine
	limiter connLimiter
	connLog connLogLimiter

	listeners    []*listener   // the first is the edge
	rejectSlots  chan struct{} // slots of maxRejecting
	running      sync.WaitGroup
	checkCtx     context.Context // of all looks at messages
	cancelChecks context.CancelFunc

	mu       sync.Mutex // guards sessions and ended; held for map operations only
	sessions map[*session]struct{}
	stopping bool // no new sessions
}

// New checks the settings. It opens nothing; see Listen.
func New(cfg Config, deps Deps) (*Server, error) {
	if deps.Filter == nil {
		deps.Filter = noopFilter{}
	}
	if deps.Forwarder == nil {
		deps.Forwarder = noopForwarder{}
	}
	s := &Server{deps: deps, log: deps.Log, mailLog: deps.MailLog, sessions: map[*session]struct{}{}}
	mx := mxHandler{newDomainCache(deps.Directory, deps.DirectoryVersion), deps.Usage, deps.Limits, deps.Barrier, deps.Filter,
		newNoForwardCache(deps.Forwarder, deps.DirectoryVersion), deps.Postmaster}
	if err := s.addListener(&listener{name: "smtpd", handler: mx}, cfg); err != nil {
		return nil, err
	}
	s.checkCtx, s.cancelChecks = context.WithCancel(context.Background())
	s.rejectSlots = make(chan struct{}, min(maxRejecting, cfg.MaxConnections))
	s.bodies.fs, s.bodies.dir, s.bodies.log = deps.Host.FS, deps.TempDir, deps.Log
	s.metrics = newMetrics(deps.Metrics,
		func() float64 { return float64(s.limiter.count()) },
		func() float64 { return float64(s.bodies.totalBytes()) })
	s.bodies.metrics = s.metrics
	s.engine = newEngine(s.sharedSettings().Hostname, deps.Log, s.metrics)
	return s, nil
}

// addListener gives the server one more listener, before Listen.
func (s *Server) addListener(l *listener, cfg Config) error {
	parsed, err := newSettings(cfg, s.deps.Hostname)
	if err != nil {
		return err
	}
	if l.addresses == nil {
		l.addresses = cfg.Listen
	}
	l.applySettings(parsed)
	s.listeners = append(s.listeners, l)
	return nil
}

// sharedSettings are the settings of the edge. Those of them that bound what all listeners have
// together are for all: max_connections, max_per_address, max_body_memory, spill_at and
// stop_timeout.
func (s *Server) sharedSettings() *settings { return s.listeners[0].settings.Load() }

// MaxMessageBytes is the largest message that the edge takes, in bytes.
func (s *Server) MaxMessageBytes() int64 { return int64(s.sharedSettings().MaxMessage) }

// SetConfig takes new settings for sessions of the edge that begin from now on. Addresses
// and certificate files stay what they were.
func (s *Server) SetConfig(cfg Config) error {
	return s.listeners[0].setConfig(cfg, s.deps.Hostname)
}

// Listen removes leftovers, reads the certificates and opens every listener.
func (s *Server) Listen() error {
	if err := s.bodies.prepare(); err != nil {
		return err
	}
	for _, l := range s.listeners {
		if err := l.listen(&s.deps); err != nil {
			s.closeListeners()
			return err
		}
	}
	return nil
}

// Addrs is where the server listens; with names, by those settings alone: smtpd, relay.
func (s *Server) Addrs(names ...string) []net.Addr {
	var out []net.Addr
	for _, l := range s.listeners {
		if len(names) > 0 && !slices.Contains(names, l.name) {
			continue
		}
		for _, p := range l.sockets {
			out = append(out, p.Addr())
		}
	}
	return out
}

func (s *Server) closeListeners() {
	for _, l := range s.listeners {
		for _, p := range l.sockets {
			p.Close()
		}
	}
}

// Run serves until ctx ends. Then it asks idle clients to come again, lets
// messages that are on their way in finish for stop_timeout, ends the looks at
// others, waits for what is being stored (enqueue_timeout at most) and returns.
func (s *Server) Run(ctx context.Context) error {
	var engine sync.WaitGroup
	engine.Go(s.engine.serve)
	defer engine.Wait()
	defer s.engine.Close()
	for _, l := range s.listeners {
		for _, p := range l.sockets {
			s.running.Go(func() { s.acceptLoop(ctx, l, p) })
		}
	}
	<-ctx.Done()
	s.closeListeners()
	s.stopSessions()
	done := make(chan struct{})
	go func() {
		s.running.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-time.After(s.sharedSettings().StopTimeout):
	}
	s.abortSessions()
	<-done
	return nil
}

// acceptLoop takes connections and never waits for one.
func (s *Server) acceptLoop(ctx context.Context, l *listener, ln net.Listener) {
	const maxDelay = time.Second
	delay := time.Duration(0)
	for {
		c, err := ln.Accept()
		if err == nil {
			delay = 0
			s.admit(c, l)
			continue
		}
		if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			return
		}
		delay = min(max(2*delay, 5*time.Millisecond), maxDelay)
		s.log.Error("cannot accept connection; will retry", "address", ln.Addr().String(), "error", err)
		if host.Sleep(ctx, delay) != nil {
			return
		}
	}
}

// admit starts a session, or turns the connection away.
func (s *Server) admit(c net.Conn, l *listener) {
	cfg, limit := l.settings.Load(), s.sharedSettings().MaxConnections
	if !s.limiter.acquire(limit) && !(s.evictIdle() && s.limiter.acquire(limit)) {
		s.metrics.connections.WithLabelValues(connBusy).Inc()
		s.rejectConn(c, cfg, remoteAddr(c), "too many connections; try again later")
		return
	}
	s.running.Go(func() {
		handedOff := false
		defer func() {
			if p := recover(); p != nil { // before there is a session to catch it
				s.metrics.panics.Inc()
				s.log.Error("panic in SMTP connection; please report this bug", "panic", p)
				c.Close()
			}
			if !handedOff {
				s.limiter.release(false)
			}
		}()
		handedOff = s.serve(c, l, cfg)
	})
}

// rejectConn says 421 and closes, if there is a free slot to wait for the write.
func (s *Server) rejectConn(c net.Conn, cfg *settings, client netip.Addr, text string) {
	reply := mail.Reply{Code: 421, Status: mail.Status{4, 7, 0}, Text: cfg.Hostname + " " + text}
	if s.deps.Traces.IsTracing() {
		t := s.deps.Traces.OpenInbound("the gate", client)
		t.ReplySent([]byte(reply.String()))
		t.Close()
	}
	if s.connLog.allow(client) {
		s.mailLog.Refused(clientName(client), "connection", mail.Null, mail.Null, reply, "")
	}
	select {
	case s.rejectSlots <- struct{}{}:
	default:
		s.metrics.countRejection(reasonBusy, 421)
		c.Close()
		return
	}
	s.running.Go(func() {
		defer func() { <-s.rejectSlots }()
		s.metrics.countRejection(reasonBusy, 421)
		conn := strict.New(c, cfg.connConfig, &s.pool, strict.NopHooks{})
		conn.Reject(reply)
		conn.Close()
	})
}

// serve brings a connection to go-smtp, which then has a session for it that
// ends both. Where it returns false the connection is closed already.
func (s *Server) serve(c net.Conn, l *listener, cfg *settings) bool {
	client := remoteAddr(c)
	var buffered []byte
	internal, isInternal := c.(*internalConn)
	if !isInternal && client.IsValid() && cfg.proxies.contains(client) {
		proxied, rest, err := readProxy(c)
		if err != nil {
			s.metrics.connections.WithLabelValues(connBadProxy).Inc()
			s.log.Warn("load balancer connection rejected", "address", client.String(), "error", err)
			c.Close()
			return false
		}
		buffered = rest
		if proxied.IsValid() {
			client = proxied
		}
	}
	shared := s.sharedSettings()
	if !s.limiter.acquireFor(client, shared.MaxPerAddress) {
		s.metrics.connections.WithLabelValues(connBusyAddress).Inc()
		s.rejectConn(c, cfg, client, "too many connections from "+clientName(client))
		return false
	}
	if err := l.handler.connect(client); err != nil {
		r := toRejection(err)
		s.metrics.connections.WithLabelValues(connBusyAddress).Inc()
		s.limiter.releaseFor(client)
		s.rejectConn(c, cfg, client, r.Text)
		return false
	}
	sess := &session{srv: s, listener: l, cfg: cfg, shared: shared, client: client, name: clientName(client)}
	if isInternal {
		sess.authClient, sess.authOverTLS = &internal.client, true
	}
	sess.conn, sess.trace = strict.New(c, cfg.connConfig, &s.pool, sess), s.deps.Traces.OpenInbound(l.name, client)
	sess.conn.SetTrace(sess.trace)
	handedOff := false
	defer func() {
		if !handedOff {
			sess.conn.Close()
			s.unregister(sess)
			s.limiter.releaseFor(client)
		}
	}()
	sess.conn.Unread(buffered)
	sess.traceAccount()
	if !s.register(sess) {
		sess.conn.Stop()
	}
	if !isInternal && l.implicitTLS && sess.conn.StartImplicitTLS() != nil {
		s.metrics.connections.WithLabelValues(connGone).Inc()
		return false
	}
	if isInternal || s.checkPregreet(sess) {
		s.running.Add(1)
		sess.idleSince.Store(time.Now().UnixNano())
		if handedOff = s.engine.handOff(&sessionConn{sess.conn, sess}); !handedOff {
			s.running.Done()
		}
	}
	return handedOff
}

// checkPregreet holds the greeting back for a while and refuses who speaks meanwhile.
func (s *Server) checkPregreet(sess *session) bool {
	if sess.cfg.GreetWait == 0 || !sess.client.IsValid() || sess.cfg.greetSkip.contains(sess.client) {
		return true
	}
	err := sess.conn.CheckEarlyTalker(sess.cfg.GreetWait)
	var f *strict.Fault
	switch {
	case err == nil:
		return true
	case errors.As(err, &f) && f.Cause == strict.CauseEarlyTalker:
		s.metrics.connections.WithLabelValues(connPregreet).Inc()
	default:
		s.metrics.connections.WithLabelValues(connGone).Inc()
	}
	return false
}

func clientName(a netip.Addr) string {
	if !a.IsValid() {
		return "unknown"
	}
	return a.String()
}

// register makes a session known to Run; false: the server is stopping.
func (s *Server) register(sess *session) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sessions[sess] = struct{}{}
	return !s.stopping
}

func (s *Server) unregister(sess *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.sessions, sess)
	sess.trace.Close()
}

func (s *Server) stopSessions() {
	s.mu.Lock()
	s.stopping = true
	sessions := slices.Collect(maps.Keys(s.sessions))
	s.mu.Unlock()
	for _, sess := range sessions {
		sess.conn.Stop()
	}
}

// abortSessions closes connections. Who is about to hear that his message is
// stored hears it first: he would send it again.
func (s *Server) abortSessions() {
	s.cancelChecks()
	s.mu.Lock()
	sessions := slices.Collect(maps.Keys(s.sessions))
	s.mu.Unlock()
	for _, sess := range sessions {
		if sess.storing.Load() {
			sess.conn.Finish()
		} else {
			sess.conn.Abort()
		}
	}
}
