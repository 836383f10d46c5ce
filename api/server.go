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

	"github.com/danielgtaylor/huma/v2"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"bsmtpd/api/accounts"
	"bsmtpd/api/backups"
	"bsmtpd/api/diagnose"
	"bsmtpd/api/domaindns"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/filtering"
	"bsmtpd/api/identity"
	"bsmtpd/api/lineaccess"
	"bsmtpd/api/mirrors"
	"bsmtpd/api/moves"
	"bsmtpd/api/nodes"
	"bsmtpd/api/objects"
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
	"bsmtpd/internal/limit"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/server/autoconfig"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool"
)

// Node is the API's interface to the replicated state. Its errors are *mail.Error.
type Node interface {
	lineaccess.Node
	accounts.Node
	diagnose.Node
	domaindns.Node
	endpoint.Node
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

// Deps holds the dependencies of a Server.
type Deps struct {
	DefaultCerts *host.CertReloader // used if tls_cert is empty; nil means plain HTTP

	Node       Node
	Filter     filtering.Filter
	Votes      tracking.Votes
	Relay      sending.Relay     // nil if there is no relay
	Registrar  sending.Registrar // adds the servers of customers
	Forwarding sending.Forwarder // nil if there is no forwarding
	Resolver   diagnose.Resolver
	Verifier   diagnose.Verifier
	Hasher     identity.PasswordHasher // hashes new passwords
	Users      identity.UserStore      // portal users and sessions
	Auth       identity.Authenticator  // verifies portal logins
	Port25     lineaccess.Enforcer     // port 25 access and open relay cases
	OIDC       identity.OIDCProvider   // nil disables single sign-on
	Require2FA func() bool             // reports whether staff must use 2FA; nil means no
	Orders     accounts.OrderService   // nil disables customer orders
	PortalURL  func() string           // the portal's public URL; nil or empty if not configured
	Mailbox    *mailbox.Service        // customers' folders; nil disables webmail
	Moves      moves.Service           // nil disables moving accounts between clusters
	Mirror     mirrors.Service         // encrypted copies of customers' mail
	Submit     webmail.SubmitFunc      // sends messages from webmail
	SubmitSize func() int64            // message size limit of Submit; nil or 0 if there is none
	Tracer     nodes.Tracer            // nil disables SMTP tracing
	DNSWatch   domaindns.Monitor       // nil disables DNS monitoring
	LDAP       accounts.LDAPSyncer     // syncs recipient lists from LDAP
	Rules      filtering.RuleStore     // operator rules; nil if there are none
	Events     tracking.EventService   // event feeds and webhooks
	Backups    backups.Service         // nil disables backup repositories
	Objects    objects.Service         // nil disables object storage
	Host       host.Host
	Log        *slog.Logger
	MailLog    *metric.MailLog // may be nil
	Metrics    *metric.Registry

	DMARCReports filtering.DMARCReporter // nil disables the endpoints for DMARC reports

	// AuditPasswordExport records in the audit log that a caller exports password hashes.
	AuditPasswordExport func(ctx context.Context, by string) error

	KeepSubjects func() bool // the setting history.subjects; nil means off

	DataDir  string // holds admin.sock and api-token; its mode must be 0700
	Name     string // this node's name
	Version  string
	Hostname string // this server's SMTP hostname

	ClusterID string // identifies the cluster within which message IDs are unique

	// PushSourceIPs returns this node's source IPs for pushes (guarantee B13). If it is nil, the operating system
	// chooses. Any node may push, so customers need the addresses of all nodes; see topology.Addresses.PushSources.
	PushSourceIPs func() []netip.Addr
	// BindIPs returns the local addresses of pushes, which differ from PushSourceIPs behind NAT. It may be nil.
	BindIPs func() []netip.Addr
	// SourceIPPool returns this node's source IPs for outbound mail. If it is nil or returns none, those for pushes
	// are used.
	SourceIPPool func() []ippool.Status
	// InspectRemote probes a remote domain's mail servers as a delivery would. It is nil if there is no outbound
	// delivery.
	InspectRemote func(context.Context, mail.Domain) ([]smtpclient.InspectResult, error)
	// ClientCert provides the client certificates for route tests. It may be nil.
	ClientCert smtpclient.ClientCertFunc
	// DryRunRule reports what an operator rule would match, without applying it.
	DryRunRule func(context.Context, rulebook.Spec) (rulebook.DryRunResult, error)
	// RuleAgainst returns the rule that refuses a recipient for every sender. It may be nil.
	RuleAgainst diagnose.RuleAgainstFunc
	// WouldHold returns the rule that would hold a message if it were not quarantined. It may be nil.
	WouldHold func(spool.Message) (rulebook.ID, error)
	// Rescanner checks waiting mail again. It may be nil.
	Rescanner queues.Rescanner
	// MaxMessageSize returns the size limit for inbound mail, in bytes. It may be nil.
	MaxMessageSize func() int64
	// ServiceAddrs returns the addresses at which customers reach services such as the relay. It may be nil.
	ServiceAddrs func() diagnose.ServiceAddrs
	// MailClientSettings returns the servers that customers' mail clients should use. It may be nil.
	MailClientSettings func() autoconfig.Settings
	// WithAutoconfig adds autoconfig and Autodiscover to the handler of the TCP listener. It may be nil.
	WithAutoconfig func(http.Handler) http.Handler
	// Setup describes the node for the checks of the provider's own setup. It may be nil.
	Setup func() diagnose.Setup
	// Proxies returns the trusted reverse proxies other than loopback. It may be nil.
	Proxies func() []netip.Prefix
	// NotReady returns the reasons why the node should receive no traffic. It may be nil.
	NotReady func() []string
	// IsDiskFull reports whether a full disk is among those reasons. It may be nil.
	IsDiskFull func() bool
	// Warnings returns problems that need an operator's attention but do not stop the node from serving. It may be
	// nil.
	Warnings func() wire.Warnings
	// Affected returns the complete list that the warnings of a topic abbreviate. It may be nil.
	Affected func(wire.Topic) []wire.Affected
	// Sandbox returns the restrictions that apply to the process. It may be nil.
	Sandbox func() *wire.Sandbox
	// UnmatchedLogins returns the recent logins that matched no account, on all nodes. It may be nil.
	UnmatchedLogins diagnose.UnmatchedLoginsFunc
	// Admit returns an error if the node cannot accept any new mail now. If it is nil, mail is always admitted.
	Admit func() error
	// DeliveryStop returns why no node delivers mail. It may be nil.
	DeliveryStop diagnose.DeliveryStopFunc
	// ProbeOrigin describes this node as the origin of network checks. It may be nil.
	ProbeOrigin func() diagnose.ProbeOrigin
	// CheckSpace returns an error if the data directory is low on disk space. It may be nil.
	CheckSpace func() error
	// Adopt makes the cluster the owner of its backups, moves and objects. It may be nil.
	Adopt func(ctx context.Context, by string) (wire.Adoption, error)

	// Encryption returns the status of encryption at rest, and RotateKey rotates its key. They are nil if there is
	// no encryption.
	Encryption func() *wire.Encryption
	RotateKey  func() (wire.Encryption, error)

	// Disk returns the usage of the data directory's file system. It may be nil.
	Disk func() (diagnose.Disk, error)
	// Leader returns the name of the cluster's leader. It may be nil.
	Leader func() string
	// Flow returns the mail traffic of a period. It may be nil.
	Flow diagnose.FlowFunc
	// Replica reports how current this node's state is, and waits for it to catch up. If it is nil, the state is
	// always current.
	Replica endpoint.Replica
	// FilterDefaults returns the provider's filter settings. If it is nil, the built-in defaults apply.
	FilterDefaults func() policy.Settings
	// Cluster administers the cluster. If it is nil, the cluster endpoints report that the node is standalone.
	Cluster nodes.Cluster
}

// File names in the data directory.
const (
	SocketName = endpoint.SocketName
	TokenName  = "api-token"
)

// Limits that are not configurable.
const (
	maxHeaderBytes    = 32 << 10
	readHeaderTimeout = 10 * time.Second
	idleTimeout       = 2 * time.Minute
	shutdownTimeout   = 5 * time.Second
	maxSocketPath     = 107 // bytes in sockaddr_un, less the terminating NUL
)

// Server serves the HTTP API on the admin socket and on TCP.
type Server struct {
	tokenAges tokenAges

	stopping chan struct{} // closed at shutdown, to end long-running requests

	deps    Deps
	cfg     atomic.Pointer[Config]
	tokens  atomic.Pointer[tokenSet]
	log     *slog.Logger
	metrics metrics
	started time.Time

	admin, tcp http.Handler
	local      http.Handler // only the API endpoints; see LocalHandler
	portal     atomic.Pointer[http.Handler]
	certs      atomic.Pointer[host.CertReloader] // the TCP listener's certificate; nil for plain HTTP

	resources  resources
	operations []*huma.Operation // all endpoints; set by buildHandlers

	rates  limit.Buckets[rateKey]
	shares slotShares

	mu        sync.Mutex // guards listeners; nothing is called while it is held
	listeners []listener
}

// listener is a listening socket and its root handler.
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

// New returns a Server. Call Listen and then Run to start it.
func New(cfg Config, deps Deps) *Server {
	if deps.SourceIPPool == nil {
		deps.SourceIPPool = func() []ippool.Status { return []ippool.Status{} }
	}
	if deps.PushSourceIPs == nil {
		deps.PushSourceIPs = func() []netip.Addr { return nil }
	}
	if deps.BindIPs == nil {
		deps.BindIPs = deps.PushSourceIPs
	}
	if deps.Admit == nil {
		deps.Admit = func() error { return nil }
	}
	if deps.Warnings == nil {
		deps.Warnings = func() wire.Warnings { return nil }
	}
	if deps.IsDiskFull == nil {
		deps.IsDiskFull = func() bool { return false }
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
	if deps.KeepSubjects == nil {
		deps.KeepSubjects = func() bool { return false }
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
			duplicateLogins: deps.Metrics.CounterVec("api_login_duplicates_total", "Duplicate logins reported through the API that violate the one-session rule, by type (way): session or address.", "way"),

			rateLimited: deps.Metrics.CounterVec("api_rate_limited_total", "API and portal requests that api.rate_limit rejected with 429, by class: customer, partner, operator or login_hook.", "class"),
		},
	}
	s.connectResources()
	s.cfg.Store(&cfg)
	s.tokens.Store(&tokenSet{})
	s.admin, s.tcp = s.buildHandlers()
	return s
}

// SetConfig applies the reloadable settings and rereads the token files.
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

// LocalHandler returns the token-authenticated API handler, for in-process clients such as the portal.
func (s *Server) LocalHandler() http.Handler { return s.local }

// SetPortal sets the handler for TCP requests outside the API's paths.
func (s *Server) SetPortal(h http.Handler) { s.portal.Store(&h) }

func (s *Server) config() *Config { return s.cfg.Load() }

// Listen creates the admin token if necessary, loads the tokens, and opens the admin socket and the TCP listener.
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
	listeners := []listener{{s.limitConnections(sock), s.admin}}
	if cfg.Address != "" {
		l, err := s.deps.Host.Net.Listen("tcp", cfg.Address)
		if err != nil {
			sock.Close()
			return fmt.Errorf("api.address: cannot serve the HTTP API at %s: %w; %s", cfg.Address, err, host.ListenHint(err))
		}
		certs, err := host.LoadCerts(s.deps.Host.FS, s.log, cfg.TLSCert, cfg.TLSKey, cfg.ECDSAFiles)
		if err != nil {
			return fmt.Errorf("api.%w", errors.Join(err, l.Close(), sock.Close()))
		}
		if certs == nil {
			certs = s.deps.DefaultCerts
		}
		s.certs.Store(certs)
		outer := s.limitConnections(l)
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

// CertificateWarnings returns warnings for the operator about the API's TLS certificate.
func (s *Server) CertificateWarnings() []host.CertWarning { return s.certs.Load().Warnings("api.") }

func isLoopback(a net.Addr) bool {
	ap, err := netip.ParseAddrPort(a.String())
	return err == nil && ap.Addr().IsLoopback()
}

// CheckDataDir returns an error if Listen could not create the admin socket or read the admin token in dir.
func CheckDataDir(fsys host.FS, dir string) error {
	if _, err := host.ReadFile(fsys, fsys.PathJoin(dir, TokenName), maxAdminTokenBytes); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the API token: %w", err)
	}
	return checkSocketPath(fsys.PathJoin(dir, SocketName))
}

func checkSocketPath(path string) error {
	if len(path) > maxSocketPath {
		return fmt.Errorf("admin socket %s: the path is %d bytes long and the system limit is %d; use a shorter data directory path", path, len(path), maxSocketPath)
	}
	return nil
}

// listenSocket opens the admin socket, replacing a stale one left by an earlier run.
func (s *Server) listenSocket() (net.Listener, error) {
	path := s.deps.Host.FS.PathJoin(s.deps.DataDir, SocketName)
	if err := checkSocketPath(path); err != nil {
		return nil, err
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
	// Sockets on a simulated network have no file.
	if err := s.deps.Host.FS.Chmod(path, 0o600); err != nil && !errors.Is(err, fs.ErrNotExist) {
		l.Close()
		return nil, fmt.Errorf("admin socket: %w", err)
	}
	return l, nil
}

// Addrs returns the listening addresses: the admin socket first, then the TCP address if there is one.
func (s *Server) Addrs() []net.Addr {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []net.Addr
	for _, ln := range s.listeners {
		out = append(out, ln.socket.Addr())
	}
	return out
}

// Run serves until ctx is canceled. It gives running requests shutdownTimeout to finish, and returns when all
// listeners have stopped.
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
		// Request contexts are canceled only after the shutdown grace period.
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
