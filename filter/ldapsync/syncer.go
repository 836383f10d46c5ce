// Package ldapsync syncs recipient lists from customers' LDAP directories, such as Active Directory.
//
// The leader starts the syncs that are due by schedule or after a login. Any node starts one on request, or before it
// rejects an unlisted recipient. The replicated state (package sources) orders them, so only the newest takes effect.
package ldapsync

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"bsmtpd/account/directory"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// Limits for each node.
const (
	maxRunning           = 16
	maxRunningPerAccount = 2
	maxRequestsPerHour   = 30               // syncs that one customer requests
	requestWait          = 20 * time.Second // how long Sync waits for the outcome
	maxDetailBytes       = 500
)

// Deps holds the dependencies of a Syncer.
type Deps struct {
	Host        host.Host
	Sources     sources.Reader
	Directory   directory.Reader
	Limits      func() directory.Limits
	Proposer    command.Proposer
	RouteGuards smtpclient.RouteGuardFunc
	SourceIPs   func() []netip.Addr // those of pushes, which customers' firewalls allow
	Now         func() mail.Time
	Clustered   bool // the node starts as a follower
	Log         *slog.Logger
	Metrics     *metric.Registry
}

// Syncer runs the syncs of one node. Create it with New, then call Run.
type Syncer struct {
	deps     Deps
	isLeader atomic.Bool
	failing  atomic.Pointer[[]mail.Domain] // as of the last scan; nil on a follower
	wake     chan struct{}                 // requests a scan
	results  *prometheus.CounterVec
	ctx      context.Context
	cancel   context.CancelFunc
	wg       sync.WaitGroup

	mu       sync.Mutex // guards the fields below
	running  map[sources.Key]*job
	requests map[mail.Login]*rate.Limiter // of the customers with recent requests
}

// job is a sync on this node.
type job struct {
	started time.Time
	cancel  context.CancelFunc
	done    chan struct{}
	err     error // set before done is closed, if the outcome was not stored
}

// New returns a Syncer.
func New(deps Deps) *Syncer {
	s := &Syncer{deps: deps, wake: make(chan struct{}, 1), running: map[sources.Key]*job{}, requests: map[mail.Login]*rate.Limiter{},
		results: deps.Metrics.CounterVec("ldap_syncs_total", "Syncs of recipient lists from LDAP, by result: ok, or the problem that kept the previous list.", "result")}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.isLeader.Store(!deps.Clustered)
	deps.Metrics.GaugeFunc("ldap_sources_failing", "Domains whose last LDAP sync failed. Only the leader reports them.", func() float64 { return float64(len(s.failingDomains())) })
	return s
}

// Configure validates and stores a source. It does not start a sync.
func (s *Syncer) Configure(ctx context.Context, c sources.Configure) (err error) {
	if c.Settings, err = checkSettings(c.Settings); err != nil {
		return &mail.Error{Kind: mail.Invalid, Err: err}
	}
	u, _ := parseURL(c.Settings.Server.URL)
	if a, err := netip.ParseAddr(u.host); err == nil && !c.Settings.Server.LoginAddress { // every connection is checked too
		guard, err := s.guardFor(ctx, c.Key, c.Settings)
		if err != nil {
			return err
		}
		if err := checkDestination(guard, netip.AddrPortFrom(a, u.port)); err != nil {
			return mail.InvalidField("url", "%v", err)
		}
	}
	return command.Do(ctx, s.deps.Proposer, c)
}

// CountRequest counts a customer's request for a sync, and returns mail.Limit if there were too many. The limit keeps
// customers from scanning ports or guessing passwords through this server.
func (s *Syncer) CountRequest(login mail.Login) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for other, limiter := range s.requests {
		if limiter.Tokens() >= maxRequestsPerHour {
			delete(s.requests, other)
		}
	}
	if s.requests[login] == nil {
		s.requests[login] = rate.NewLimiter(rate.Every(time.Hour/maxRequestsPerHour), maxRequestsPerHour)
	}
	if !s.requests[login].Allow() {
		return mail.Failf(mail.Limit, "account %s has reached the limit of %d LDAP syncs per hour; try again in a few minutes", login, maxRequestsPerHour)
	}
	return nil
}

// Sync syncs a list for the user by, and waits a limited time for the outcome, which is stored in the source's status.
// acceptShrink allows the removal of many addresses. If the last sync was refused for that reason, it allows no more
// removals than that sync has reported.
func (s *Syncer) Sync(ctx context.Context, k sources.Key, by string, acceptShrink bool) error {
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	for {
		src, err := s.deps.Sources.Require(k)
		if err != nil {
			return err
		}
		finish := sources.Finish{By: by}
		if acceptShrink {
			finish.AcceptMissing = cmp.Or(src.Status.Missing, learned.MaxListSize)
		}
		j, isNew := s.start(src, finish)
		if j == nil {
			return mail.Fail(mail.Limit, "too many LDAP syncs are running; try again in a minute")
		}
		if !isNew {
			j.cancel() // it may have read the directory before the user's change
		}
		select {
		case <-ctx.Done():
			return nil
		case <-j.done:
		}
		if isNew && mail.KindOf(j.err) != mail.Conflict {
			return j.err
		}
	}
}

// start starts a sync, or returns the source's running one. It returns nil if too many are running.
func (s *Syncer) start(src *sources.Source, finish sources.Finish) (j *job, isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if j := s.running[src.Key]; j != nil {
		return j, false
	}
	ofAccount := 0
	for k := range s.running {
		if k.Login == src.Key.Login {
			ofAccount++
		}
	}
	if s.ctx.Err() != nil || len(s.running) >= maxRunning || ofAccount >= maxRunningPerAccount {
		return nil, false
	}
	ctx, cancel := context.WithCancel(s.ctx)
	j = &job{started: time.Now(), cancel: cancel, done: make(chan struct{})}
	s.running[src.Key] = j
	s.wg.Go(func() {
		j.err = s.run(ctx, src.Key, src.Status.Started, finish)
		cancel()
		s.mu.Lock()
		delete(s.running, src.Key)
		s.mu.Unlock()
		close(j.done)
		if j.err == nil {
			s.requestScan()
		}
	})
	return j, true
}

// run performs one sync. It returns an error only if the outcome was not stored.
func (s *Syncer) run(ctx context.Context, k sources.Key, previous mail.Time, finish sources.Finish) (err error) {
	finish.Key = k
	if finish.Started, err = command.Propose(ctx, s.deps.Proposer, sources.Begin{Key: k, Previous: previous}); err != nil {
		return err
	}
	src, err := s.deps.Sources.Require(k) // the settings may have changed before Begin
	if err != nil {
		return err
	}
	locals, err := s.read(ctx, src)
	if ctx.Err() != nil {
		return mail.Fail(mail.Conflict, "the sync was interrupted")
	}
	if err != nil {
		text := withoutPassword(err.Error(), string(src.Settings.Password))
		finish.Problem, finish.Detail = problemOf(err), smtpclient.Printable(text, maxDetailBytes)
	} else if stored, err := s.deps.Sources.IsStored(k, locals); err == nil && stored {
		finish.Unchanged = true
	} else {
		finish.Locals = locals
	}
	status, err := command.Propose(ctx, s.deps.Proposer, finish)
	if err != nil {
		s.deps.Log.Warn("the result of an LDAP sync was not stored", "account", k.Login, "domain", k.Domain, "error", err)
		return err
	}
	s.results.WithLabelValues(string(cmp.Or(status.Problem, "ok"))).Inc()
	switch {
	case status.Problem == "" && (!finish.Unchanged || src.Status.Problem != ""):
		s.deps.Log.Info("recipient list synced from LDAP", "account", k.Login, "domain", k.Domain, "addresses", status.Addresses)
	case status.Problem != "" && status.Problem != sources.Offline:
		s.deps.Log.Warn("LDAP sync failed; the previous recipient list is kept", "account", k.Login, "domain", k.Domain, "problem", status.Problem, "reason", status.Explanation())
	}
	return nil
}

// read returns the local parts in a source's directory.
func (s *Syncer) read(ctx context.Context, src *sources.Source) ([]string, error) {
	if src.Settings.Server.URL == "" {
		return nil, fmt.Errorf("the server and password were not restored from the backup; enter them again: bsmtpd recipients ldap set %s", src.Key.Domain)
	}
	ctx, cancel := context.WithTimeout(ctx, sources.SyncTimeout)
	defer cancel()
	d, err := s.deps.Directory.Domain(src.Key.Domain)
	if d == nil {
		return nil, cmp.Or(err, fmt.Errorf("there is no domain %s", src.Key.Domain))
	}
	conn, err := s.connect(ctx, src)
	if err != nil {
		return nil, err
	}
	return fetch(ctx, conn, src.Settings, d)
}

func (s *Syncer) presence(login mail.Login) (directory.Presence, error) {
	return s.deps.Directory.Presence(login, s.deps.Now(), s.deps.Limits().SessionLifetime)
}

// withoutPassword removes the password from an error text, because a server may quote the request.
func withoutPassword(text, password string) string { //textmatch: redacts secrets
	if password == "" {
		return text
	}
	return strings.ReplaceAll(text, password, "[secret]")
}
