package main

import (
	"context"
	"fmt"
	"time"
)

// clusterReport records the measurements of a cluster scenario.
type clusterReport struct{ *bench }

func (r clusterReport) add(name, unit string, value float64, want target, note string) {
	r.measurements = append(r.measurements, measurement{Name: name, Unit: unit, Bsmtpd: []float64{value}, Target: want, Note: note})
}

// addLatencies records the p50 and p99 latency from the end of data to the 250 reply, for the messages acknowledged
// between from and to.
func (r clusterReport) addLatencies(phase string, accepted []acceptedMessage, from, to time.Time) {
	ms := ackLatencies(accepted, from, to)
	note := fmt.Sprintf("%s/s; max: %s", formatNumber(float64(len(ms))/to.Sub(from).Seconds()), formatNumber(quantile(ms, 1)))
	r.add("acceptance latency "+phase+", p50", "ms", quantile(ms, 0.5), target{}, note)
	r.add("acceptance latency "+phase+", p99", "ms", quantile(ms, 0.99), target{}, "")
}

// targetZero is the target for a count that must be zero. It uses 0.5 because an AtMost of 0 means no target.
var targetZero = target{AtMost: 0.5}

// leader3 kills the leader of three nodes under load and measures the failover.
func leader3(ctx context.Context, b *bench) error {
	c, r := newLocalCluster(b), clusterReport{b}
	defer c.stop()
	if err := c.start(ctx, serverConfig{hold: true}); err != nil {
		return err
	}
	pool := newSenderPool(c.addrs(), 8, 0)
	pool.start(ctx)
	time.Sleep(fullOrQuick(b, 2*time.Second, 500*time.Millisecond)) // warm up
	phaseDuration := fullOrQuick(b, 5*time.Second, time.Second)
	before := time.Now()
	time.Sleep(phaseDuration)
	leader, err := c.leader(ctx)
	if err != nil {
		return err
	}
	killedAt := time.Now()
	c.nodes[leader].proc.kill()
	time.Sleep(phaseDuration)
	after := time.Now()
	time.Sleep(phaseDuration)
	if err := pool.stop(); err != nil {
		return err
	}
	accepted := pool.acceptedMessages()
	r.addLatencies("before the leader is killed", accepted, before, killedAt)
	r.addLatencies("during failover", accepted, killedAt, after)
	r.addLatencies("after failover", accepted, after, after.Add(phaseDuration))
	for i, s := range c.nodes {
		if i == leader {
			continue
		}
		if recovery := timeToFirstAccept(accepted, i, killedAt); recovery > 0 {
			r.add("leader killed: time until "+s.node+" accepts a new message", "s", recovery.Seconds(), target{AtMost: 3}, "")
		} else {
			return fmt.Errorf("%s accepted no mail after the leader was killed", s.node)
		}
	}
	r.add("leader killed: messages not accepted after one attempt per node", "", float64(pool.failedRounds), target{},
		fmt.Sprintf("%s; connections lost: %d (%d with the message's outcome unknown)", pool.formatDeferrals(), pool.connErrors, pool.unknown))
	if err := c.nodes[leader].launch(ctx); err != nil {
		return err
	}
	for _, s := range c.nodes {
		if err := waitUntil(ctx, 20*time.Millisecond, s.node+" is ready", func() (bool, error) { return s.isReady(ctx), nil }); err != nil {
			return err
		}
		if err := r.checkStored(ctx, "leader killed: ", s, accepted); err != nil {
			return err
		}
	}
	return nil
}

// checkStored records how many acknowledged messages are missing from the queues of node s.
func (r clusterReport) checkStored(ctx context.Context, prefix string, s *bsmtpd, accepted []acceptedMessage) error {
	stored, duplicates, err := s.queuedSenders(ctx)
	if err != nil {
		return err
	}
	lost := 0
	for _, m := range accepted {
		if !stored[m.name] {
			lost++
		}
	}
	r.add(prefix+"acknowledged but missing on "+s.node, "messages", float64(lost), targetZero,
		fmt.Sprintf("total: %d; duplicates: %d", len(accepted), duplicates))
	return nil
}

// timeToFirstAccept returns how long after since the given server first acknowledged a message that was sent after
// since. It returns 0 if there is no such message.
func timeToFirstAccept(accepted []acceptedMessage, serverIndex int, since time.Time) time.Duration {
	var first time.Duration
	for _, m := range accepted {
		// If the message was tried at another server first, sentAt is the time of the attempt at this server.
		if d := m.ackedAt.Sub(since); m.serverIndex == serverIndex && m.sentAt.After(since) && (first == 0 || d < first) {
			first = d
		}
	}
	return first
}

// join3 measures a third node joining two nodes that have a large queue.
func join3(ctx context.Context, b *bench) error {
	c, r := newLocalCluster(b), clusterReport{b}
	c.initialNodes = 2
	defer c.stop()
	cfg := serverConfig{hold: true}
	if err := c.start(ctx, cfg); err != nil {
		return err
	}
	n := fullOrQuick(b, 2*b.customers, 3000)
	f := &bulkSender{addrs: c.addrs(), connections: 64, size: 4096, to: func(int) string { return recipient }}
	start := time.Now()
	if err := f.send(ctx, 0, n, nil); err != nil {
		return err
	}
	b.logf("    two nodes hold %d messages after %s", n, time.Since(start).Round(time.Second))
	pool := newSenderPool(c.addrs(), 4, 10*time.Millisecond)
	pool.start(ctx)
	time.Sleep(fullOrQuick(b, 2*time.Second, 500*time.Millisecond))
	before := time.Now()
	time.Sleep(fullOrQuick(b, 5*time.Second, time.Second))
	s, err := c.prepareNode(ctx, cfg)
	if err != nil {
		return err
	}
	joinStart := time.Now()
	if err := c.startNode(ctx, s); err != nil {
		return err
	}
	joinEnd := time.Now()
	if err := pool.stop(); err != nil {
		return err
	}
	accepted := pool.acceptedMessages()
	r.add(fmt.Sprintf("a third node joins two with %s messages of 4 KiB: time until it is a ready voter", formatNumber(float64(n))), "s", joinEnd.Sub(joinStart).Seconds(), target{}, "")
	r.addLatencies("before the join", accepted, before, joinStart)
	r.addLatencies("during the join", accepted, joinStart, joinEnd)
	var missing int
	// The latest messages may still be replicating.
	err = waitUntil(ctx, 20*time.Millisecond, "the new node has all messages", func() (bool, error) {
		q, err := s.queued(ctx)
		missing = n + len(accepted) - q
		return missing == 0, err
	})
	r.add("after the join: messages missing on the new node", "messages", float64(missing), targetZero, "")
	return err
}

// rolling3 measures a rolling restart of three nodes under load.
func rolling3(ctx context.Context, b *bench) error {
	c, r := newLocalCluster(b), clusterReport{b}
	defer c.stop()
	if err := c.start(ctx, serverConfig{hold: true}); err != nil {
		return err
	}
	pool := newSenderPool(c.addrs(), 8, 5*time.Millisecond)
	pool.start(ctx)
	time.Sleep(fullOrQuick(b, 2*time.Second, 500*time.Millisecond))
	before := time.Now()
	time.Sleep(fullOrQuick(b, 5*time.Second, time.Second))
	restartStart := time.Now()
	var elapsed []float64
	for _, s := range c.nodes {
		start := time.Now()
		s.proc.stop(time.Minute)
		if err := s.launch(ctx); err != nil {
			return err
		}
		if err := waitUntil(ctx, 20*time.Millisecond, s.node+" is ready", func() (bool, error) { return s.isReady(ctx), nil }); err != nil {
			return err
		}
		elapsed = append(elapsed, time.Since(start).Seconds())
	}
	restartEnd := time.Now()
	time.Sleep(fullOrQuick(b, 3*time.Second, 500*time.Millisecond))
	if err := pool.stop(); err != nil {
		return err
	}
	accepted := pool.acceptedMessages()
	r.measurements = append(r.measurements, measurement{Name: "rolling restart: time from SIGTERM to ready, per node", Unit: "s", Bsmtpd: elapsed})
	r.add("rolling restart: messages not accepted after one attempt per node", "messages", float64(pool.failedRounds), targetZero,
		fmt.Sprintf("total: %d; %s; connections refused or lost: %d (%d with the message's outcome unknown)", len(accepted), pool.formatDeferrals(), pool.connErrors, pool.unknown))
	r.addLatencies("before the rolling restart", accepted, before, restartStart)
	r.addLatencies("during the rolling restart", accepted, restartStart, restartEnd)
	maxLatency := time.Duration(0)
	for _, m := range accepted {
		maxLatency = max(maxLatency, m.ackedAt.Sub(m.startedAt))
	}
	r.add("rolling restart: maximum acceptance latency, including retries", "s", maxLatency.Seconds(), target{}, "")
	return r.checkStored(ctx, "rolling restart: ", c.nodes[0], accepted)
}

// roundtrip measures the latency of single messages, and the CPU use of an idle cluster.
func roundtrip(ctx context.Context, b *bench) error {
	r, n := clusterReport{b}, fullOrQuick(b, 200, 20)
	standalone := newBsmtpd(b)
	err := b.withServer(ctx, standalone, serverConfig{hold: true}, func() error { return r.measureLatency(ctx, "a standalone node", standalone.smtp, n) })
	if err != nil {
		return err
	}
	c := newLocalCluster(b)
	return b.withServer(ctx, c, serverConfig{hold: true}, func() error {
		leader, err := c.leader(ctx)
		if err != nil {
			return err
		}
		follower := (leader + 1) % len(c.nodes)
		if err := r.measureLatency(ctx, "the leader of three nodes", c.nodes[leader].smtp, n); err != nil {
			return err
		}
		if err := r.measureLatency(ctx, "a follower", c.nodes[follower].smtp, n); err != nil {
			return err
		}
		before, err := c.procs.cpu()
		if err != nil {
			return err
		}
		idle := fullOrQuick(b, 20*time.Second, time.Second)
		time.Sleep(idle)
		after, err := c.procs.cpu()
		r.add("idle: total CPU time of three nodes, per minute", "s", (after-before).Seconds()*60/idle.Seconds(), target{AtMost: 1}, "")
		return err
	})
}

// measureLatency sends n messages one at a time, with pauses, and records their acceptance latency.
func (r clusterReport) measureLatency(ctx context.Context, label, addr string, n int) error {
	pool := newSenderPool([]string{addr}, 1, 20*time.Millisecond)
	pool.maxMessages = n
	pool.start(ctx)
	pool.wg.Wait()
	if err := pool.stop(); err != nil {
		return err
	}
	ms := ackLatencies(pool.acceptedMessages(), time.Time{}, time.Now())
	if len(ms) < n {
		return fmt.Errorf("%s accepted %d of %d messages", label, len(ms), n)
	}
	r.add("one message at a time, acceptance latency on "+label+", p50", "ms", quantile(ms, 0.5), target{}, fmt.Sprintf("p99: %s", formatNumber(quantile(ms, 0.99))))
	return nil
}
