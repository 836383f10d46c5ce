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
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// Bounds of call-outs.
const (
	maxServers         = 5_000            // that are remembered
	maxQueued          = 100              // questions to one server
	maxActiveServers   = 50               // servers that are asked at the same time
	calloutTimeout     = 30 * time.Second // for each step of a connection, and each answer
	idleTimeout        = 5 * time.Second  // a connection waits for another question
	maxCalloutsPerConn = 20               // questions on one connection
	randomProbeTTL     = time.Hour        // then a made-up name is asked for again
	catchAllTTL        = 8 * time.Hour    // the same where it was taken
	acceptedTTL        = 5 * time.Minute  // then somebody whom it knows is asked for before it is believed that there is no such user
	newServerGrace     = 24 * time.Hour   // and a server that has forgotten somebody may have been put up anew, without its users
	unreachableBackoff = time.Minute      // a server that is not reached is left alone
	lateResultTTL      = 5 * time.Hour    // an answer for which nobody has waited; longer than between two tries of a sender
	maxLateResults     = 10_000           // of those
)

// Result is the answer to whether a recipient exists.
type Result struct {
	Outcome          Outcome
	Reply            mail.Reply // the server's own words, for the history
	PublicText       string     // what a sender may hear of them
	PostmasterOnly   bool       // of NoSuchUser: nobody but the postmaster speaks for the server, which may be new and without users
	MaybeReinstalled bool       // of Bare: it did know somebody, and knows him no more, so it may have been put up anew
}

// Recorder remembers what is found, for all nodes. It must not block.
type Recorder interface {
	// RecordRecipient is told of a recipient: Exists or NoSuchUser.
	RecordRecipient(login mail.Login, to mail.Address, res Result)
	// RecordServer is told how a domain's server behaves: CatchAll or Refuses, and Exists once it
	// does neither any more.
	RecordServer(login mail.Login, domain mail.Domain, res Result)
	// KnownRecipient is one whom the domain's server has known; empty: nobody is remembered.
	KnownRecipient(login mail.Login, domain mail.Domain) mail.Address
}

// Directory says where a customer's mail goes.
type Directory interface {
	Account(login mail.Login) (*directory.Account, error)
	Domain(name mail.Domain) (*directory.Domain, error)
}

var _ Directory = directory.Reader{}

// VerifierDeps is what Recipients work with.
type VerifierDeps struct {
	Host        host.Host
	Self        *smtpclient.Identity
	Sources     func() *smtpclient.Sources // addresses that pushes come from: customers' firewalls know those; nil: the system chooses
	RouteGuards smtpclient.RouteGuardFunc  // restrict the routes that customers set
	Directory   Directory
	Recorder    Recorder
	Log         *slog.Logger
	Metrics     *metric.Registry
}

// Verifier asks customers' servers whether recipients exist. It asks whoever the customer's mail
// goes to, and never a sender's server. Whether to ask at all, for he may be offline, and what is
// remembered already, is the caller's business.
type Verifier struct {
	deps     VerifierDeps
	cfg      atomic.Pointer[CalloutConfig]
	outcomes *prometheus.CounterVec
	ctx      context.Context
	cancel   context.CancelFunc
	wg       sync.WaitGroup

	mu       sync.Mutex // guards the rest, and what its comment says of a server; nobody is asked under it
	rng      *rand.Rand
	servers  map[serverKey]*server
	callouts map[mail.Address]*callout // under way, or late
	active   int
}

// serverKey identifies a server. A route that a customer set shares neither its connection nor its
// cached answers with the same route of an operator or of another customer.
type serverKey struct {
	directory.Route
	chosenBy mail.Login // as in smtpclient.Target
}

// server is one that is asked, by one goroutine at a time.
type server struct {
	target        smtpclient.Target
	wake          chan struct{} // 1 deep: something waits
	queue         []*callout    // guarded by Recipients.mu, and so is what follows
	active        bool          // a goroutine is there
	windowStart   time.Time     // when the one began in which
	windowCount   int           // so many questions were asked
	backoffUntil  time.Time     // until then it is left alone,
	backoffResult Result        // and this is the answer
	domains       map[mail.Domain]*domainState
}

// domainState is how a server answers for one domain. Only the goroutine at work changes it, under
// Recipients.mu.
type domainState struct {
	randomAddr       mail.Address // that nobody has; the same until there is an answer, for a greylist wants to see it again
	randomReply      mail.Reply   // to that name; Code 0: not asked
	randomExpiry     time.Time    // and then again
	lastAccepted     time.Time    // when it last took mail for somebody
	knownRcpt        mail.Address // the last one for whom it did so; empty: nobody
	postmasterOnly   bool         // that was the postmaster, and no one else
	usersLostAt      time.Time    // when it was first found to know him, and no more the one before; zero: it was not
	controlsRejected bool         // since then it has refused him and the postmaster
	reported         Outcome      // what the learner was told
}

// callout is a question about one recipient.
type callout struct {
	login     mail.Login
	to        mail.Address
	start     time.Time
	keepUntil time.Time     // the answer came when nobody waited any more, and is kept until then; guarded by Recipients.mu
	done      chan struct{} // closed when found is there
	result    Result
}

// NewVerifier makes them; Run lets them ask.
func NewVerifier(cfg CalloutConfig, deps VerifierDeps) *Verifier {
	v := &Verifier{deps: deps, rng: deps.Host.Rand("callouts"), servers: map[serverKey]*server{}, callouts: map[mail.Address]*callout{},
		outcomes: deps.Metrics.CounterVec("callouts_total", "Recipient verification callouts to customer servers, by outcome: exists, no-such-user, takes-all, refuses, unclear or silent.", "outcome")}
	v.ctx, v.cancel = context.WithCancel(context.Background())
	v.SetConfig(cfg)
	return v
}

// SetConfig takes what can change while running.
func (v *Verifier) SetConfig(cfg CalloutConfig) { v.cfg.Store(&cfg) }

// Run ends all connections when ctx ends, and returns when nobody is at work any more.
func (v *Verifier) Run(ctx context.Context) error {
	<-ctx.Done()
	v.mu.Lock() // nobody begins after this
	v.cancel()
	v.mu.Unlock()
	v.wg.Wait()
	return nil
}

// Verify asks whether a recipient exists at the server of the account whose domain it is. It waits as
// long as a sender may; after that the question goes on, and the learner hears the answer.
func (v *Verifier) Verify(ctx context.Context, login mail.Login, to mail.Address) Result {
	c := v.startCallout(login, to)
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

// completedCallout is a visit that needs no question.
func completedCallout(res Result) *callout {
	c := &callout{done: make(chan struct{}), result: res}
	close(c.done)
	return c
}

// startCallout finds the question about a recipient that is under way, or asks it.
func (v *Verifier) startCallout(login mail.Login, to mail.Address) *callout {
	route, err := v.route(login, to.Domain())
	if err != nil || route.Host == "" {
		return completedCallout(Result{Outcome: Unavailable, Reply: mail.Reply{Text: "the account has no route"}})
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	now := time.Now()
	if c := v.callouts[to]; c != nil && (c.keepUntil.IsZero() || now.Before(c.keepUntil)) {
		return c
	}
	s := v.serverFor(route)
	if ds := s.domains[to.Domain()]; ds != nil && ds.randomReply.Positive() && now.Before(ds.randomExpiry) {
		return completedCallout(Result{Outcome: CatchAll, Reply: ds.randomReply})
	}
	if now.Sub(s.windowStart) >= time.Minute {
		s.windowStart, s.windowCount = now, 0
	}
	if now.Before(s.backoffUntil) {
		return completedCallout(s.backoffResult)
	}
	// Who is in doubt takes the mail: a queue of questions would hold up mail for hours.
	if s.windowCount >= v.cfg.Load().PerMinute || len(s.queue) >= maxQueued || !s.active && v.active >= maxActiveServers || v.ctx.Err() != nil {
		return completedCallout(Result{Outcome: Unavailable, Reply: mail.Reply{Text: "callout limit reached for the customer's server"}})
	}
	s.windowCount++
	c := &callout{login: login, to: to, start: now, done: make(chan struct{})}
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

func (v *Verifier) route(login mail.Login, domain mail.Domain) (serverKey, error) {
	a, err := v.deps.Directory.Account(login)
	if err != nil || a == nil {
		return serverKey{}, err
	}
	d, err := v.deps.Directory.Domain(domain)
	if err != nil || d == nil || d.Login != login || !d.IsPushed() {
		return serverKey{}, err
	}
	key := serverKey{Route: directory.RouteOf(a, d)}
	if directory.IsCustomerRoute(a, d) {
		key.chosenBy = login
	}
	return key, nil
}

// serverFor finds one, or makes room for it; r.mu is held.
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
	s = &server{target: smtpclient.Target{Name: route.String(), ChosenBy: route.chosenBy, Hosts: []string{route.Host}, Port: route.Port, TLS: smtpclient.TLSPolicy(route.TLS)}, domains: map[mail.Domain]*domainState{}, wake: make(chan struct{}, 1)}
	v.servers[route] = s
	return s
}
