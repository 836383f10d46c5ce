// Package smtpd takes mail in by SMTP and answers 250 only when it is stored.
//
// A connection passes a gate (limits.go), perhaps a PROXY header (proxy.go) and
// a wait before the greeting, and becomes a session behind a strict wire
// (server/smtpd/strict). Then go-smtp speaks the protocol (engine.go) and calls the
// session: for each recipient it asks the rules of its listener (listener.go,
// edge.go), the message it reads past its header (header.go) into a body
// (body.go), and when the rules have looked at it (look.go) it hands it to the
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
	Host       host.Host
	Hostname   string // of this server: in its greeting, in replies and in Received fields
	TempDir    string // for large messages; made if need be, files named smtpd-* in it are removed
	Queue      Queue
	Directory  Directory
	Usage      Usage
	Limits     func() directory.Limits
	Filter     Filter      // nil: everything passes
	Relay      Relay       // nil: nobody sends to the world
	Smarthost  func() bool // all mail to the world goes to one server, which then looks after it; nil: it does not
	Forwarding Forwarding  // nil: all mail stays with its customer
	Proofs     Proofs      // nil: no servers are tested
	SignIn     SignIn      // nil: nobody can sign in
	Turn       Turn        // nil: nobody asks for mail
	Grants     Grants      // nil: logins are not validated again
	Turning    SignIn      // for those who collect it by ATRN, with secrets of their own; nil: SignIn

	// Rulebook may refuse a recipient by an operator's rule, as a Visit does; nil: there are none.
	Rulebook func(context.Context, rulebook.Mail) error

	// Filling says what fills an account that is full; nil: nobody is told.
	Filling func(mail.Login) (spool.UsageBreakdown, error)

	// DirectoryVersion is greater after each change of the directory that Lookup sees. Whose
	// domain it is that mail comes for is remembered until then.
	DirectoryVersion func() uint64

	// Admit says whether mail may be taken now: nil, or a *mail.Error of kind
	// LowSpace (452 at MAIL) or Unavailable (421). Its text is told to the
	// client. It must not wait.
	Admit func() error

	// Fresh returns when this node knows what all others knew a moment before the call,
	// or an error where it cannot be sure. Nil: there are no others.
	Fresh func(context.Context) error

	// Postmaster is the account whose mailbox has the postmaster's mail while nobody has the address smtpd.postmaster;
	// nil: such mail is refused.
	Postmaster func(context.Context) (*directory.Account, error)

	// Refused is told of each attempt to send mail that was refused; nil: nobody is. It must not
	// wait.
	Refused func(history.Attempt)

	// Denied is told what a customer's server heard instead of "queued"; nil: nobody is. It must
	// not wait.
	Denied func(c relay.Client, r mail.Reply, from, to mail.Address)

	Board   *smtptrace.Registry // nil: nobody looks on
	Log     *slog.Logger
	MailLog *metric.MailLog
	Metrics *metric.Registry
}

// maxTurningAway bounds the goroutines that say 421 to connections past the
// limit; still more are closed without a word.
const maxTurningAway = 64

// Server has one or more listeners, and what they share. Make it with New, then
// Listen, then Run once.
type Server struct {
	deps    Deps
	log     *slog.Logger
	mailLog *metric.MailLog
	m       *metrics
	bodies  bodies
	pool    strict.BufferPool
	engine  *engine
	gate    gate
	doorman doorman

	listeners []*listener   // the first is the edge
	turning   chan struct{} // slots of maxTurningAway
	running   sync.WaitGroup
	looks     context.Context // of all looks at messages
	endLooks  context.CancelFunc

	mu       sync.Mutex // guards sessions and ended; held for map operations only
	sessions map[*session]struct{}
	ended    bool // no new sessions
}

// New checks the settings. It opens nothing; see Listen.
func New(cfg Config, deps Deps) (*Server, error) {
	if deps.Filter == nil {
		deps.Filter = passes{}
	}
	if deps.Forwarding == nil {
		deps.Forwarding = stays{}
	}
	s := &Server{deps: deps, log: deps.Log, mailLog: deps.MailLog, sessions: map[*session]struct{}{}}
	mx := edge{newKnownDomains(deps.Directory, deps.DirectoryVersion), deps.Usage, deps.Limits, deps.Fresh, deps.Filter,
		newKnownToStay(deps.Forwarding, deps.DirectoryVersion), deps.Postmaster}
	if err := s.add(&listener{name: "smtpd", rules: mx}, cfg); err != nil {
		return nil, err
	}
	s.looks, s.endLooks = context.WithCancel(context.Background())
	s.turning = make(chan struct{}, min(maxTurningAway, cfg.MaxConnections))
	s.bodies.fs, s.bodies.dir, s.bodies.log = deps.Host.FS, deps.TempDir, deps.Log
	s.m = newMetrics(deps.Metrics,
		func() float64 { return float64(s.gate.count()) },
		func() float64 { return float64(s.bodies.all()) })
	s.bodies.m = s.m
	s.engine = newEngine(s.shared().Hostname, deps.Log, s.m)
	return s, nil
}

// add gives the server one more listener, before Listen.
func (s *Server) add(l *listener, cfg Config) error {
	set, err := newSettings(cfg, s.deps.Hostname)
	if err != nil {
		return err
	}
	if l.addresses == nil {
		l.addresses = cfg.Listen
	}
	l.use(set)
	s.listeners = append(s.listeners, l)
	return nil
}

// shared are the settings of the edge. Those of them that bound what all listeners have
// together are for all: max_connections, max_per_address, max_body_memory, spill_at and
// stop_timeout.
func (s *Server) shared() *settings { return s.listeners[0].set.Load() }

// Largest is the largest message that the edge takes, in bytes.
func (s *Server) Largest() int64 { return int64(s.shared().MaxMessage) }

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
		for _, p := range l.ports {
			out = append(out, p.Addr())
		}
	}
	return out
}

func (s *Server) closeListeners() {
	for _, l := range s.listeners {
		for _, p := range l.ports {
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
		for _, p := range l.ports {
			s.running.Go(func() { s.accept(ctx, l, p) })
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
	case <-time.After(s.shared().StopTimeout):
	}
	s.abortSessions()
	<-done
	return nil
}

// accept takes connections and never waits for one.
func (s *Server) accept(ctx context.Context, l *listener, port net.Listener) {
	const longest = time.Second
	wait := time.Duration(0)
	for {
		c, err := port.Accept()
		if err == nil {
			wait = 0
			s.admit(c, l)
			continue
		}
		if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			return
		}
		wait = min(max(2*wait, 5*time.Millisecond), longest)
		s.log.Error("cannot accept connection; will retry", "address", port.Addr().String(), "error", err)
		if host.Sleep(ctx, wait) != nil {
			return
		}
	}
}

// admit starts a session, or turns the connection away.
func (s *Server) admit(c net.Conn, l *listener) {
	set, most := l.set.Load(), s.shared().MaxConnections
	if !s.gate.enter(most) && !(s.makeRoom() && s.gate.enter(most)) {
		s.m.connections.WithLabelValues(connBusy).Inc()
		s.turnAway(c, set, remoteAddr(c), "too many connections; try again later")
		return
	}
	s.running.Go(func() {
		handed := false
		defer func() {
			if p := recover(); p != nil { // before there is a session to catch it
				s.m.panics.Inc()
				s.log.Error("panic in SMTP connection; please report this bug", "panic", p)
				c.Close()
			}
			if !handed {
				s.gate.leave(false)
			}
		}()
		handed = s.serve(c, l, set)
	})
}

// turnAway says 421 and closes, if there is a free slot to wait for the write.
func (s *Server) turnAway(c net.Conn, set *settings, client netip.Addr, text string) {
	reply := mail.Reply{Code: 421, Status: mail.Status{4, 7, 0}, Text: set.Hostname + " " + text}
	if s.deps.Board.IsTracing() {
		t := s.deps.Board.OpenInbound("the gate", client)
		t.ReplySent([]byte(reply.String()))
		t.Close()
	}
	if s.doorman.names(client) {
		s.mailLog.Refused(clientName(client), "connection", mail.Null, mail.Null, reply, "")
	}
	select {
	case s.turning <- struct{}{}:
	default:
		s.m.refusal(reasonBusy, 421)
		c.Close()
		return
	}
	s.running.Go(func() {
		defer func() { <-s.turning }()
		s.m.refusal(reasonBusy, 421)
		w := strict.New(c, set.wire, &s.pool, strict.NopHooks{})
		w.Reject(reply)
		w.Close()
	})
}

// serve brings a connection to go-smtp, which then has a session for it that
// ends both. Where it returns false the connection is closed already.
func (s *Server) serve(c net.Conn, l *listener, set *settings) bool {
	client := remoteAddr(c)
	var beyond []byte
	own, isOwn := c.(*inward)
	if !isOwn && client.IsValid() && set.proxies.contain(client) {
		told, rest, err := readProxy(c)
		if err != nil {
			s.m.connections.WithLabelValues(connProxy).Inc()
			s.log.Warn("load balancer connection rejected", "address", client.String(), "error", err)
			c.Close()
			return false
		}
		beyond = rest
		if told.IsValid() {
			client = told
		}
	}
	shared := s.shared()
	if !s.gate.enterFrom(client, shared.MaxPerAddress) {
		s.m.connections.WithLabelValues(connBusyAddress).Inc()
		s.turnAway(c, set, client, "too many connections from "+clientName(client))
		return false
	}
	if err := l.rules.connect(client); err != nil {
		r := refusalOf(err)
		s.m.connections.WithLabelValues(connBusyAddress).Inc()
		s.gate.leaveFrom(client)
		s.turnAway(c, set, client, r.Text)
		return false
	}
	x := &session{srv: s, at: l, set: set, shared: shared, client: client, name: clientName(client)}
	if isOwn {
		x.signed, x.signedSecure = &own.who, true
	}
	x.conn, x.tap = strict.New(c, set.wire, &s.pool, x), s.deps.Board.OpenInbound(l.name, client)
	x.conn.SetTrace(x.tap)
	handed := false
	defer func() {
		if !handed {
			x.conn.Close()
			s.unregister(x)
			s.gate.leaveFrom(client)
		}
	}()
	x.conn.Unread(beyond)
	x.tapCustomer()
	if !s.register(x) {
		x.conn.Stop()
	}
	if !isOwn && l.secure && x.conn.StartImplicitTLS() != nil {
		s.m.connections.WithLabelValues(connGone).Inc()
		return false
	}
	if isOwn || s.greet(x) {
		s.running.Add(1)
		x.idle.Store(time.Now().UnixNano())
		if handed = s.engine.take(&served{x.conn, x}); !handed {
			s.running.Done()
		}
	}
	return handed
}

// greet holds the greeting back for a while and refuses who speaks meanwhile.
func (s *Server) greet(x *session) bool {
	if x.set.GreetWait == 0 || !x.client.IsValid() || x.set.greetSkip.contain(x.client) {
		return true
	}
	err := x.conn.CheckEarlyTalker(x.set.GreetWait)
	var f *strict.Fault
	switch {
	case err == nil:
		return true
	case errors.As(err, &f) && f.Cause == strict.CauseEarlyTalker:
		s.m.connections.WithLabelValues(connEarly).Inc()
	default:
		s.m.connections.WithLabelValues(connGone).Inc()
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
func (s *Server) register(x *session) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sessions[x] = struct{}{}
	return !s.ended
}

func (s *Server) unregister(x *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.sessions, x)
	x.tap.Close()
}

func (s *Server) stopSessions() {
	s.mu.Lock()
	s.ended = true
	all := slices.Collect(maps.Keys(s.sessions))
	s.mu.Unlock()
	for _, x := range all {
		x.conn.Stop()
	}
}

// abortSessions closes connections. Who is about to hear that his message is
// stored hears it first: he would send it again.
func (s *Server) abortSessions() {
	s.endLooks()
	s.mu.Lock()
	all := slices.Collect(maps.Keys(s.sessions))
	s.mu.Unlock()
	for _, x := range all {
		if x.storing.Load() {
			x.conn.Finish()
		} else {
			x.conn.Abort()
		}
	}
}
