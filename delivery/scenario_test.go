package delivery

import (
	"flag"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/test/scenario"
	"bsmtpd/test/tier"
)

// test/scripts/backlogs.sh copies this file into the previous release, so it must compile with that release's fixture.

var (
	scenarioSeed    = flag.Uint64("scenario-seed", 0, "the only seed for TestGeneratedBacklogs; 0: several")
	scenarioCount   = flag.Uint64("scenarios", tier.Seeds[uint64](30, 100, 2000), "the number of seeds for TestGeneratedBacklogs")
	scenarioStopped = flag.Bool("scenario-stopped", false, "only measure TestGeneratedBacklogs, under the conditions of TestPostfixBacklogFigures")
)

// knownDefect is an expected failure of TestGeneratedBacklogs.
type knownDefect struct {
	name    string
	matches func(*scenario.Run, scenario.Violation) bool
}

var knownDefects = []knownDefect{
	{"mail misses a fast retry while the server refuses mail for several reasons", func(r *scenario.Run, v scenario.Violation) bool {
		hasOtherCause := func(e scenario.Event) bool { return e.Cause != "" && e.Cause != v.Event.Cause }
		return v.Rule == scenario.FastRetry && slices.ContainsFunc(r.Log, hasOtherCause)
	}},
	{"untried mail skips an attempt because a limit per connection seems to concern its sender", func(r *scenario.Run, v scenario.Violation) bool {
		isMisleading := r.Wording != nil && r.ConnMessages.At == scenario.Mail
		return v.Rule == scenario.FailedGoesLast && isMisleading
	}},
}

// Each route of an account keeps the bounds on waiting, waste and bounces, whatever its server's replies say.
func TestGeneratedBacklogs(t *testing.T) {
	tier.LongUnderRace(t)
	for _, seed := range backlogSeeds() {
		t.Run(fmt.Sprint("scenario-seed=", seed), func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				for _, r := range runBacklog(f, seed) {
					t.Log(r.Figures())
					if !*scenarioStopped {
						r.check(t)
					}
				}
			})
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

// backlogRoute is a domain of the account jansen, with its own server and backlog.
type backlogRoute struct {
	scenario.Run
	f      *fixture
	domain string
	ip     string
	server *scenario.Server
}

func newBacklogRoute(f *fixture, seed uint64, domain, ip string) *backlogRoute {
	s := scenario.Generate(seed)
	wording, err := scenario.DrawWording(seed, "..")
	if err != nil {
		f.t.Fatal(err)
	}
	s.Wording = wording
	if *scenarioStopped {
		s.QueueAll()
	}
	return &backlogRoute{Scenario: s, f: f, domain: domain, ip: ip}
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
	for _, m := range r.f.messages(customerQueue) {
		for _, to := range m.To {
			if string(to.Address.Domain()) == r.domain {
				r.Queued[scenario.Copy{ID: m.EnvID, User: to.Address.Local()}] = true
			}
		}
	}
}

// check reports the first violation of each rule, and logs that of each known defect.
func (r *backlogRoute) check(t *testing.T) {
	seen := map[string]bool{}
	show := *scenarioSeed != 0
	for _, v := range r.Check() {
		i := slices.IndexFunc(knownDefects, func(d knownDefect) bool { return d.matches(&r.Run, v) })
		switch {
		case i >= 0 && !seen[knownDefects[i].name]:
			seen[knownDefects[i].name] = true
			t.Logf("expected failure %q: %s", knownDefects[i].name, v)
		case i < 0 && !seen[string(v.Rule)]:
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
func runBacklog(f *fixture, seed uint64) []*backlogRoute {
	const setupTime = time.Minute
	cache := &markRecorder{start: time.Now().Add(setupTime), marks: map[mail.Domain][]scenario.Mark{}}
	f.scheduler.RecipientCache = cache
	routes := []*backlogRoute{newBacklogRoute(f, seed, "jansen.example", "192.0.2.10")}
	f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: routes[0].ip}, Filtered: true})
	f.dir.putDomain("jansen.example", "jansen", nexthop.Route{})
	if seed%3 == 0 && !*scenarioStopped {
		routes = append(routes, newBacklogRoute(f, ^seed, "branch.example", "192.0.2.20"))
		f.dir.putDomain("branch.example", "jansen", nexthop.Route{Host: routes[1].ip})
	}
	for _, r := range routes {
		r.serve(&scenario.Scenario{})
		if r.UsedBefore {
			f.enqueueFor("jansen", "earlier\r\n", "anna@"+r.domain)
		}
	}
	f.advance(setupTime)
	f.scheduler.Pause(true)
	if seed%5 == 0 {
		addBrokenRoute(f, seed%10 == 0)
	}
	for _, r := range routes {
		r.server.Close()
		r.serve(r.Scenario)
	}
	end := 6*time.Hour + 10*time.Minute
	switch {
	case *scenarioStopped:
		end = scenario.StoppedRunTime
	case seed%7 == 0: // for the daily limit and the longest delay
		end += 20 * time.Hour
	}
	logins := playBacklog(f, routes, end)
	f.stop()
	for _, r := range routes {
		r.End = end
		r.Logins = logins
		r.Marks = cache.marks[mail.Domain(r.domain)]
		r.collect(cache.start)
	}
	return routes
}

// playBacklog queues the mail and starts the calls, each at its time. It returns the logins that were not debounced.
func playBacklog(f *fixture, routes []*backlogRoute, end time.Duration) (logins []time.Duration) {
	var now time.Duration
	login := func() {
		f.login("jansen")
		if f.accountQueue("jansen").LastLoginTrigger == f.now() {
			logins = append(logins, now)
		}
	}
	steps := map[time.Duration][]func(){}
	hasLogin := map[time.Duration]bool{0: true}
	for _, r := range routes {
		for _, m := range r.Backlog {
			steps[m.Arrival] = append(steps[m.Arrival], func() {
				f.enqueue(customerQueue, mail.Envelope{From: mail.Address(m.From), EnvID: m.ID}, m.Text(), m.To(r.domain)...)
			})
		}
		for i := range r.Calls.Drops {
			at := time.Duration(i+1) * r.Calls.Every
			steps[at] = append(steps[at], func() { r.server.StartCall(r.listen) })
			hasLogin[at] = true
		}
	}
	for _, at := range slices.Sorted(maps.Keys(steps)) {
		if at >= end {
			break
		}
		f.advance(at - now)
		now = at
		for _, step := range steps[at] {
			step()
		}
		if hasLogin[at] {
			login()
		}
		if at == 0 {
			f.scheduler.Pause(false)
		}
	}
	f.advance(end - now)
	return logins
}

// addBrokenRoute queues a message for a further route, whose server hangs or is offline.
func addBrokenRoute(f *fixture, hangs bool) {
	f.t.Logf("the account also has a broken route (hangs: %t)", hangs)
	f.dir.putDomain("broken.example", "jansen", nexthop.Route{Host: "192.0.2.30"})
	f.net.blackhole("192.0.2.30:25", !hangs)
	f.serve("192.0.2.30:25", &fakeMX{script: func(*mxConn, string) (string, bool) { return "", true }})
	f.enqueueFor("jansen", "waits\r\n", "info@broken.example")
}
