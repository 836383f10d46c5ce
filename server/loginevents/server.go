// Package loginevents receives events about customers going online and offline. [Server] reads them from RADIUS
// accounting and from files in a watched directory, and passes them to a [Recorder]. The HTTP hook for the same
// events is in package api.
package loginevents

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// Names of the sources in directory.Event.Source and in the log.
const (
	sourceRadius = "radius"
	sourceFile   = "file"
)

// stopGrace is how long requests in progress may continue during shutdown.
const stopGrace = 2 * time.Second

// Recorder stores login events. Login matches Event.UserName to an account, and returns once the event is
// committed. It returns mail.Unavailable if the
// commit failed or its outcome is unknown, and mail.Invalid if the event can never be recorded.
type Recorder interface {
	Login(ctx context.Context, e directory.Event) (directory.EventResult, error)
}

type metrics struct {
	events      *prometheus.CounterVec
	duplicates  *prometheus.CounterVec
	dropped     *prometheus.CounterVec
	retransmits prometheus.Counter
	latency     prometheus.Histogram
	files       *prometheus.CounterVec
	queued      prometheus.Gauge
}

func newMetrics(r *metric.Registry) *metrics {
	return &metrics{
		events: r.CounterVec("login_events_total",
			"Login events by source (radius, file; see api_login_events_total for the others) and outcome: triggered, debounced, noted, duplicate, unknown, refused or failed (not committed).", "source", "outcome"),
		duplicates: r.CounterVec("login_duplicates_total", "Logins that violate the one-session rule, by conflict type: session or address.", "way"),
		dropped: r.CounterVecWithValues("radius_dropped_total",
			"RADIUS packets dropped, by reason: client (unknown), authenticator (wrong secret), malformed, code, status (no "+
				"Acct-Status-Type; only these get a response), flood (queue full), failed (not committed), panic.", "reason",
			dropClient, dropAuthenticator, dropMalformed, dropCode, dropStatus, dropFlood, dropFailed, dropPanic),
		retransmits: r.Counter("radius_retransmitted_total", "Retransmitted RADIUS requests, either still in progress or answered from the cache."),
		latency:     r.DurationHistogram("radius_response_seconds", "Response time for accounting requests."),
		files:       r.CounterVec("login_files_total", "Login files processed, by outcome: done, bad or failed (will be retried).", "outcome"),
		queued:      r.Gauge("radius_waiting", "RADIUS requests waiting for a worker."),
	}
}

// Server receives login events from all configured sources.
type Server struct {
	cfg     Config
	host    host.Host
	dir     string // the watched directory; empty if disabled
	events  Recorder
	log     *slog.Logger
	metrics *metrics
	drops   dropLogger

	nasNames nasNameTracker

	settings atomic.Pointer[settings]
	dirErr   atomic.Pointer[error] // why dir is unreadable; nil if it is readable
	conn     net.PacketConn        // nil if RADIUS is disabled
}

// settings holds the reloadable part of the configuration.
type settings struct {
	clients    clients
	stripRealm bool
}

// New returns a Server. Call Listen and then Run to start it. cfg must have passed Check. A relative Files.Dir is
// resolved against dataDir.
func New(cfg Config, h host.Host, dataDir string, events Recorder, log *slog.Logger, reg *metric.Registry) *Server {
	s := &Server{cfg: cfg, host: h, events: events, log: log, metrics: newMetrics(reg), drops: dropLogger{log: log}, nasNames: nasNameTracker{log: log}}
	if s.dir = cfg.Files.Dir; s.dir != "" && s.dir[0] != '/' {
		s.dir = h.FS.PathJoin(dataDir, s.dir)
	}
	s.SetConfig(cfg)
	return s
}

// SetConfig reloads the client list and StripRealm. If the list is invalid, it logs the error and keeps the
// previous settings.
func (s *Server) SetConfig(cfg Config) {
	cs, err := newClients(cfg.Radius.Clients)
	if err != nil {
		s.log.Error("login settings not applied", "error", err)
		if s.settings.Load() != nil {
			return
		}
	}
	s.settings.Store(&settings{cs, cfg.StripRealm})
}

// Listen opens the RADIUS socket and creates the watched directory.
func (s *Server) Listen() error {
	if s.dir != "" {
		if err := s.makeDir(); err != nil {
			return fmt.Errorf("login.files.dir: cannot create %s: %w; choose another directory, or leave the setting empty to disable it", s.dir, err)
		}
		if info, err := s.host.FS.Stat(s.dir); err == nil && info.Mode().Perm()&0o002 != 0 {
			s.log.Warn("the login directory is world-writable, so any local user can forge login events; run chmod o-w on it", "dir", s.dir, "mode", info.Mode())
		}
	}
	if s.cfg.Radius.Listen == "" {
		return nil
	}
	conn, err := s.host.Net.ListenPacket("udp", s.cfg.Radius.Listen)
	if err != nil {
		return fmt.Errorf("login.radius.listen: cannot listen on %s/udp: %w; %s", s.cfg.Radius.Listen, err, host.ListenHint(err))
	}
	if c, ok := conn.(interface{ SetReadBuffer(int) error }); ok {
		c.SetReadBuffer(readBufferBytes) // best effort; a smaller buffer only drops more of a burst
	}
	s.conn = conn
	return nil
}

// Addrs returns the address of the RADIUS socket, or nil if none is open.
func (s *Server) Addrs() []net.Addr {
	if s.conn == nil {
		return nil
	}
	return []net.Addr{s.conn.LocalAddr()}
}

// Warnings reports a watched directory that cannot be read.
func (s *Server) Warnings() []string {
	err := s.dirErr.Load()
	if err == nil {
		return nil
	}
	return []string{fmt.Sprintf("login.files.dir: login files are not processed: %v; "+
		"make %s a directory that the server's user owns, and restart", *err, s.dir)}
}

// Close closes the socket opened by Listen. It is needed only if Run is never called.
func (s *Server) Close() error {
	if s.conn == nil {
		return nil
	}
	return s.conn.Close()
}

// Run serves until ctx is canceled. Requests in progress then have stopGrace to finish.
func (s *Server) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	if s.conn != nil {
		g.Go(func() error { return s.serveRadius(ctx) })
	}
	if s.dir != "" {
		g.Go(func() error { return s.watchFiles(ctx) })
	}
	return g.Wait()
}

// submit passes an event to the Recorder, and counts and logs the outcome. from is the client's address, or the
// file name and line.
func (s *Server) submit(ctx context.Context, e directory.Event, from string) (directory.EventResult, error) {
	result, err := s.events.Login(ctx, e)
	outcome := outcomeOf(result, err)
	s.metrics.events.WithLabelValues(e.Source, outcome).Inc()
	attrs := append(make([]slog.Attr, 0, 12),
		slog.String("event", kindNames[e.Kind]), slog.String("outcome", outcome), slog.String("login", string(cmp.Or(result.Login, e.Login))),
		slog.String("source", e.Source), slog.String("from", from))
	if name := e.UserName.Full; name != "" && (result.Unknown || result.Login != e.Login) {
		attrs = append(attrs, slog.String("name", name))
	}
	if e.Address.IsValid() {
		attrs = append(attrs, slog.String("address", e.Address.String()))
	}
	if e.NAS != "" {
		attrs = append(attrs, slog.String("nas", e.NAS), slog.String("session", e.Session))
	}
	level := slog.LevelInfo
	switch {
	case err != nil:
		level = slog.LevelWarn
		attrs = append(attrs, slog.String("error", err.Error()))
	case result.DuplicateLogin != directory.DuplicateLoginNone:
		level = slog.LevelWarn
		s.metrics.duplicates.WithLabelValues(duplicateLoginNames[result.DuplicateLogin]).Inc()
		attrs = append(attrs, slog.String("double", duplicateLoginNames[result.DuplicateLogin]))
	case result.Duplicate, e.Kind == directory.EventInterim && outcome == directory.OutcomeNoted:
		level = slog.LevelDebug // these events are frequent and change nothing
	}
	switch {
	case e.Kind == directory.EventOn || e.Kind == directory.EventOff:
		attrs = append(attrs, slog.Int("sessions", result.SessionsEnded))
	case result.TriggersPush:
		attrs = append(attrs, slog.Int64("queued", result.Queued))
	}
	s.log.LogAttrs(ctx, level, "login", attrs...)
	return result, err
}

func outcomeOf(result directory.EventResult, err error) string {
	switch {
	case isPermanent(err):
		return "refused"
	case err != nil:
		return "failed"
	}
	return result.Outcome()
}

// isPermanent reports whether retrying the event would fail with the same error.
func isPermanent(err error) bool { return mail.KindOf(err) == mail.Invalid }

var kindNames = map[directory.EventKind]string{
	directory.EventStart: "start", directory.EventStop: "stop", directory.EventInterim: "interim",
	directory.EventOn: "accounting-on", directory.EventOff: "accounting-off",
}

var duplicateLoginNames = map[directory.DuplicateLogin]string{
	directory.DuplicateLoginSession: "session", directory.DuplicateLoginAddress: "address",
}
