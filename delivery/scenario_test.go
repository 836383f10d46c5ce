package delivery

import (
	"flag"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
	"bsmtpd/test/scenario"
	"bsmtpd/test/tier"
)

// test/scripts/backlogs.sh copies this file into the previous release, so it must compile with that release's fixture.

var (
	scenarioSeed    = flag.Uint64("scenario-seed", 0, "the only seed for TestGeneratedBacklogs; 0: several")
	scenarioCount   = flag.Uint64("scenarios", tier.Seeds[uint64](30, 100, 2000), "the number of seeds for TestGeneratedBacklogs")
	scenarioStopped = flag.Bool("scenario-stopped", false, "only measure TestGeneratedBacklogs, under the conditions of TestPostfixBacklogFigures")
)

// Each route keeps the bounds on waiting, waste and bounces, whatever its server's replies say.
func TestGeneratedBacklogs(t *testing.T) {
	tier.LongUnderRace(t)
	for _, seed := range backlogSeeds() {
		t.Run(fmt.Sprint("scenario-seed=", seed), func(t *testing.T) {
			main := newBacklogRoute(t, seed, false)
			withFixture(t, func(t *testing.T, f *fixture) {
				for _, r := range runBacklog(f, seed, main) {
					t.Log(r.Figures())
					if !*scenarioStopped {
						r.check(t)
					}
				}
			}, main.configure)
		})
	}
}

// backlogSeeds returns the seeds that the flags select.
func backlogSeeds() (seeds []uint64) {
	if *scenarioSeed != 0 {
		return []uint64{*scenarioSeed}
	}
	count := *scenarioCount
	if tier.Race {
		count /= 20
	}
	for i := range count {
		seeds = append(seeds, i+1)
	}
	return seeds
}

// backlogRoute is a domain with its own server and backlog. It belongs to the account jansen, unless its route is outbound.
type backlogRoute struct {
	scenario.Run
	f      *fixture
	domain string
	ip     string
	queue  spool.QueueName
	server *scenario.Server
}

func newBacklogRoute(t *testing.T, seed uint64, isBranch bool) *backlogRoute {
	s := scenario.Generate(seed)
	wording, err := scenario.DrawWording(seed, "..")
	if err != nil {
		t.Fatal(err)
	}
	s.Wording = wording
	if *scenarioStopped {
		s.QueueAll()
		s.Length = scenario.StoppedRunTime
	} else {
		s.Vary(seed, isBranch)
	}
	r := &backlogRoute{Scenario: s, domain: "jansen.example", ip: "192.0.2.10", queue: customerQueue}
	switch {
	case isBranch:
		r.domain, r.ip = "branch.example", "192.0.2.20"
	case s.Route.IsOutbound():
		r.domain, r.queue = "world.example", outboundQueue
	case s.Route != scenario.Customer: // nothing listens at the account's own route
		r.ip = "10.0.0.1"
	}
	return r
}

func (r *backlogRoute) configure(c *Config) {
	if r.Route == scenario.Smarthost {
		c.Smarthost, c.SmarthostTLS = r.ip+":25", "opportunistic"
	}
}

// setUp creates the route, and delivers the mail that precedes the scenario.
func (r *backlogRoute) setUp(f *fixture) {
	r.f = f
	route := nexthop.Route{Host: r.ip, LMTP: r.LMTP, Port: 25}
	account := directory.Account{Route: nexthop.Route{Host: "192.0.2.10"}, Filtered: true}
	switch r.Route {
	case scenario.Customer:
		account.Route = route
	case scenario.Fallback:
		account.FallbackRoute = route
	case scenario.MX:
		f.dns.addrs = map[string][]netip.Addr{r.domain: addrs(r.ip)}
	}
	if r.domain == "branch.example" {
		f.dir.putDomain(mail.Domain(r.domain), "jansen", route)
	} else {
		f.dir.putAccount("jansen", account)
		f.dir.putDomain("jansen.example", "jansen", nexthop.Route{})
	}
	if r.StartTLS {
		r.TLS, _ = selfSignedCert(f.t, r.domain)
	}
	r.serve(&scenario.Scenario{LMTP: r.LMTP})
	if r.HasFormerUser {
		f.enqueue(r.queue, mail.Envelope{From: "sender@example.net"}, "earlier\r\n", scenario.FormerUser+"@"+r.domain)
	}
	if r.UsedBefore {
		f.enqueue(r.queue, mail.Envelope{From: "sender@example.net"}, "earlier\r\n", "anna@"+r.domain)
	}
	if r.Route == scenario.ATRN {
		r.poll()
	}
}

// poll makes an ATRN request.
func (r *backlogRoute) poll() {
	synctest.Wait()
	_, err := r.f.requestATRN(r.f.scheduler)
	if err != nil && mail.KindOf(err) != mail.NotFound {
		r.f.t.Error(err)
	}
}

func (r *backlogRoute) listen() net.Listener {
	l, err := r.f.net.Listen("tcp", r.ip+":25")
	if err != nil {
		r.f.t.Fatal(err)
	}
	return l
}

func (r *backlogRoute) serve(s *scenario.Scenario) {
	clock := scenario.Running
	if *scenarioStopped {
		clock = scenario.Stopped
	}
	r.server = s.Serve(r.listen(), clock)
	r.f.t.Cleanup(r.server.Close)
}

// collect completes r.Run from the server and the spool.
func (r *backlogRoute) collect(start time.Time) {
	r.Log, _ = r.server.Log()
	r.Conns = r.server.Connections()
	for _, dsn := range r.f.pendingDSNs() {
		for _, to := range dsn.To {
			if string(to.Address.Domain()) == r.domain {
				c := scenario.Copy{ID: dsn.EnvID, User: to.Address.Local()}
				r.Bounces = append(r.Bounces, scenario.Bounce{Copy: c, Time: dsn.Created.Std().Sub(start)})
			}
		}
	}
	r.Queued = map[scenario.Copy]bool{}
	for _, m := range r.f.messages(r.queue) {
		for _, to := range m.To {
			if string(to.Address.Domain()) == r.domain {
				r.Queued[scenario.Copy{ID: m.EnvID, User: to.Address.Local()}] = true
			}
		}
	}
}

// check reports the first violation of each rule.
func (r *backlogRoute) check(t *testing.T) {
	seen := map[string]bool{}
	show := *scenarioSeed != 0
	for _, v := range r.Check() {
		if !seen[string(v.Rule)] {
			seen[string(v.Rule)] = true
			show = true
			t.Error(v)
		}
	}
	if show {
		t.Logf("%s, with logins at %v: %s%s", r.domain, r.Logins, r.Scenario, r.Log)
	}
}

// markRecorder is a recipient cache that records the users that are marked as unknown.
type markRecorder struct {
	mu    sync.Mutex // guards what follows
	start time.Time
	marks map[mail.Domain][]scenario.Mark
}

func (c *markRecorder) RecordPush(_ mail.Login, to mail.Address, reply mail.Reply) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if reply.Permanent() {
		c.marks[to.Domain()] = append(c.marks[to.Domain()], scenario.Mark{User: to.Local(), Time: time.Since(c.start)})
	}
}

// runBacklog runs the scenario of a seed. Some seeds add a second route with its own scenario, or a broken route.
func runBacklog(f *fixture, seed uint64, main *backlogRoute) []*backlogRoute {
	const setupTime = time.Minute
	cache := &markRecorder{start: time.Now().Add(setupTime), marks: map[mail.Domain][]scenario.Mark{}}
	f.scheduler.RecipientCache = cache
	routes := []*backlogRoute{main}
	// ATRN and a fallback would serve all domains. A further route can defer mail forever, which is costly for eight days.
	isAlone := main.Route == scenario.ATRN || main.Route == scenario.Fallback || main.Length > 48*time.Hour
	if seed%3 == 0 && !isAlone && !*scenarioStopped {
		routes = append(routes, newBacklogRoute(f.t, ^seed, true))
	}
	for _, r := range routes {
		r.setUp(f)
	}
	f.advance(time.Until(cache.start))
	f.scheduler.Pause(true)
	if seed%5 == 0 && !isAlone {
		addBrokenRoute(f, seed%10 == 0)
	}
	for _, r := range routes {
		r.server.Close()
		r.serve(r.Scenario)
		r.End = main.Length
		r.Backlog = slices.DeleteFunc(r.Backlog, func(m scenario.Message) bool { return m.Arrival >= r.End })
	}
	playBacklog(f, routes, main.Length)
	f.stop()
	for _, r := range routes {
		r.Marks = cache.marks[mail.Domain(r.domain)]
		r.collect(cache.start)
	}
	return routes
}

// playBacklog queues the mail, starts the calls and makes the ATRN requests, each at its time.
func playBacklog(f *fixture, routes []*backlogRoute, end time.Duration) {
	start := time.Now()
	steps := map[time.Duration][]func(){}
	hasLogin := map[time.Duration]bool{0: true}
	for _, r := range routes {
		for _, m := range r.Backlog {
			steps[m.Arrival] = append(steps[m.Arrival], func() {
				f.enqueue(r.queue, mail.Envelope{From: mail.Address(m.From), EnvID: m.ID}, m.Text(), m.To(r.domain)...)
			})
		}
		for i := range r.Calls.Drops {
			at := time.Duration(i+1) * r.Calls.Every
			steps[at] = append(steps[at], func() { r.server.StartCall(r.listen) })
			hasLogin[at] = true
		}
	}
	for at := range hasLogin {
		steps[at] = append(steps[at], func() { logIn(f, routes, at) })
	}
	steps[0] = append(steps[0], func() { f.scheduler.Pause(false) })
	for at := time.Duration(0); at < end && routes[0].Route == scenario.ATRN; at += scenario.PollInterval {
		steps[at] = append(steps[at], routes[0].poll)
		routes[0].Logins = append(routes[0].Logins, at)
	}
	for _, at := range slices.Sorted(maps.Keys(steps)) {
		if at >= end {
			break
		}
		f.advance(at - time.Since(start))
		for _, step := range steps[at] {
			step()
		}
	}
	f.advance(end - time.Since(start))
}

// logIn logs the customer in, and records that for the routes that it triggers.
func logIn(f *fixture, routes []*backlogRoute, at time.Duration) {
	f.login("jansen")
	isDebounced := f.accountQueue("jansen").LastLoginTrigger != f.now()
	for _, r := range routes {
		if !isDebounced && r.queue.IsAccount() && r.Route != scenario.ATRN {
			r.Logins = append(r.Logins, at)
		}
	}
}

// addBrokenRoute queues a message for a further route, whose server hangs or is offline.
func addBrokenRoute(f *fixture, hangs bool) {
	f.t.Logf("the account also has a broken route (hangs: %t)", hangs)
	f.dir.putDomain("broken.example", "jansen", nexthop.Route{Host: "192.0.2.30"})
	f.net.blackhole("192.0.2.30:25", !hangs)
	f.serve("192.0.2.30:25", &fakeMX{script: func(*mxConn, string) (string, bool) { return "", true }})
	f.enqueueFor("jansen", "waits\r\n", "info@broken.example")
}
