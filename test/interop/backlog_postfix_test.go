package interop

import (
	"flag"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/scenario"
	"bsmtpd/test/tier"
)

var scenarioCount = flag.Uint64("scenarios", tier.Seeds[uint64](8, 8, 60), "how many backlogs to compare with Postfix, from -seed on")

// bsmtpd and Postfix get the same backlog for equal servers. When both are idle after one login or ETRN, bsmtpd has
// delivered at least as much, apart from mail whose fast retry is pending, and has bounced no more.
func TestBacklogIsDeliveredNoWorseThanByPostfix(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	p, routes := startBacklogPostfix(t)
	s := startServer(t, nil)
	for i, route := range routes {
		seed := harness.Seed() + uint64(i)
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			parent := s.t
			s.t, s.T = t, t
			defer func() { s.t, s.T = parent, parent }()
			sc := scenario.Generate(seed)
			login := fmt.Sprint("customer", i)
			t.Logf("-seed %d -scenarios 1: %s", seed, sc)
			compareBacklogs(t, sc, s.deliverBacklog(sc, login), p.deliverBacklog(t, sc, login+".example", route))
		})
	}
}

// This test measures Postfix for test/scripts/backlogs.sh, with the reply texts of TestGeneratedBacklogs.
func TestPostfixBacklogFigures(t *testing.T) {
	tier.Long(t)
	p, routes := startBacklogPostfix(t)
	for i, route := range routes {
		seed := harness.Seed() + uint64(i)
		sc := scenario.Generate(seed)
		sc.QueueAll()
		wording, err := scenario.DrawWording(seed, "../..")
		requireNoError(t, err)
		sc.Wording = wording
		r := p.deliverBacklog(t, sc, fmt.Sprintf("customer%d.example", i), route)
		run := scenario.Run{Scenario: sc, Log: r.log, End: scenario.StoppedRunTime, Bounces: r.bounces}
		t.Log(run.Figures())
	}
}

// startBacklogPostfix starts a Postfix that relays each domain customerN.example to routes[N].
func startBacklogPostfix(t *testing.T) (p *postfix, routes []string) {
	p = newPostfix(t)
	var transports []string
	for i := range *scenarioCount {
		port := harness.FreePort(t)
		routes = append(routes, "127.0.0.1:"+port)
		transports = append(transports, fmt.Sprintf("customer%d.example=smtp:[127.0.0.1]:%s", i, port))
	}
	// Postfix keeps its default concurrency and connection cache, but delivers only at ETRN.
	p.postconf("myhostname=relay.example", "virtual_mailbox_domains=", "default_transport=discard", "defer_transports=smtp",
		"transport_maps=inline:{"+strings.Join(transports, ",")+"}", "relay_domains=$transport_maps",
		"minimal_backoff_time=1d", "maximal_backoff_time=1d")
	p.start()
	return p, routes
}

// backlogResult is what a sender has achieved when it becomes idle. Mail is counted per recipient.
type backlogResult struct {
	log          scenario.Log
	connections  int
	errorsBefore []int // for each delivery, the error replies that preceded it
	bounces      []scenario.Bounce
	pending      int // acceptable mail that waits for a fast retry, or whose end of data got no reply
}

func newBacklogResult(sc *scenario.Scenario, server *scenario.Server) (r backlogResult) {
	r.log, r.connections = server.Log()
	for _, c := range sc.Copies {
		if i := r.log.Delivery(c); i >= 0 {
			r.errorsBefore = append(r.errorsBefore, r.log[:i].Errors())
		}
	}
	slices.Sort(r.errorsBefore)
	return r
}

func (r backlogResult) delivered() int { return len(r.errorsBefore) }

func (r backlogResult) String() string {
	sum := 0
	for _, n := range r.errorsBefore {
		sum += n
	}
	mean := float64(sum) / float64(max(1, r.delivered()))
	return fmt.Sprintf("%9d %7d %7d %6d %11d %6.1f", r.delivered(), r.pending, len(r.bounces), r.log.Errors(), r.connections, mean)
}

func compareBacklogs(t *testing.T, sc *scenario.Scenario, got, want backlogResult) {
	t.Logf("\n        delivered pending bounced errors connections mean errors before a delivery\nbsmtpd  %s\nPostfix %s", got, want)
	if got.delivered()+got.pending < want.delivered() {
		t.Error("bsmtpd has delivered less than Postfix")
	}
	// Postfix bounces spam and mail for unknown users whenever it reaches them, and also bounces at a 5xx limit.
	if limit := sc.Count(scenario.Message.MayBounce); len(got.bounces) > limit {
		t.Errorf("bsmtpd has bounced %d copies, want at most %d", len(got.bounces), limit)
	}
	// Postfix's order varies, so any of its errors could precede a delivery. Its parallel connections seldom reach a limit
	// per connection, which costs bsmtpd an error each time, and once all messages that it has pipelined.
	limit := want.log.Errors() + 3*got.connections
	for m, c := range sc.Copies { // Postfix gives up on a server that refuses connections, and then causes no more errors
		isRefused := m.MayBounce(c.User) || c.User == scenario.DeferredUser
		if isRefused && !want.log.Tried(c) {
			limit++
		}
	}
	if sc.Streaming() {
		limit += len(sc.Backlog)
	}
	if n := min(got.delivered(), want.delivered()); n > 0 && got.errorsBefore[n-1] > limit {
		t.Errorf("bsmtpd caused %d errors before delivery %d, want at most %d", got.errorsBefore[n-1], n, limit)
	}
	if t.Failed() || harness.Verbose() {
		t.Logf("bsmtpd:%s\nPostfix:%s", got.log, want.log)
	}
}

func serveScenario(t *testing.T, sc *scenario.Scenario, addr string) *scenario.Server {
	var l net.Listener
	harness.Retry(t, addr+" is free", func() (err error) {
		l, err = net.Listen("tcp", addr)
		return err
	})
	server := sc.Serve(l, scenario.Stopped)
	t.Cleanup(server.Close)
	return server
}

// sendBacklog submits the backlog to the SMTP server at addr, and returns its messages' IDs by queue ID.
func sendBacklog(t *testing.T, sc *scenario.Scenario, addr, domain string) map[string]string {
	ids := map[string]string{}
	c := connect(t, addr).hello()
	defer c.conn.Close()
	for _, m := range sc.Backlog {
		reply := c.sendData(message{from: m.From, to: m.To(domain), params: " ENVID=" + m.ID, body: []byte(m.Text())})
		ids[expectQueued(t, reply)] = m.ID
	}
	return ids
}

func (p *postfix) deliverBacklog(t *testing.T, sc *scenario.Scenario, domain, route string) backlogResult {
	ids := sendBacklog(t, sc, p.route("data"), domain)
	copies := sc.Count(func(scenario.Message, string) bool { return true })
	count := func(status string) int {
		return len(regexp.MustCompile("@"+domain+">, relay=.* status="+status).FindAllString(p.log(), -1))
	}
	harness.Until(t, "Postfix has deferred the backlog", func() bool {
		if count("deferred") < copies {
			return false
		}
		active, err := os.ReadDir(p.dir + "/queue/active")
		return err == nil && len(active) == 0
	})
	server := serveScenario(t, sc, route)
	connect(t, p.route("data")).hello().expect("250 ", "ETRN "+domain)
	harness.Until(t, "Postfix has tried each recipient", func() bool { return count("") >= 2*copies })
	r := newBacklogResult(sc, server)
	bounced := regexp.MustCompile(`(\w+): to=<(\w+)@` + domain + ">, relay=.* status=bounced")
	for _, match := range bounced.FindAllStringSubmatch(p.log(), -1) {
		r.bounces = append(r.bounces, scenario.Bounce{ID: ids[match[1]], User: match[2]})
	}
	return r
}

// pausingCauses are the failures after which other mail may wait for a fast retry.
var pausingCauses = []scenario.Cause{scenario.LateStart, scenario.Greylisting, scenario.SingleReset, scenario.LineDrop,
	scenario.BadMessage, scenario.SenderDeferral}

func (s *server) deliverBacklog(sc *scenario.Scenario, login string) backlogResult {
	route := harness.FreeAddr(s.t, "127.0.0.1")
	domain := login + ".example"
	s.addCustomer(login, route)
	if sc.UsedBefore {
		server := serveScenario(s.t, &scenario.Scenario{}, route)
		expectQueued(s.t, s.send(newMessage("earlier", "anna@"+domain)))
		s.WaitEmpty(login)
		server.Close()
	}
	s.CLI("login", "send", login, "--event", "stop")
	ids := sendBacklog(s.t, sc, s.SMTP(), domain)
	s.WaitDeferred(login, int64(len(sc.Backlog)))
	server := serveScenario(s.t, sc, route)
	s.CLI("login", "send", login, "--address", "127.0.0.1")
	q := s.waitIdle(login)

	// The queue is read first, so that mail that a fast retry delivers meanwhile does not count as bounced.
	queued := map[scenario.Copy]bool{}
	for _, row := range s.queuedMessages(login) {
		for _, to := range row.Recipients {
			queued[scenario.Copy{ID: ids[row.QueueID], User: strings.TrimSuffix(string(to.Address), "@"+domain)}] = true
		}
	}
	r := newBacklogResult(sc, server)
	fastRetry := q.NextCause == "retry" && q.NextAttempt.Sub(q.LastAttempt) < 5*time.Minute
	// The fast retry of one recipient does not excuse the mail of others.
	routeMayStop := slices.ContainsFunc(r.log, func(e scenario.Event) bool {
		return slices.Contains(pausingCauses, e.Cause)
	})
	for m, c := range sc.Copies {
		// The server keeps such a message before it checks the greylist.
		isKeptFirst := m.Always == scenario.Refusal{At: scenario.EndOfData, Reply: scenario.Reset} && sc.Greylisting.At == scenario.EndOfData
		isGreylisted := m.NewSender && !isKeptFirst
		acceptable := !m.MayBounce(c.User) && !isGreylisted && c.User != scenario.DeferredUser
		switch {
		case r.log.Delivery(c) >= 0:
		case !queued[c]:
			r.bounces = append(r.bounces, scenario.Bounce{Copy: c})
		case sc.Unanswered(m) && r.log.Tried(c):
			r.pending++
		case fastRetry && routeMayStop && acceptable:
			r.pending++
		}
	}
	return r
}

// waitIdle waits until an account's queue has no session and none is due, and returns its state.
func (s *server) waitIdle(login string) (q wire.QueueSummary) {
	s.t.Helper()
	harness.Until(s.t, "the queue of "+login+" is idle", func() bool {
		q = s.Queue(login)
		nothingDue := q.Messages == 0 || time.Until(q.NextAttempt) > time.Second
		return q.Active == "" && nothingDue
	})
	return q
}
