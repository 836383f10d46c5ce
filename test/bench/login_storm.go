package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// stormRun is the state of one login storm.
type stormRun struct {
	*bench
	populated *populatedServer
	srv       server    // a single node or a cluster
	nodes     []*bsmtpd // all nodes of srv
	smtpAddrs []string  // the nodes' SMTP listeners
	prefix    string    // prefix of the measurement names
	duration  time.Duration
	loginAt   []time.Time // login time, by account index

	mu           sync.Mutex     // guards the fields below
	firstByteAt  []time.Time    // time of the first byte at the customer's server, by account index
	lastDelivery time.Time      // when the latest message finished arriving
	servedByNode map[string]int // customers served, by node IP address

	served atomic.Int64
}

func newStormRun(b *bench, c *populatedServer, srv server, nodes ...*bsmtpd) *stormRun {
	r := &stormRun{bench: b, populated: c, srv: srv, nodes: nodes, servedByNode: map[string]int{}, duration: time.Duration(c.accounts) * time.Minute / 100_000}
	r.loginAt, r.firstByteAt = make([]time.Time, c.accounts), make([]time.Time, c.accounts)
	r.prefix = fmt.Sprintf("storm of %s logins: ", formatNumber(float64(c.accounts)))
	if len(nodes) > 1 {
		r.prefix = fmt.Sprintf("storm of %s logins at %d nodes: ", formatNumber(float64(c.accounts)), len(nodes))
	}
	for _, s := range nodes {
		r.smtpAddrs = append(r.smtpAddrs, s.smtp)
	}
	return r
}

// stormInboundRate is the new mail during a storm, in messages per second: 43 million a day. It is the same for every
// build, so that a faster server does not get more load.
const stormInboundRate = 500

// loginStorm simulates the end of a power outage: all customers log in within a minute, while new mail arrives.
func loginStorm(ctx context.Context, b *bench) error {
	c := &populatedServer{newBsmtpd(b), fullOrQuick(b, b.customers, 3000)}
	defer c.stop()
	serverAddrs, err := customerAddrs(fullOrQuick(b, 1000, 50))
	if err != nil {
		return err
	}
	if err := b.startWithQueuedMail(ctx, c, nil, func(i int) string { return serverAddrs[i%len(serverAddrs)] }); err != nil {
		return err
	}
	return newStormRun(b, c, c.bsmtpd, c.bsmtpd).run(ctx, serverAddrs)
}

// loginStorm3 is loginStorm for a three-node cluster. The nodes share the CPUs that a single node has in
// loginStorm, and each applies every login and message, so a fifth of the customers is a comparable load.
func loginStorm3(ctx context.Context, b *bench) error {
	cluster := newLocalCluster(b)
	defer cluster.stop()
	serverAddrs, err := customerAddrs(fullOrQuick(b, 1000, 50))
	if err != nil {
		return err
	}
	if err := cluster.start(ctx, serverConfig{hold: true}); err != nil {
		return err
	}
	c := &populatedServer{cluster.nodes[0], fullOrQuick(b, b.customers/5, 1000)}
	if err := c.importAccounts(ctx, func(i int) string { return serverAddrs[i%len(serverAddrs)] }); err != nil {
		return err
	}
	for _, s := range cluster.nodes {
		if err := s.waitForDomain(ctx, accountDomain(c.accounts-1)); err != nil {
			return err
		}
	}
	if err := b.queueOnePerAccount(ctx, c, cluster.addrs()); err != nil {
		return err
	}
	return newStormRun(b, c, cluster, cluster.nodes...).run(ctx, serverAddrs)
}

// run starts the customer servers, logs all customers in and records the results.
func (r *stormRun) run(ctx context.Context, serverAddrs []string) error {
	defer debug.SetGCPercent(debug.SetGCPercent(800)) // the heap is small, but each collection scans thousands of stacks
	customers, err := startCustomerServers(serverAddrs, r.recordArrival, "PIPELINING", "CHUNKING")
	if err != nil {
		return err
	}
	defer customers.stop()
	maxRate, err := r.measureMaxRate(ctx)
	if err != nil {
		return err
	}
	r.add("maximum acceptance before the storm", "messages/s", maxRate, target{}, "")
	inbound := &scheduledSender{addrs: r.smtpAddrs, rate: stormInboundRate, size: 4096}
	stopInbound, err := inbound.start(ctx)
	if err != nil {
		return err
	}
	peak := watchMemory(r.srv.group(), time.Second)
	defer peak()
	waitProfile := r.profile(r.srv, 0, r.duration*9/10)
	defer waitProfile()
	serverBefore, errBefore := r.srv.group().cpu()
	generatorBefore, start := ownCPU(), time.Now()
	err = r.sendLogins(ctx)
	loginTime := time.Since(start)
	if err == nil {
		err = r.waitAllServed(ctx)
	}
	err = errors.Join(err, stopInbound())
	serverAfter, errAfter := r.srv.group().cpu()
	elapsed := time.Since(start)
	r.addLoginResults(start, loginTime)
	r.addInboundResults(inbound)
	r.addCPU("server", serverAfter-serverBefore, elapsed)
	r.addCPU("load generator", ownCPU()-generatorBefore, elapsed)
	r.add("peak memory, RSS of all nodes", "MiB", mib(peak().rss), memoryTarget(r.populated.accounts, len(r.nodes)), "")
	return errors.Join(err, errBefore, errAfter)
}

// ownCPU returns the user and system CPU time of this process, which simulates the access servers, the customers'
// servers and the senders.
func ownCPU() time.Duration {
	var u syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &u) // fails only for invalid arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// recordArrival records that a customer server received a message.
func (r *stormRun) recordArrival(a arrival) {
	i, ok := accountIndex(a.to)
	if !ok || i >= len(r.firstByteAt) {
		return
	}
	r.mu.Lock()
	if r.firstByteAt[i].IsZero() {
		r.firstByteAt[i] = a.firstByteAt
		r.servedByNode[a.clientIP]++
		r.served.Add(1)
	}
	r.lastDelivery = a.doneAt
	r.mu.Unlock()
}

// measureMaxRate returns how many messages per second the idle server accepts from 64 connections. The mail is for
// the default customer, whose queue is on hold.
func (r *stormRun) measureMaxRate(ctx context.Context) (float64, error) {
	s := &bulkSender{addrs: r.smtpAddrs, connections: 64, size: 4096, to: func(int) string { return recipient }}
	stop := make(chan struct{})
	defer time.AfterFunc(fullOrQuick(r.bench, r.duration/6, time.Second), func() { close(stop) }).Stop()
	start := time.Now()
	err := s.send(ctx, 0, math.MaxInt, stop)
	return float64(s.accepted.Load()) / time.Since(start).Seconds(), err
}

// numAccessServers is the number of simulated access servers that report logins concurrently.
const numAccessServers = 256

// sendLogins reports one login per account, spread evenly over r.duration.
func (r *stormRun) sendLogins(ctx context.Context) error {
	start := time.Now()
	var next atomic.Int64
	errs := make([]error, numAccessServers)
	var wg sync.WaitGroup
	for w := range numAccessServers {
		wg.Go(func() {
			a, err := newAccessServer(r.nodes[w%len(r.nodes)].radius)
			if err != nil {
				errs[w] = err
				return
			}
			defer a.conn.Close()
			for {
				i := int(next.Add(1)) - 1
				if i >= r.populated.accounts || ctx.Err() != nil {
					return
				}
				time.Sleep(time.Until(start.Add(r.duration * time.Duration(i) / time.Duration(r.populated.accounts))))
				if r.loginAt[i], err = a.login(ctx, accountLogin(i)); err != nil {
					errs[w] = err
					return
				}
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// stormTimeout limits the time from the last login until all customers have received their mail.
const stormTimeout = 6 * time.Minute

func (r *stormRun) waitAllServed(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stormTimeout)
	defer cancel()
	return waitUntil(ctx, 50*time.Millisecond, "all customers are served", func() (bool, error) { return r.served.Load() == int64(r.populated.accounts), nil })
}

func (r *stormRun) add(name, unit string, value float64, want target, note string) {
	r.measurements = append(r.measurements, measurement{Name: r.prefix + name, Unit: unit, Bsmtpd: []float64{value}, Target: want, Note: note})
}

func (r *stormRun) addLoginResults(start time.Time, loginTime time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var latencies []float64
	for i, first := range r.firstByteAt {
		if !first.IsZero() && !r.loginAt[i].IsZero() {
			latencies = append(latencies, first.Sub(r.loginAt[i]).Seconds()*1000)
		}
	}
	slices.Sort(latencies)
	r.add("customers served", "", float64(r.served.Load()), target{AtLeast: float64(r.populated.accounts)}, "")
	r.add("time until all logins are acknowledged", "s", loginTime.Seconds(), target{AtMost: r.duration.Seconds() * 1.05}, "")
	r.add("time from first login to last customer served", "s", r.lastDelivery.Sub(start).Seconds(), target{AtMost: r.duration.Seconds() * 65 / 60}, "")
	r.add("login to first byte, p50", "ms", quantile(latencies, 0.5), target{AtMost: 3000}, "")
	r.add("login to first byte, p99", "ms", quantile(latencies, 0.99), target{}, fmt.Sprintf("max: %s", formatNumber(quantile(latencies, 1))))
	if len(r.nodes) > 1 {
		for _, s := range r.nodes {
			r.add("served by "+s.node, "%", float64(r.servedByNode[s.ip])/float64(r.populated.accounts)*100, target{}, "")
		}
	}
}

func (r *stormRun) addInboundResults(s *scheduledSender) {
	r.add("new mail offered", "messages/s", s.rate, target{}, "")
	r.add("new mail accepted, p50", "ms", quantile(s.latencies, 0.5), target{}, "")
	r.add("new mail accepted, p99", "ms", quantile(s.latencies, 0.99), target{AtMost: 250}, fmt.Sprintf("max: %s", formatNumber(quantile(s.latencies, 1))))
	r.add("new mail deferred", "messages", float64(s.deferred), target{}, "")
}

// addCPU records the CPU time that was used for both the logins and the new mail.
func (r *stormRun) addCPU(who string, cpu, elapsed time.Duration) {
	r.add("CPU time of the "+who, "s", cpu.Seconds(), target{}, fmt.Sprintf("%.2f cores", cpu.Seconds()/elapsed.Seconds()))
}
