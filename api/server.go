// Package api serves the HTTP API, which the command line, login hooks and the portal use. The
// admin socket grants full rights; TCP clients authenticate with bearer tokens. Server runs the listeners,
// authenticates callers and connects the handlers, which are in one sub-package for each group of resources.
//
// Sub-packages:
//
//	access     port 25 access and login events
//	accounts   accounts, domains, their settings, import and export, and the audit log
//	client     Go client
//	diagnose   status, overview, explanations, setup advice, search and route tests
//	domaindns  DNS checks and monitoring of customer domains
//	endpoint   registration, caller identity, authorization rules, errors and streaming, for all handlers
//	filtering  allow and block lists, operator rules, filter tests and training
//	identity   portal sessions, users and passwords
//	mailview   renders and composes messages for webmail
//	mirrors    encrypted copies of mail
//	nodes      cluster administration and SMTP session tracing
//	queues     queues, messages, the quarantine and delivery suspensions
//	sending    relay servers, forwards, DKIM keys and usage
//	topology   the provider's MX hosts and source IPs
//	tracking   message history, event feeds and webhooks
//	webmail    folders, and reading and sending mail
//	wire       request and response types, which any package may import
package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"bsmtpd/api/access"
	"bsmtpd/api/accounts"
	"bsmtpd/api/diagnose"
	"bsmtpd/api/domaindns"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/filtering"
	"bsmtpd/api/identity"
	"bsmtpd/api/mirrors"
	"bsmtpd/api/nodes"
	"bsmtpd/api/queues"
	"bsmtpd/api/sending"
	"bsmtpd/api/topology"
	"bsmtpd/api/tracking"
	"bsmtpd/api/webmail"
	"bsmtpd/api/wire"
	"bsmtpd/delivery/ippool"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool"
)

// Node is what the API needs of the replicated machine. Errors are *mail.Error.
type Node interface {
	access.Node
	accounts.Node
	diagnose.Node
	domaindns.Node
	filtering.Node
	identity.Node
	mirrors.Node
	nodes.Node
	queues.Node
	sending.Node
	topology.Node
	tracking.Node
	webmail.Node
}

// Deps is what a Server works with.
type Deps struct {
	Node       Node
	Filter     filtering.Filter
	Relay      sending.Relay           // nil: there is none
	Forwarding sending.Forwarder       // nil: there is none
	Hasher     identity.PasswordHasher // sets passwords
	Users      identity.UserStore      // who may look at the pages
	Auth       identity.Authenticator  // asked when somebody does
	Port25     access.Enforcer         // port 25 and open relays
	OIDC       identity.OIDCProvider   // knows some of them; nil: nobody does
	Require2FA func() bool             // the provider's people must have a second factor; nil: they need none
	Orders     accounts.OrderService   // nil: customers can order nothing
	PortalURL  func() string           // where people reach the pages; nil, or empty: nobody has said it
	Mailbox    *mailbox.Service        // customers' folders; nil: there is no webmail
	Mirror     mirrors.Service         // encrypted copies of their mail
	Submit     webmail.SubmitFunc      // sends what they write there
	Tracer     nodes.Tracer            // nil: nobody looks on
	DNSWatch   domaindns.Monitor       // nil: no domain is watched
	Rules      filtering.RuleStore     // of operators; nil: there are none
	Events     tracking.EventService   // accounts' feeds and webhooks
	Host       host.Host
	Log        *slog.Logger
	MailLog    *metric.MailLog // nil: none
	Metrics    *metric.Registry

	DataDir  string // holds admin.sock and api-token; its mode must be 0700
	Name     string // of this node
	Version  string
	Hostname string // this server's name in the mail world

	ClusterID string // in which the IDs of messages count

	// PushSourceIPs are the addresses from which this node pushes mail (B13); nil: the system
	// chooses. A customer's server sees those of all nodes, for any may push: see AllSources.
	PushSourceIPs func() []netip.Addr
	// SourceIPPool are those from which its mail to the world leaves; nil, or none: as pushes do.
	SourceIPPool func() []ippool.Status
	// InspectRemote looks at the servers of a domain in the world as mail for it would; nil: there is no
	// way to the world.
	InspectRemote func(context.Context, mail.Domain) ([]smtpclient.InspectResult, error)
	// DryRunRule is the dry run of a rule.
	DryRunRule func(context.Context, rulebook.Spec) (rulebook.DryRunResult, error)
	// WouldHold gives the rule that would hold a message, were it not in quarantine. It may be nil.
	WouldHold func(spool.Message) (rulebook.ID, error)
	// MaxMessageSize is the largest message that is taken for customers, in bytes; nil: not told.
	MaxMessageSize func() int64
	// ServiceAddrs is where customers find the relay; nil: nowhere.
	ServiceAddrs func() diagnose.ServiceAddrs
	// Proxies returns the trusted reverse proxies other than loopback. It may be nil.
	Proxies func() []netip.Prefix
	// NotReady gives the reasons why the node should get no traffic; nil: none.
	NotReady func() []string
	// Warnings are what an operator must look at although the node serves; nil: none.
	Warnings func() []string
	// Sandbox tells what the process has given up; nil: nobody knows.
	Sandbox func() *wire.Confinement
	// Admit says why no new mail is taken in just now, whoever it is for; nil: it always is.
	Admit func() error
	// Encryption tells of that at rest, and RotateKey exchanges its key; nil: there is none.
	Encryption func() *wire.Encryption
	RotateKey  func() (wire.Encryption, error)

	// Disk tells of the file system that the data directory is on; nil: nobody knows.
	Disk func() (diagnose.Disk, error)
	// Leader names the node that leads; nil: not told.
	Leader func() string
	// Flow tells how much mail came and went here, minute by minute up to now; nil: nobody counts.
	Flow func(now mail.Time) (from mail.Time, minutes []spool.Flow)
	// Replica says how up to date this node's rows are; nil: they always are.
	Replica endpoint.Replica
	// FilterDefaults are the provider's settings of the filter; nil: those of the program.
	FilterDefaults func() policy.Settings
	// Cluster is the nodes together; nil: there are no others, and its calls say so.
	Cluster nodes.Cluster
}

// Names in the data directory.
const (
	SocketName = "admin.sock"
	TokenName  = "api-token"
)

// Bounds that nobody needs to set.
const (
	maxHeaderBytes    = 32 << 10
	readHeaderTimeout = 10 * time.Second
	idleTimeout       = 2 * time.Minute
	shutdownTimeout   = 5 * time.Second
	maxSocketPath     = 107 // bytes in sockaddr_un, less the terminating NUL
)

// Server is the HTTP API.
type Server struct {
	tokenAges tokenAges

	stopping chan struct{} // closed when calls that would last are to end

	deps    Deps
	cfg     atomic.Pointer[Config]
	tokens  atomic.Pointer[tokenSet]
	log     *slog.Logger
	metrics metrics
	started time.Time

	admin, tcp http.Handler
	local      http.Handler // the calls alone
	portal     atomic.Pointer[http.Handler]
	certs      atomic.Pointer[host.CertReloader] // of the TCP address; nil: plain HTTP

	resources resources

	rates  rateLimiter
	shares slotShares

	mu        sync.Mutex // guards listeners; nothing is called while it is held
	listeners []listener
}

// listener is one listener and the handler behind it.
type listener struct {
	socket  net.Listener
	handler http.Handler
}

type metrics struct {
	requests        *prometheus.CounterVec
	rejected        *prometheus.CounterVec
	panics          prometheus.Counter
	logins          *prometheus.CounterVec
	duplicateLogins *prometheus.CounterVec

	rateLimited *prometheus.CounterVec
}

// New makes a server. Call Listen, then Run.
func New(cfg Config, deps Deps) *Server {
	if deps.SourceIPPool == nil {
		deps.SourceIPPool = func() []ippool.Status { return []ippool.Status{} }
	}
	if deps.PushSourceIPs == nil {
		deps.PushSourceIPs = func() []netip.Addr { return nil }
	}
	if deps.Admit == nil {
		deps.Admit = func() error { return nil }
	}
	if deps.Warnings == nil {
		deps.Warnings = func() []string { return nil }
	}
	if deps.NotReady == nil {
		deps.NotReady = func() []string { return nil }
	}
	if deps.Leader == nil {
		deps.Leader = func() string { return "" }
	}
	if deps.FilterDefaults == nil {
		deps.FilterDefaults = func() policy.Settings { return nil }
	}
	if deps.PortalURL == nil {
		deps.PortalURL = func() string { return "" }
	}
	if deps.Require2FA == nil {
		deps.Require2FA = func() bool { return false }
	}
	if deps.Relay == nil {
		deps.Relay = sending.NopRelay{}
	}
	if deps.Forwarding == nil {
		deps.Forwarding = sending.NopForwarder{}
	}
	if deps.Cluster == nil {
		deps.Cluster = nodes.Standalone{}
	}
	s := &Server{stopping: make(chan struct{}),
		deps: deps, log: deps.Log, started: time.Now(),
		metrics: metrics{
			requests: deps.Metrics.CounterVec("api_requests_total", "HTTP API requests, by listener (door) and status class.", "door", "status"),
			rejected: deps.Metrics.CounterVec("api_refused_total", "Requests rejected before they were handled, by reason: connections (all are busy), idle (an unprotected connection "+
				"was evicted for a new one), no-token, wrong-token, scope or account (the token is restricted to an account).", "reason"),
			panics: deps.Metrics.Counter("api_panics_total", "API requests that caused a panic. Each indicates a bug."),
			logins: deps.Metrics.CounterVec("api_login_events_total", "Login events by source (http, cli) and outcome: triggered, debounced, noted, duplicate, unknown, refused (invalid "+
				"login or address) or failed.", "source", "outcome"),
			duplicateLogins: deps.Metrics.CounterVec("api_login_doubles_total", "Duplicate logins reported through the API that violate the one-session rule, by type (way): session or address.", "way"),

			rateLimited: deps.Metrics.CounterVec("api_rate_limited_total", "API and portal requests that api.rate_limit rejected with 429, by class: customer, partner, operator or login_hook.", "class"),
		},
	}
	s.connectResources()
	s.cfg.Store(&cfg)
	s.tokens.Store(&tokenSet{})
	s.admin, s.tcp = s.buildHandlers()
	return s
}

// SetConfig takes what can change while running: the tokens are read anew.
func (s *Server) SetConfig(cfg Config) error {
	tokens, err := s.loadTokens(cfg)
	if err != nil {
		return err
	}
	s.recordTokenAges(tokens)
	s.cfg.Store(&cfg)
	s.tokens.Store(tokens)
	return nil
}

// LocalHandler are the calls for callers with a token, for whoever in this process makes them for others.
func (s *Server) LocalHandler() http.Handler { return s.local }

// SetPortal lets pages answer, on TCP, what is no call.
func (s *Server) SetPortal(h http.Handler) { s.portal.Store(&h) }

func (s *Server) config() *Config { return s.cfg.Load() }

// Listen makes or reads the tokens and binds the admin socket and the TCP address.
func (s *Server) Listen() error {
	cfg := s.config()
	if err := s.ensureToken(); err != nil {
		return err
	}
	if err := s.SetConfig(*cfg); err != nil {
		return err
	}
	sock, err := s.listenSocket()
	if err != nil {
		return err
	}
	listeners := []listener{{s.limitConnections(sock, "socket"), s.admin}}
	if cfg.Address != "" {
		l, err := s.deps.Host.Net.Listen("tcp", cfg.Address)
		if err != nil {
			sock.Close()
			return fmt.Errorf("api.address: cannot serve the HTTP API at %s: %w; %s", cfg.Address, err, host.ListenHint(err))
		}
		certs, err := host.LoadCerts(s.deps.Host.FS, s.log, cfg.TLSCert, cfg.TLSKey)
		if err != nil {
			return fmt.Errorf("api.%w", errors.Join(err, l.Close(), sock.Close()))
		}
		s.certs.Store(certs)
		outer := s.limitConnections(l, "tcp")
		switch {
		case certs != nil:
			outer = tls.NewListener(outer, certs.Config())
		case !isLoopback(l.Addr()):
			s.log.Warn("the HTTP API has no TLS, so tokens are sent unencrypted; set api.tls_cert and api.tls_key", "address", l.Addr().String())
		}
		listeners = append(listeners, listener{outer, s.tcp})
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listeners = listeners
	return nil
}

// CertificateWarnings are what an operator has to do about them.
func (s *Server) CertificateWarnings() []string {
	if w := s.certs.Load().Warning(); w != "" {
		return []string{"api.tls_cert: " + w}
	}
	return nil
}

func isLoopback(a net.Addr) bool {
	ap, err := netip.ParseAddrPort(a.String())
	return err == nil && ap.Addr().IsLoopback()
}

// listenSocket binds the admin socket, taking the place of one that a node which
// is gone has left.
func (s *Server) listenSocket() (net.Listener, error) {
	path := s.deps.Host.FS.PathJoin(s.deps.DataDir, SocketName)
	if len(path) > maxSocketPath {
		return nil, fmt.Errorf("admin socket %s: the path is %d bytes long and the system limit is %d; use a shorter data directory path", path, len(path), maxSocketPath)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if c, err := s.deps.Host.Net.Dial(ctx, "unix", netip.Addr{}, path); err == nil {
		c.Close()
		return nil, fmt.Errorf("admin socket %s: another node is running on this data directory", path)
	}
	if err := s.deps.Host.FS.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("remove the stale admin socket: %w", err)
	}
	l, err := s.deps.Host.Net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("listen on the admin socket: %w", err)
	}
	// A made-up network has sockets that are no files.
	if err := s.deps.Host.FS.Chmod(path, 0o600); err != nil && !errors.Is(err, fs.ErrNotExist) {
		l.Close()
		return nil, fmt.Errorf("admin socket: %w", err)
	}
	return l, nil
}

// Addrs tells what was bound: the admin socket, then the TCP address.
func (s *Server) Addrs() []net.Addr {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []net.Addr
	for _, ln := range s.listeners {
		out = append(out, ln.socket.Addr())
	}
	return out
}

// Run serves until ctx ends, lets calls at work finish for a moment, and returns
// when nothing is left of it.
func (s *Server) Run(ctx context.Context) error {
	s.mu.Lock()
	listeners := s.listeners
	s.mu.Unlock()
	if len(listeners) == 0 {
		return errors.New("api: Run before Listen")
	}
	g, gctx := errgroup.WithContext(ctx)
	context.AfterFunc(gctx, func() { close(s.stopping) })
	for _, ln := range listeners {
		// Calls see ctx end only after the time that they are given to finish.
		base, cancelRequests := context.WithCancel(context.WithoutCancel(ctx))
		srv := &http.Server{
			Handler:           ln.handler,
			ReadHeaderTimeout: readHeaderTimeout,
			IdleTimeout:       idleTimeout,
			MaxHeaderBytes:    maxHeaderBytes,
			ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
			BaseContext:       func(net.Listener) context.Context { return base },
			ConnContext:       connContext,
		}
		g.Go(func() error {
			if err := srv.Serve(ln.socket); !errors.Is(err, http.ErrServerClosed) {
				return fmt.Errorf("serve the HTTP API on %s: %w", ln.socket.Addr(), err)
			}
			return nil
		})
		g.Go(func() error {
			defer cancelRequests()
			<-gctx.Done()
			shutdownCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
			defer cancel()
			if err := srv.Shutdown(shutdownCtx); err != nil {
				cancelRequests()
				srv.Close()
			}
			return nil
		})
	}
	defer s.resources.overview.Close()
	return g.Wait()
}
