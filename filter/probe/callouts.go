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
	maxServers  = 5_000            // that are remembered
	maxWaiting  = 100              // questions to one server
	maxAtOnce   = 50               // servers that are asked at the same time
	serverTime  = 30 * time.Second // for each step of a connection, and each answer
	idleTime    = 5 * time.Second  // a connection waits for another question
	perConn     = 20               // questions on one connection
	habitLife   = time.Hour        // then a made-up name is asked for again
	takesLife   = 8 * time.Hour    // the same where it was taken
	takenLife   = 5 * time.Minute  // then somebody whom it knows is asked for before it is believed that there is no such user
	peopling    = 24 * time.Hour   // and a server that has forgotten somebody may have been put up anew, without its users
	silenceLife = time.Minute      // a server that is not reached is left alone
	lateLife    = 5 * time.Hour    // an answer for which nobody has waited; longer than between two tries of a sender
	maxLate     = 10_000           // of those
)

// Found is the answer to whether a recipient exists.
type Found struct {
	Outcome Outcome
	Reply   mail.Reply // the server's own words, for the history
	Passed  string     // what a sender may hear of them
	Bare    bool       // of NoSuchUser: nobody but the postmaster speaks for the server, which may be new and without users
	Anew    bool       // of Bare: it did know somebody, and knows him no more, so it may have been put up anew
}

// Learner remembers what is found, for all nodes. It must not block.
type Learner interface {
	// Heard is told of a recipient: Exists or NoSuchUser.
	Heard(login mail.Login, to mail.Address, f Found)
	// Shown is told how a domain's server behaves: TakesAll or Refuses, and Exists once it
	// does neither any more.
	Shown(login mail.Login, domain mail.Domain, f Found)
	// Somebody is one whom the domain's server has known; empty: nobody is remembered.
	Somebody(login mail.Login, domain mail.Domain) mail.Address
}

// Directory says where a customer's mail goes.
type Directory interface {
	Account(login mail.Login) (*directory.Account, error)
	Domain(name mail.Domain) (*directory.Domain, error)
}

var _ Directory = directory.Reader{}

// RecipientDeps is what Recipients work with.
type RecipientDeps struct {
	Host      host.Host
	Self      *smtpclient.Identity
	Sources   func() *smtpclient.Sources // addresses that pushes come from: customers' firewalls know those; nil: the system chooses
	Fences    smtpclient.RouteGuardFunc  // restrict the routes that customers set
	Directory Directory
	Learner   Learner
	Log       *slog.Logger
	Metrics   *metric.Registry
}

// Recipients asks customers' servers whether recipients exist. It asks whoever the customer's mail
// goes to, and never a sender's server. Whether to ask at all, for he may be offline, and what is
// remembered already, is the caller's business.
type Recipients struct {
	deps  RecipientDeps
	cfg   atomic.Pointer[CallOuts]
	asked *prometheus.CounterVec
	life  context.Context
	stop  context.CancelFunc
	work  sync.WaitGroup

	mu      sync.Mutex // guards the rest, and what its comment says of a server; nobody is asked under it
	rng     *rand.Rand
	servers map[serverKey]*server
	open    map[mail.Address]*visit // under way, or late
	busy    int
}

// serverKey identifies a server. A route that a customer set shares neither its connection nor its
// cached answers with the same route of an operator or of another customer.
type serverKey struct {
	directory.Route
	chosenBy mail.Login // as in smtpclient.Target
}

// server is one that is asked, by one goroutine at a time.
type server struct {
	target  smtpclient.Target
	wake    chan struct{} // 1 deep: something waits
	waiting []*visit      // guarded by Recipients.mu, and so is what follows
	working bool          // a goroutine is there
	minute  time.Time     // when the one began in which
	spent   int           // so many questions were asked
	away    time.Time     // until then it is left alone,
	why     Found         // and this is the answer
	habits  map[mail.Domain]*habit
}

// habit is how a server answers for one domain. Only the goroutine at work changes it, under
// Recipients.mu.
type habit struct {
	name    mail.Address // that nobody has; the same until there is an answer, for a greylist wants to see it again
	madeUp  mail.Reply   // to that name; Code 0: not asked
	until   time.Time    // and then again
	taken   time.Time    // when it last took mail for somebody
	someone mail.Address // the last one for whom it did so; empty: nobody
	bare    bool         // that was the postmaster, and no one else
	forgot  time.Time    // when it was first found to know him, and no more the one before; zero: it was not
	checked bool         // since then it has refused him and the postmaster
	shown   Outcome      // what the learner was told
}

// visit is a question about one recipient.
type visit struct {
	login mail.Login
	to    mail.Address
	began time.Time
	late  time.Time     // the answer came when nobody waited any more, and is kept until then; guarded by Recipients.mu
	done  chan struct{} // closed when found is there
	found Found
}

// NewRecipients makes them; Run lets them ask.
func NewRecipients(cfg CallOuts, deps RecipientDeps) *Recipients {
	r := &Recipients{deps: deps, rng: deps.Host.Rand("callouts"), servers: map[serverKey]*server{}, open: map[mail.Address]*visit{},
		asked: deps.Metrics.CounterVec("callouts_total", "Recipient verification callouts to customer servers, by outcome: exists, no-such-user, takes-all, refuses, unclear or silent.", "outcome")}
	r.life, r.stop = context.WithCancel(context.Background())
	r.SetConfig(cfg)
	return r
}

// SetConfig takes what can change while running.
func (r *Recipients) SetConfig(cfg CallOuts) { r.cfg.Store(&cfg) }

// Run ends all connections when ctx ends, and returns when nobody is at work any more.
func (r *Recipients) Run(ctx context.Context) error {
	<-ctx.Done()
	r.mu.Lock() // nobody begins after this
	r.stop()
	r.mu.Unlock()
	r.work.Wait()
	return nil
}

// Ask asks whether a recipient exists at the server of the account whose domain it is. It waits as
// long as a sender may; after that the question goes on, and the learner hears the answer.
func (r *Recipients) Ask(ctx context.Context, login mail.Login, to mail.Address) Found {
	v := r.visit(login, to)
	t := time.NewTimer(r.cfg.Load().Wait)
	defer t.Stop()
	select {
	case <-v.done:
		return v.found
	case <-t.C:
	case <-ctx.Done():
	}
	return Found{Outcome: NotYet}
}

// answered is a visit that needs no question.
func answered(f Found) *visit {
	v := &visit{done: make(chan struct{}), found: f}
	close(v.done)
	return v
}

// visit finds the question about a recipient that is under way, or asks it.
func (r *Recipients) visit(login mail.Login, to mail.Address) *visit {
	route, err := r.route(login, to.Domain())
	if err != nil || route.Host == "" {
		return answered(Found{Outcome: Silent, Reply: mail.Reply{Text: "the account has no route"}})
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if v := r.open[to]; v != nil && (v.late.IsZero() || now.Before(v.late)) {
		return v
	}
	s := r.server(route)
	if h := s.habits[to.Domain()]; h != nil && h.madeUp.Positive() && now.Before(h.until) {
		return answered(Found{Outcome: TakesAll, Reply: h.madeUp})
	}
	if now.Sub(s.minute) >= time.Minute {
		s.minute, s.spent = now, 0
	}
	if now.Before(s.away) {
		return answered(s.why)
	}
	// Who is in doubt takes the mail: a queue of questions would hold up mail for hours.
	if s.spent >= r.cfg.Load().PerMinute || len(s.waiting) >= maxWaiting || !s.working && r.busy >= maxAtOnce || r.life.Err() != nil {
		return answered(Found{Outcome: Silent, Reply: mail.Reply{Text: "callout limit reached for the customer's server"}})
	}
	s.spent++
	v := &visit{login: login, to: to, began: now, done: make(chan struct{})}
	r.open[to] = v
	s.waiting = append(s.waiting, v)
	select {
	case s.wake <- struct{}{}:
	default:
	}
	if !s.working {
		s.working = true
		r.busy++
		r.work.Go(func() { r.serve(s) })
	}
	return v
}

func (r *Recipients) route(login mail.Login, domain mail.Domain) (serverKey, error) {
	a, err := r.deps.Directory.Account(login)
	if err != nil || a == nil {
		return serverKey{}, err
	}
	d, err := r.deps.Directory.Domain(domain)
	if err != nil || d == nil || d.Login != login || !d.IsPushed() {
		return serverKey{}, err
	}
	key := serverKey{Route: directory.RouteOf(a, d)}
	if directory.IsCustomerRoute(a, d) {
		key.chosenBy = login
	}
	return key, nil
}

// server finds one, or makes room for it; r.mu is held.
func (r *Recipients) server(route serverKey) *server {
	s := r.servers[route]
	if s != nil {
		return s
	}
	if len(r.servers) >= maxServers {
		for n, old := range r.servers {
			if !old.working {
				delete(r.servers, n)
			}
		}
	}
	s = &server{target: smtpclient.Target{Name: route.String(), ChosenBy: route.chosenBy, Hosts: []string{route.Host}, Port: route.Port, TLS: smtpclient.TLSPolicy(route.TLS)}, habits: map[mail.Domain]*habit{}, wake: make(chan struct{}, 1)}
	r.servers[route] = s
	return s
}
