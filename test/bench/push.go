package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	pushMessageSize = 4096
	pushClients     = 16  // concurrent senders of mail, and later of logins
	maxPushWarmUp   = 400 // additional customers who log in before the measurement
)

// pushScenario measures the CPU time of a login and the delivery that it triggers.
type pushScenario struct {
	divisor  int // of -customers
	messages int // per customer
	startTLS bool
	refused  bool // the customers' servers stay down
	target   target
}

// pushLoad describes the customers of a push scenario. The floor gets it as JSON.
type pushLoad struct {
	Customers int
	Messages  int // per customer
	StartTLS  bool
	Port      string // of all customers' servers
}

// route returns the address of customer i's server. Each has its own, so that no connection can be shared.
func (l pushLoad) route(i int) string {
	return fmt.Sprintf("127.%d.%d.%d:%s", 1+i%250, i/250%250, 9+i/(250*250), l.Port)
}

// send sends the mail of all customers to the server at addr.
func (l pushLoad) send(ctx context.Context, addr string) error {
	s := bulkSender{addrs: []string{addr}, connections: pushClients, size: pushMessageSize}
	s.to = func(i int) string { return accountAddress(i % l.Customers) }
	return s.send(ctx, 0, l.Customers*l.Messages, nil)
}

func (p pushScenario) run(ctx context.Context, b *bench) error {
	customers := fullOrQuick(b, b.customers/p.divisor, 100/p.messages)
	name := "login and delivery"
	if p.refused {
		name = "failed attempt"
	}
	cpu := measurement{Name: "CPU time per " + name, Unit: "ms", Target: p.target, Note: fmt.Sprintf("%d customers", customers)}
	rate := measurement{Name: "customers served or tried", Unit: "logins/s"}
	counts := make([]measurement, len(pushCounters))
	for i, c := range pushCounters {
		counts[i].Name = c.name + " per " + name
	}
	for round := range b.rounds {
		for _, srv := range b.pushServers() {
			r := pushRound{pushScenario: p, srv: srv}
			result, err := r.measure(ctx, b, round, customers)
			if err != nil {
				return fmt.Errorf("%s: %w", srv.name(), err)
			}
			b.logf("    round %d, %s: %.3f ms", round+1, srv.name(), result.cpuMillis)
			cpu.add(srv.name(), result.cpuMillis)
			rate.add(srv.name(), result.rate)
			for i, count := range result.counts {
				counts[i].add(srv.name(), count)
			}
		}
	}
	floor := floorMeasurements("a bare program sends from memory", rate, cpu, 0)
	b.measurements = slices.Concat(b.measurements, []measurement{cpu, rate}, floor, counts)
	return nil
}

// pushRound is the measurement of one server in one round.
type pushRound struct {
	pushScenario
	srv  pushServer
	load pushLoad

	mu       sync.Mutex  // guards the fields below
	expected map[int]int // messages that have not arrived, by customer who has logged in
	err      error       // describes a wrong delivery
}

// pushResult is the cost of one login, or of one attempt if connections are refused.
type pushResult struct {
	cpuMillis float64
	rate      float64   // logins per second
	counts    []float64 // by index in pushCounters; only for bsmtpd
}

// measure starts the server, queues the mail, warms the server up, and measures the logins of n customers.
func (r *pushRound) measure(ctx context.Context, b *bench, round, n int) (pushResult, error) {
	addr, err := freeAddr()
	if err != nil {
		return pushResult{}, err
	}
	_, port, _ := net.SplitHostPort(addr)
	warmUp := min(1+n/5, maxPushWarmUp)
	r.load = pushLoad{Customers: warmUp + n, Messages: r.messages, StartTLS: r.startTLS, Port: port}
	r.expected = map[int]int{}
	defer r.srv.stop()
	if err := r.srv.startWithMail(ctx, r.load); err != nil {
		return pushResult{}, err
	}
	if err := waitLowCPU(ctx, r.srv.group()); err != nil {
		return pushResult{}, err
	}
	if !r.refused {
		// There are too many addresses for a listener each. Like smtp-sink, the servers do not offer CHUNKING.
		servers, err := startCustomerServers([]string{"0.0.0.0:" + port}, r.recordArrival, "PIPELINING", "DSN")
		if err != nil {
			return pushResult{}, err
		}
		defer servers.stop()
		if r.startTLS {
			config, err := b.customerTLS()
			if err != nil {
				return pushResult{}, err
			}
			servers.tlsConfig.Store(config)
		}
	}
	warm, err := r.measureLogins(ctx, 0, warmUp)
	if err != nil {
		return pushResult{}, err
	}
	if s, ok := r.srv.(*pushBsmtpd); ok {
		defer b.profile(s.bsmtpd, round, time.Duration(float64(n)/warm.rate)*time.Second)()
	}
	return r.measureLogins(ctx, warmUp, warmUp+n)
}

// customerTLS returns a server configuration that demands the same full handshake from every client.
func (b *bench) customerTLS() (*tls.Config, error) {
	c, err := b.newCertificate(keyECDSA)
	if err != nil {
		return nil, err
	}
	pair, err := tls.LoadX509KeyPair(c.certFile, c.keyFile)
	return &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS13,
		CurvePreferences: []tls.CurveID{tls.X25519}, SessionTicketsDisabled: true}, err
}

// waitLowCPU waits until the group uses less than 5 % of a core.
func waitLowCPU(ctx context.Context, g *processGroup) error {
	const interval = 500 * time.Millisecond
	return waitUntil(ctx, 0, "the server is idle", func() (bool, error) {
		before, errBefore := g.cpu()
		time.Sleep(interval)
		after, errAfter := g.cpu()
		return after-before < interval/20, errors.Join(errBefore, errAfter)
	})
}

// measureLogins logs in the customers in [from, end), and measures until the server has recorded every result.
func (r *pushRound) measureLogins(ctx context.Context, from, end int) (pushResult, error) {
	before, err := r.srv.counters(ctx)
	if err != nil {
		return pushResult{}, err
	}
	cpuBefore, errBefore := r.srv.group().cpu()
	start := time.Now()
	if err := r.sendLogins(ctx, from, end); err != nil {
		return pushResult{}, err
	}
	if r.refused {
		err = r.waitFailed(ctx, before.failedLogins+end-from)
	} else {
		err = r.waitDelivered(ctx, r.load.Customers-end)
	}
	if err != nil {
		return pushResult{}, err
	}
	result := pushResult{rate: float64(end-from) / time.Since(start).Seconds()}
	cpuAfter, errAfter := r.srv.group().cpu()
	after, err := r.srv.counters(ctx)
	units := float64(end - from)
	if r.refused {
		units += float64(after.failedRetries - before.failedRetries)
	}
	result.cpuMillis = (cpuAfter - cpuBefore).Seconds() * 1000 / units
	for i := range after.work {
		result.counts = append(result.counts, (after.work[i]-before.work[i])/units)
	}
	return result, errors.Join(err, errBefore, errAfter)
}

func (r *pushRound) sendLogins(ctx context.Context, from, end int) error {
	clients, ctx := errgroup.WithContext(ctx)
	for first := range pushClients {
		clients.Go(func() error {
			conn, login, err := r.srv.dialLogins(ctx)
			if err != nil {
				return err
			}
			defer conn.Close()
			for i := from + first; i < end && ctx.Err() == nil; i += pushClients {
				r.mu.Lock()
				r.expected[i] = r.messages
				r.mu.Unlock()
				if err := login(i); err != nil {
					return err
				}
			}
			return ctx.Err()
		})
	}
	return clients.Wait()
}

// recordArrival counts a delivered message, or sets r.err if the delivery is not what the scenario demands.
func (r *pushRound) recordArrival(a arrival) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i, ok := accountIndex(a.to)
	switch {
	case !ok || r.expected[i] == 0:
		r.err = fmt.Errorf("mail for %s arrived twice, or before the login", a.to)
	case net.JoinHostPort(a.serverIP, r.load.Port) != r.load.route(i):
		r.err = fmt.Errorf("mail for %s arrived at the wrong server, %s", a.to, a.serverIP)
	case a.size < pushMessageSize:
		r.err = fmt.Errorf("a message for %s has only %d bytes", a.to, a.size)
	case r.startTLS && !a.encrypted:
		r.err = fmt.Errorf("mail for %s arrived without TLS", a.to)
	case r.expected[i] == 1:
		delete(r.expected, i)
	default:
		r.expected[i]--
	}
}

// waitDelivered waits until the expected mail has arrived, and the server holds only that of the offline customers.
func (r *pushRound) waitDelivered(ctx context.Context, offline int) error {
	var wrong error
	err := waitUntil(ctx, 50*time.Millisecond, "all mail has arrived and left the queue", func() (bool, error) {
		r.mu.Lock()
		wrong = r.err
		waiting := len(r.expected)
		r.mu.Unlock()
		if wrong != nil || waiting > 0 {
			return wrong != nil, nil
		}
		return r.srv.isIdleWith(ctx, offline*r.messages)
	})
	return errors.Join(wrong, err)
}

// waitFailed waits until pushCounts.failedLogins reaches want, and the server has deferred all mail again.
func (r *pushRound) waitFailed(ctx context.Context, want int) error {
	return waitUntil(ctx, 250*time.Millisecond, "every login has caused a failed attempt", func() (bool, error) {
		counts, err := r.srv.counters(ctx)
		if err != nil {
			return false, err
		}
		if counts.failedLogins < want {
			return false, nil
		}
		return r.srv.isIdleWith(ctx, r.load.Customers*r.messages)
	})
}
