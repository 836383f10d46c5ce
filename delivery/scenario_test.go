package delivery

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/test/scenario"
	"bsmtpd/test/tier"
)

var (
	scenarioSeed  = flag.Uint64("scenario-seed", 0, "the only seed for TestGeneratedBacklogs; 0: several")
	scenarioCount = flag.Uint64("scenarios", tier.Seeds[uint64](30, 100, 2000), "the number of seeds for TestGeneratedBacklogs")
)

// After one login, each route of an account gets its backlog as soon as its own server allows, once and in order.
func TestGeneratedBacklogs(t *testing.T) {
	tier.LongUnderRace(t)
	for _, seed := range backlogSeeds() {
		t.Run(fmt.Sprint("scenario-seed=", seed), func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) { runBacklog(t, f, seed) })
		})
	}
}

// backlogSeeds returns the seeds that the flags select. Two rare combinations are always among several.
func backlogSeeds() []uint64 {
	if *scenarioSeed != 0 {
		return []uint64{*scenarioSeed}
	}
	seeds := []uint64{
		989,  // greylisted mail counts toward an unexplained limit on bytes per connection
		1203, // a server with CHUNKING takes one message per connection, and slows down after errors
	}
	count := *scenarioCount
	if tier.Race {
		count /= 20
	}
	for i := range count {
		seeds = append(seeds, i+1)
	}
	slices.Sort(seeds)
	return slices.Compact(seeds)
}

// backlogRoute is a domain of the account jansen, with its own server and backlog.
type backlogRoute struct {
	*scenario.Scenario
	domain string
	ip     string
	server *scenario.Server
}

func (r *backlogRoute) serve(f *fixture, s *scenario.Scenario) {
	l, err := f.net.Listen("tcp", r.ip+":25")
	if err != nil {
		f.t.Fatal(err)
	}
	r.server = s.Serve(l, scenario.Running)
	f.t.Cleanup(r.server.Close)
}

func runBacklog(t *testing.T, f *fixture, seed uint64) {
	routes := []*backlogRoute{{Scenario: scenario.Generate(seed), domain: "jansen.example", ip: "192.0.2.10"}}
	if seed%3 == 0 {
		routes = append(routes, &backlogRoute{Scenario: scenario.Generate(^seed), domain: "branch.example", ip: "192.0.2.20"})
	}
	f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: routes[0].ip}})
	f.dir.putDomain("jansen.example", "jansen", nexthop.Route{})
	for _, r := range routes[1:] {
		f.dir.putDomain(mail.Domain(r.domain), "jansen", nexthop.Route{Host: r.ip})
	}
	for _, r := range routes {
		if r.UsedBefore {
			r.serve(f, &scenario.Scenario{})
			f.enqueueFor("jansen", "earlier\r\n", "anna@"+r.domain)
			f.advance(time.Minute)
			r.server.Close()
		}
	}
	f.scheduler.Pause(true)
	if seed%5 == 0 {
		addBrokenRoute(f, seed%10 == 0)
	}
	var duration time.Duration
	for _, r := range routes {
		for _, m := range r.Backlog {
			f.enqueue(customerQueue, mail.Envelope{From: mail.Address(m.From)}, m.Text(), m.To(r.domain)...)
		}
		for m, c := range r.Copies {
			duration = max(duration, r.deadline(m, c.User)+2*backlogRetry)
		}
		r.serve(f, r.Scenario)
	}
	f.login("jansen")
	f.scheduler.Pause(false)
	f.advance(duration)
	for _, r := range routes {
		log, connections := r.server.Log()
		errs := []error{r.checkOutcomes(f, log), r.checkOrder(log), r.checkDeadlines(log), r.checkConnections(log, connections)}
		errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
		for _, err := range errs {
			t.Error(err)
		}
		if len(errs) > 0 || *scenarioSeed != 0 {
			t.Logf("%s, of %d routes with a backlog: %s%s", r.domain, len(routes), r.Scenario, log)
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

// checkOutcomes checks that each copy has either bounced for a reason or arrived. It may arrive again only after an
// unanswered end of data.
func (r *backlogRoute) checkOutcomes(f *fixture, log scenario.Log) error {
	bounces := map[scenario.Copy]int{}
	for _, dsn := range f.pendingDSNs() {
		for _, to := range dsn.To {
			if string(to.Address.Domain()) == r.domain {
				bounces[scenario.Copy{From: string(dsn.From), User: to.Address.Local()}]++
			}
		}
	}
	for m, c := range r.Copies {
		acknowledged := 0
		for _, e := range log {
			if e.Concerns(c) && e.Reply == "" {
				acknowledged++
			}
		}
		switch {
		case bounces[c] > 0 && !m.MustBounce(c.User):
			return fmt.Errorf("wrong bounce: %v", c)
		case acknowledged+bounces[c] == 0:
			return fmt.Errorf("neither delivered nor bounced: %v", c)
		case acknowledged+bounces[c] > 1:
			return fmt.Errorf("duplicate: %v has %d deliveries and %d bounces", c, acknowledged, bounces[c])
		}
	}
	return nil
}

// checkOrder checks that a recipient's message is overtaken only after the server has refused or interrupted it.
func (r *backlogRoute) checkOrder(log scenario.Log) error {
	older := map[string][]scenario.Copy{}
	for _, c := range r.Copies {
		if i := log.Delivery(c); i >= 0 {
			for _, o := range older[c.User] {
				if !log[:i].Tried(o) {
					return fmt.Errorf("wrong order: %v overtook the untried %v", c, o)
				}
			}
		}
		older[c.User] = append(older[c.User], c)
	}
	return nil
}

// backlogRetry is the regular retry interval.
const backlogRetry = 20 * time.Minute

// rateWindows returns how often the backlog can exhaust the client's rate limit and the user's.
func (r *backlogRoute) rateWindows() (client, user int) {
	if r.ClientRate.Max > 0 {
		client = len(r.Backlog) / r.ClientRate.Max
	}
	if r.UserRate.Max > 0 {
		user = r.Count(func(_ scenario.Message, user string) bool { return user == scenario.LimitedUser }) / r.UserRate.Max
	}
	return client, user
}

// deadline returns the time after the login by which a copy must arrive. It depends on no other route.
func (r *backlogRoute) deadline(m scenario.Message, user string) time.Duration {
	fastRetries := func(outage time.Duration) time.Duration { return 2*outage + 10*time.Second } // B31
	clientWindows, userWindows := r.rateWindows()
	d := fastRetries(r.LateStart.For) + time.Duration(clientWindows)*fastRetries(scenario.RatePeriod)
	// Greylisted messages in a row resemble a failing route, and can each cost a fast retry.
	d += time.Duration(r.Count(func(m scenario.Message, _ string) bool { return m.NewSender })) * 5 * time.Second
	if r.ErrorLimits {
		d += 30 * scenario.ErrorDelay
	}
	if user == scenario.LimitedUser {
		d += time.Duration(userWindows) * fastRetries(scenario.RatePeriod)
	}
	if user == scenario.DeferredUser {
		if r.UserDeferral.Reply == scenario.MailboxFull {
			d += r.UserDeferral.For + backlogRetry
		} else {
			d += fastRetries(r.UserDeferral.For)
		}
	}
	switch {
	case m.NewSender && user == scenario.DeferredUser && r.UserDeferral.For > backlogRetry: // its early retries have ended
		d += backlogRetry
	case m.NewSender:
		d += max(fastRetries(r.Greylisting.For), 5*time.Minute+10*time.Second)
	}
	if r.Unanswered(m) {
		d += backlogRetry
	}
	return d
}

// checkDeadlines checks when the mail arrived. Two deferrals do not reveal an outage or a rate limit, so for each of
// these, two deferred messages may wait for the regular retry.
func (r *backlogRoute) checkDeadlines(log scenario.Log) error {
	allowed := 0
	for _, step := range []scenario.Step{r.LateStart.At, r.ClientRate.At, r.UserRate.At, r.UserDeferral.At} {
		if step != "" {
			allowed += 2
		}
	}
	late := map[string]bool{}
	for m, c := range r.Copies {
		i := log.Delivery(c)
		deadline := r.deadline(m, c.User)
		if i < 0 || log[i].Time <= deadline {
			continue
		}
		late[m.From] = true
		if len(late) > allowed || !log[:i].Tried(c) || log[i].Time > deadline+backlogRetry {
			return fmt.Errorf("late: %v arrived after %s, want at most %s", c, log[i].Time, deadline)
		}
	}
	return nil
}

// checkConnections limits the connections that deliver nothing. The size of the backlog limits the others. A connection
// that has used up the server's limit on bytes does not count, because the attempt cannot continue without another.
func (r *backlogRoute) checkConnections(log scenario.Log, connections int) error {
	needed := map[int]bool{}
	isRecognizable := r.ConnBytes.Max > 0 && r.ConnBytes.Refusal != r.ClientRate.Refusal
	for _, e := range log {
		if e.Delivered || isRecognizable && e.Refusal == r.ConnBytes.Refusal {
			needed[e.Connection] = true
		}
	}
	const perWindow, perOutage = 6, 15
	clientWindows, userWindows := r.rateWindows()
	limit := 2 + perWindow*(clientWindows+userWindows)
	limit += r.Count(func(m scenario.Message, user string) bool {
		return m.NewSender || m.ResetAt != "" || m.MustBounce(user) || user == scenario.DeferredUser
	})
	for _, outage := range []scenario.Outage{r.LateStart, r.UserDeferral, r.Greylisting} {
		if outage.For > 0 {
			limit += perOutage
		}
	}
	if r.ErrorLimits && r.LateStart.For > 0 {
		// The server disconnects after about ten deferred messages, so trying each of them takes several connections.
		limit += len(r.Backlog) / 10
	}
	if n := connections - len(needed); n > limit {
		return fmt.Errorf("too many connections: %d delivered nothing, want at most %d", n, limit)
	}
	return nil
}
