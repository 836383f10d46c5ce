package probe

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/internal/lru"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// Limits and timeouts of callouts.
const (
	maxServers         = 5_000            // servers whose state is cached
	maxQueued          = 100              // queued callouts per server
	maxActiveServers   = 50               // servers queried concurrently
	calloutTimeout     = 30 * time.Second // per connection step and per reply
	idleTimeout        = 5 * time.Second  // how long an idle connection is kept open
	maxCalloutsPerConn = 20
	randomProbeTTL     = time.Hour       // how long the reply to a random address is cached at least
	catchAllTTL        = 8 * time.Hour   // the same if the address was accepted
	acceptedTTL        = 5 * time.Minute // after this, "no such user" is trusted only if a known recipient is accepted again
	newServerGrace     = 24 * time.Hour  // how long a server that has lost a known user is presumed to be freshly reinstalled
	unreachableBackoff = time.Minute     // pause after a connection failure
	lateResultTTL      = 5 * time.Hour   // how long a result that came too late is kept; longer than senders' retry intervals
	maxLateResults     = 10_000
	maxRefusalLen      = 200 // bytes of a refusal in the log and the history
)

// Result is the result of verifying a recipient.
type Result struct {
	Outcome          Outcome
	Reply            mail.Reply // the server's full reply, for the history
	PublicText       string     // redacted reply text that may be shown to the sender
	PostmasterOnly   bool       // with NoSuchUser: only postmaster was accepted, so the server may be new and have no users
	MaybeReinstalled bool       // with PostmasterOnly: a previously known user has recently disappeared
	Harvested        bool       // with Pending: unknown recipients in this domain have exhausted its share of the budget
}

// Refusal returns the server's reply if it refused the callout for a reason other than "no such user", or else "".
// The text is printable and of limited length.
func (r *Result) Refusal() string {
	if r.Outcome == NoSuchUser || r.Reply.Code < 400 {
		return ""
	}
	return smtpclient.Printable(r.Reply.String(), maxRefusalLen)
}

// Recorder stores callout results for all nodes. Its methods must not block.
type Recorder interface {
	// RecordRecipient stores a recipient's result, which is Exists or NoSuchUser.
	RecordRecipient(login mail.Login, to mail.Address, res Result)
	// RecordServer stores the behavior of a domain's server. It is called when the server becomes CatchAll or
	// Blocked, when it recovers, and after a late indefinite result.
	RecordServer(login mail.Login, domain mail.Domain, res Result)
	// KnownRecipient returns a recipient that the domain's server has accepted before, or "".
	KnownRecipient(login mail.Login, domain mail.Domain) mail.Address
	// MayLackUsers reports whether a NoSuchUser result is ignored, because the server's users may not exist yet.
	MayLackUsers(login mail.Login, domain mail.Domain, res Result) bool
}

// Directory provides the accounts and domains from which routes are derived.
type Directory interface {
	Account(login mail.Login) (*directory.Account, error)
	DomainFor(name mail.Domain) (*directory.Domain, error)
}

var _ Directory = directory.Reader{}

// VerifierDeps holds the dependencies of a Verifier.
type VerifierDeps struct {
	Host        host.Host
	Self        *smtpclient.Identity
	Sources     func() *smtpclient.Sources // the source IPs of pushes, which customers' firewalls allow; nil lets the system choose
	RouteGuards smtpclient.RouteGuardFunc  // restrict the routes that customers set
	Lines       smtpclient.Lines           // locates customers with dynamic addresses
	Directory   Directory
	Recorder    Recorder
	HasTurn     func() bool // reports whether this node may repeat rejected callouts now; nil means always
	Log         *slog.Logger
	Metrics     *metric.Registry

	// LastStopped returns when the queue for a domain was last held or suspended. It may be nil.
	LastStopped func(mail.Login, mail.Domain) mail.Time
}

// Verifier verifies recipients with SMTP callouts. It contacts only the server in the customer's route, never a
// sender's server. The caller is responsible for consulting cached results and for deciding whether to call out,
// since the customer may be offline.
type Verifier struct {
	deps     VerifierDeps
	cfg      atomic.Pointer[CalloutConfig]
	outcomes *prometheus.CounterVec
	ctx      context.Context
	cancel   context.CancelFunc
	wg       sync.WaitGroup

	rejections *lru.Cache[string, rejection] // by rejectionKey

	mu       sync.Mutex // guards the fields below and the marked fields of server; never held during network I/O
	rng      *rand.Rand
	servers  map[serverKey]*server
	callouts map[mail.Address]*callout // running callouts and late results
	active   int
}

// serverKey identifies a server. A route that a customer set shares neither its connection nor its
// cached answers with the same route of an operator or of another customer.
type serverKey struct {
	nexthop.Route
	chosenBy mail.Login // as in smtpclient.Target
	line     mail.Login // the account, if the route leads to its session
	since    mail.Time  // the end of the account's last hold or suspension, during which the server may have been rebuilt
}

// server is the callout state of one customer server. At most one goroutine serves it at a time.
type server struct {
	target        smtpclient.Target
	wake          chan struct{} // capacity 1; signaled when a callout is queued
	queue         []*callout    // this and the following fields are guarded by Verifier.mu
	active        bool          // a goroutine is serving the queue
	reachable     bool          // it answered the latest callout
	budget        budget
	backoffUntil  time.Time // no callouts are made before this time
	backoffResult Result    // returned during the backoff
	lastRefusal   string    // recipient and refusal of the latest callout; a repetition is not logged
	domains       map[mail.Domain]*domainState

	controlRepeats allowance // for addresses that should exist
	otherRepeats   allowance // for recipients and random addresses
}

// domainState records how a server responds for one domain. Only the serving goroutine modifies it, with
// Verifier.mu held.
type domainState struct {
	randomAddr       mail.Address // nonexistent probe address; reused until it is accepted, to get past greylisting
	randomReply      mail.Reply   // the reply for randomAddr; Code 0 if not probed yet
	randomExpiry     time.Time    // when the probe must be repeated
	lastAccepted     time.Time    // when the server last accepted any recipient, including postmaster
	knownRcpt        mail.Address // the last accepted user; empty if none
	postmasterOnly   bool         // only postmaster has been accepted recently
	usersLostAt      time.Time    // when it first accepted postmaster but rejected knownRcpt; zero if never
	controlsRejected bool         // it rejected both knownRcpt and postmaster, so they are not probed again
	reported         Outcome      // the behavior last reported to the Recorder
}

// callout is the verification of one recipient.
type callout struct {
	login     mail.Login
	to        mail.Address
	server    *server
	tally     *tally // guarded by Verifier.mu
	start     time.Time
	keepUntil time.Time     // expiry of a result that came after its caller timed out, else zero; guarded by Verifier.mu
	done      chan struct{} // closed when result is set
	result    Result
}

// NewVerifier returns a Verifier. Call Run to manage its lifetime.
func NewVerifier(cfg CalloutConfig, deps VerifierDeps) *Verifier {
	v := &Verifier{deps: deps, rng: deps.Host.Rand("callouts"), servers: map[serverKey]*server{}, callouts: map[mail.Address]*callout{},
		outcomes: deps.Metrics.CounterVec("callouts_total", "Recipient verification callouts to customer servers, by outcome: exists, no-such-user, takes-all, refuses, unclear or silent.", "outcome")}
	v.ctx, v.cancel = context.WithCancel(context.Background())
	v.rejections = lru.New[string, rejection](maxRejections)
	v.SetConfig(cfg)
	return v
}

// SetConfig replaces the settings.
func (v *Verifier) SetConfig(cfg CalloutConfig) { v.cfg.Store(&cfg) }

// Run waits until ctx is done, then closes all connections and waits for the serving goroutines.
func (v *Verifier) Run(ctx context.Context) error {
	<-ctx.Done()
	v.mu.Lock() // no callout can start after this
	v.cancel()
	v.mu.Unlock()
	v.wg.Wait()
	return nil
}

// Verify checks whether a recipient exists on the account's server. It waits for at most CalloutConfig.Wait and
// then returns Pending. The callout continues in the background and reports to the Recorder.
func (v *Verifier) Verify(ctx context.Context, login mail.Login, to mail.Address) Result {
	return v.VerifyAttempt(ctx, login, to, FirstAttempt)
}

// VerifyAttempt is like Verify, but for the given attempt of the sender.
func (v *Verifier) VerifyAttempt(ctx context.Context, login mail.Login, to mail.Address, attempt Attempt) Result {
	c := v.startCallout(login, to, attempt)
	select {
	case <-c.done: // takes precedence over a canceled ctx
		return c.result
	default:
	}
	t := time.NewTimer(v.cfg.Load().Wait)
	defer t.Stop()
	select {
	case <-c.done:
		return c.result
	case <-t.C:
	case <-ctx.Done():
	}
	return Result{Outcome: Pending}
}

// IsReachable reports whether the server for a recipient domain answered this node's latest completed callout.
func (v *Verifier) IsReachable(login mail.Login, domain mail.Domain) bool {
	route, _, err := v.route(login, domain)
	if err != nil {
		return false
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	s := v.servers[route]
	return s != nil && s.reachable
}

// completedCallout returns a callout that already has the result res.
func completedCallout(res Result) *callout {
	c := &callout{done: make(chan struct{}), result: res}
	close(c.done)
	return c
}

// startCallout returns the running or cached callout for a recipient, or starts a new one.
func (v *Verifier) startCallout(login mail.Login, to mail.Address, attempt Attempt) *callout {
	route, hosted, err := v.route(login, to.Domain())
	if err != nil || route.Host == "" {
		return completedCallout(Result{Outcome: Unavailable, Reply: mail.Reply{Text: "the account has no route"}})
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	now := time.Now()
	s := v.serverFor(route)
	if c := v.callouts[to]; c != nil && c.server == s {
		if c.keepUntil.IsZero() || now.Before(c.keepUntil) {
			return c
		}
	}
	if ds := s.domains[to.Domain()]; ds != nil && ds.randomReply.Positive() && now.Before(ds.randomExpiry) {
		return completedCallout(Result{Outcome: CatchAll, Reply: ds.randomReply})
	}
	if now.Before(s.backoffUntil) {
		return completedCallout(s.backoffResult)
	}
	t, perMinute := s.budget.tallyFor(hosted, now), v.cfg.Load().PerMinute
	if len(s.queue) >= maxQueued || !s.active && v.active >= maxActiveServers || v.ctx.Err() != nil || !s.budget.take(t, attempt, perMinute) {
		return completedCallout(t.skip(perMinute))
	}
	c := &callout{login: login, to: to, server: s, tally: t, start: now, done: make(chan struct{})}
	v.callouts[to] = c
	s.queue = append(s.queue, c)
	select {
	case s.wake <- struct{}{}:
	default:
	}
	if !s.active {
		s.active = true
		v.active++
		v.wg.Go(func() { v.serve(s) })
	}
	return c
}

// route returns the server for a recipient domain, and the name of the hosted domain, which may be a parent.
func (v *Verifier) route(login mail.Login, domain mail.Domain) (serverKey, mail.Domain, error) {
	a, err := v.deps.Directory.Account(login)
	if err != nil || a == nil {
		return serverKey{}, "", err
	}
	d, err := v.deps.Directory.DomainFor(domain)
	if err != nil || d == nil || d.Login != login || !d.IsPushed() {
		return serverKey{}, "", err
	}
	key := serverKey{Route: directory.RouteOf(a, d)}
	if directory.IsCustomerRoute(a, d) {
		key.chosenBy = login
	}
	if key.Session {
		key.line = login
	}
	if v.deps.LastStopped != nil {
		key.since = v.deps.LastStopped(login, d.Name)
	}
	return key, d.Name, nil
}

// serverFor returns the state for a route, creating it and evicting idle servers if necessary. v.mu must be held.
func (v *Verifier) serverFor(route serverKey) *server {
	s := v.servers[route]
	if s != nil {
		return s
	}
	if len(v.servers) >= maxServers {
		for n, old := range v.servers {
			if !old.active {
				delete(v.servers, n)
			}
		}
	}
	s = &server{target: smtpclient.RouteTarget(route.Route), domains: map[mail.Domain]*domainState{}, wake: make(chan struct{}, 1)}
	s.target.ChosenBy = route.chosenBy
	v.servers[route] = s
	return s
}
