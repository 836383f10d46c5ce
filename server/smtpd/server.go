// Package smtpd receives mail by SMTP, and replies 250 only after it is stored. [Server] runs the MX, submission
// and ODMR listeners, which [Config], [RelayConfig] and [ODMRConfig] configure. [Deps] connects it to the rest of
// the node.
//
// A connection passes the connection limits (limits.go), an optional PROXY header (proxy.go) and the pregreet test,
// and becomes a session behind an input-validating wrapper (server/smtpd/strict). go-smtp runs the protocol
// (gosmtp.go) and calls the session. The session checks each recipient with its listener's handler (listener.go,
// mx.go, relay.go), scans the header (header.go) while buffering the message (body.go), runs the content checks
// (scan.go), and passes the message to the [Queue].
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
	"bsmtpd/internal/limit"
	"bsmtpd/internal/lru"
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

// Deps holds the dependencies of a Server.
type Deps struct {
	Host          host.Host
	Hostname      string // this server's name in the greeting, replies and Received headers
	TempDir       string // for large messages; created if missing, and files named smtpd-* in it are removed
	Queue         Queue
	Directory     Directory
	Quota         QuotaReader
	Limits        func() directory.Limits
	Filter        Filter                                     // nil accepts everything
	Outbound      OutboundChecker                            // nil if there is no relay
	IsRelayClient func(netip.Addr) bool                      // reports whether a client is a sending server or in a relay network; nil means no
	IsOccupied    func(mail.Login, netip.Addr) (bool, error) // see smtpclient.Lines; nil means no
	Smarthost     func() bool                                // reports whether outbound mail uses a smarthost; nil means no
	Forwarder     Forwarder                                  // nil disables forwarding
	RelayTester   RelayTester                                // nil disables open relay tests
	Verifier      AddressVerifier                            // nil disables one-time codes for sending servers
	CaseReplies   CaseReplies                                // nil disables replies to abuse cases
	FeedbackLoop  FeedbackLoop                               // nil disables reading complaints
	Auth          Authenticator                              // nil disables AUTH
	OnDemand      OnDemand                                   // nil disables ETRN and ATRN
	Grants        GrantValidator                             // nil disables revalidation of logins
	ODMRAuth      Authenticator                              // verifies the separate ATRN secrets; if nil, Auth is used

	// MovedHasRoom reports whether more mail can be accepted for an account that has moved to another cluster, given
	// its quota in bytes.
	MovedHasRoom func(mail.Login, int64) (bool, error)

	// CheckRules applies operator rules to a recipient, and returns errors like those of FilterTransaction. It is
	// nil if there are no rules.
	CheckRules func(context.Context, rulebook.Mail) error

	// KeepSubjects reports whether the history records subjects and From addresses. nil means no.
	KeepSubjects func() bool

	// UsageBreakdown returns an account's queue and mailbox usage, for over-quota replies. It may be nil.
	UsageBreakdown func(mail.Login) (spool.UsageBreakdown, error)

	// DirectoryVersion returns a number that increases after every change visible to Directory.Lookup. Domain
	// lookups are cached until it changes.
	DirectoryVersion func() uint64

	// Admit returns nil if the node can accept mail now. Otherwise it returns a *mail.Error of kind LowSpace (452
	// at MAIL) or Unavailable (421), whose text is sent to the client. It must not block.
	Admit func() error

	// Barrier waits until this node has applied everything that the cluster had committed shortly before the call.
	// It returns an error if that cannot be confirmed. It is nil if there are no other nodes.
	Barrier func(context.Context) error

	// Postmaster returns the account whose mailbox receives postmaster mail while no account has the address
	// smtpd.postmaster. If it is nil, such mail is rejected.
	Postmaster func(context.Context) (*directory.Account, error)

	// OnRejected, if not nil, is called for each rejected or deferred attempt to send mail. It must not block.
	OnRejected func(history.Attempt)

	// OnRelayDenied, if not nil, is called with each negative reply to a customer's submission. It must not block.
	OnRelayDenied func(c relay.Client, r mail.Reply, cause relay.RejectionCause, from, to mail.Address)

	Traces  *smtptrace.Registry // nil disables tracing
	Log     *slog.Logger
	MailLog *metric.MailLog
	Metrics *metric.Registry

	DefaultCerts *host.CertReloader // for listeners without tls_cert; nil if there is none
}

// maxRejecting limits the goroutines that send 421 to excess connections. Further connections are closed without a
// reply.
const maxRejecting = 64

// Server is an SMTP server with one or more listeners. Create it with New, call Listen, and then call Run once.
type Server struct {
	deps           Deps
	log            *slog.Logger
	mailLog        *metric.MailLog
	metrics        *metrics
	bodies         bodyPool
	pool           strict.BufferPool
	goSMTP         *goSMTPServer
	conns          limit.Conns
	connsByNetwork limit.Counter[netip.Prefix]
	connLog        connLogLimiter

	fallbacks *fallbackCache

	listeners    []*listener   // the first is the MX listener
	rejectSlots  chan struct{} // semaphore for maxRejecting
	running      sync.WaitGroup
	checkCtx     context.Context // parent context of all checks; canceled after stop_timeout
	cancelChecks context.CancelFunc

	mu       sync.Mutex // guards sessions and stopping; held only for map operations
	sessions map[*session]struct{}
	stopping bool // no new sessions
}

// New validates cfg and returns a Server with an MX listener. Call Listen to open its sockets.
func New(cfg Config, deps Deps) (*Server, error) {
	if deps.Filter == nil {
		deps.Filter = noopFilter{}
	}
	if deps.Forwarder == nil {
		deps.Forwarder = noopForwarder{}
	}
	s := &Server{deps: deps, log: deps.Log, mailLog: deps.MailLog, sessions: map[*session]struct{}{}, fallbacks: lru.New[fallbackKey, struct{}](maxFallbacks)}
	s.conns.MinIdle, s.conns.MaxEvicting = idleAfter, maxEvicting
	mx := mxHandler{newAddressCache(deps.Directory, deps.DirectoryVersion), deps.Quota, deps.Limits, deps.Barrier, deps.Filter,
		newNoForwardCache(deps.Forwarder, deps.DirectoryVersion), deps.Postmaster}
	if err := s.addListener(&listener{name: "smtpd", handler: mx}, cfg); err != nil {
		return nil, err
	}
	s.checkCtx, s.cancelChecks = context.WithCancel(context.Background())
	s.rejectSlots = make(chan struct{}, min(maxRejecting, cfg.MaxConnections))
	s.bodies.fs, s.bodies.dir, s.bodies.log = deps.Host.FS, deps.TempDir, deps.Log
	s.metrics = newMetrics(deps.Metrics,
		func() float64 { return float64(s.conns.Len()) },
		func() float64 { return float64(s.bodies.totalBytes()) })
	s.bodies.metrics = s.metrics
	s.goSMTP = newGoSMTPServer(s.sharedSettings().Hostname, deps.Log, s.metrics)
	return s, nil
}

// addListener adds a listener. It must be called before Listen.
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

// sharedSettings returns the MX listener's settings. Its max_connections, max_per_address, max_body_memory,
// body_buffer_size and stop_timeout apply to all listeners together.
func (s *Server) sharedSettings() *settings { return s.listeners[0].settings.Load() }

// MaxMessageBytes returns the MX listener's message size limit.
func (s *Server) MaxMessageBytes() int64 { return int64(s.sharedSettings().MaxMessage) }

// SetConfig reloads the settings for new MX sessions, except for listen addresses and certificate paths.
func (s *Server) SetConfig(cfg Config) error {
	return s.listeners[0].setConfig(cfg, s.deps.Hostname)
}

// Listen removes stale temporary files, loads the certificates and opens all listening sockets.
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

// Addrs returns the listening addresses. If names such as "smtpd" or "relay" are given, it includes only those
// listeners.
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

// Run serves until ctx is canceled. It then sends 421 to idle clients and gives incoming messages stop_timeout to
// finish. After that it cancels running checks, waits at most enqueue_timeout for messages being stored, and
// returns.
func (s *Server) Run(ctx context.Context) error {
	var serving sync.WaitGroup
	serving.Go(s.goSMTP.serve)
	defer serving.Wait()
	defer s.goSMTP.Close()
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

// acceptLoop accepts connections and passes them to admit. It never waits for a client.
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

// At the connection limit, a new connection evicts an idle one. A connection that has sent mail recently is never
// evicted.
const (
	idleAfter   = 10 * time.Second // time since the last message or the greeting
	maxEvicting = 64               // evicted connections that have not closed yet
)

// admit starts a session for c, or rejects c if the connection limit is reached.
func (s *Server) admit(c net.Conn, l *listener) {
	cfg := l.settings.Load()
	slot := s.conns.Acquire(netip.Prefix{}, s.sharedSettings().MaxConnections, nil) // serve sets the network and allows eviction
	if slot == nil {
		s.metrics.connections.WithLabelValues(connBusy).Inc()
		s.rejectConn(c, cfg, remoteAddr(c), "too many connections; try again later")
		return
	}
	s.running.Go(func() {
		handedOff := false
		defer func() {
			if p := recover(); p != nil { // a panic before the session's own recovery is in place
				s.metrics.panics.Inc()
				s.log.Error("panic in SMTP connection; please report this bug", "panic", p)
				c.Close()
			}
			if !handedOff {
				slot.Release()
			}
		}()
		handedOff = s.serve(c, l, cfg, slot)
	})
}

// rejectConn sends 421 in the background and closes c. If no reject slot is free, it closes c without a reply.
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

// serve runs the checks that precede the greeting, creates a session and hands the connection to go-smtp, which
// later ends both. If it returns false, the connection has been rejected and the caller need not close it.
func (s *Server) serve(c net.Conn, l *listener, cfg *settings, slot *limit.Slot) bool {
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
	slot.SetNetwork(limit.Network(client))
	releaseNetwork := s.connsByNetwork.Acquire(limit.Network(client), func(_, n int) bool { return n < shared.MaxPerAddress })
	if releaseNetwork == nil {
		s.metrics.connections.WithLabelValues(connBusyAddress).Inc()
		s.rejectConn(c, cfg, client, "too many connections from "+clientName(client))
		return false
	}
	if err := l.handler.connect(client); err != nil {
		r := toRejection(err)
		s.metrics.connections.WithLabelValues(connBusyAddress).Inc()
		releaseNetwork()
		s.rejectConn(c, cfg, client, r.Text)
		return false
	}
	sess := &session{srv: s, listener: l, cfg: cfg, shared: shared, client: client, clientName: clientName(client), slot: slot, releaseNetwork: releaseNetwork}
	sess.fallbacks = clientFallbacks{cache: s.fallbacks, client: client}
	sess.fromUpstream = l.isMX() && s.deps.Filter.IsUpstreamMX(client)
	if isInternal {
		sess.authClient = &internal.client
		sess.internal = internal
	}
	sess.conn, sess.trace = strict.New(c, cfg.connConfig, &s.pool, sess), s.deps.Traces.OpenInbound(l.name, client)
	sess.conn.SetTrace(sess.trace)
	if sess.fromUpstream {
		sess.conn.SetSoftBounce(sess.isUpstream)
	}
	handedOff := false
	defer func() {
		if !handedOff {
			sess.conn.Close()
			s.unregister(sess)
			releaseNetwork()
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
		slot.SetEvict(sess.conn.Evict)
		if handedOff = s.goSMTP.handOff(&sessionConn{sess.conn, sess}); !handedOff {
			s.running.Done()
		}
	}
	return handedOff
}

// checkPregreet delays the greeting and rejects a client that sends data meanwhile. It reports whether the session
// may continue.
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

// register adds a session to s.sessions. It returns false if the server is stopping.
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

// abortSessions cancels running checks and closes all connections. A session that is storing a message sends its
// reply first, because the client would otherwise resend the message.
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
