package main

import (
	"context"
	"fmt"
	"time"
)

// report3 collects the figures of one scenario about a cluster.
type report3 struct{ *bench }

func (r report3) add(name, unit string, value float64, want target, note string) {
	r.figures = append(r.figures, figure{Name: name, Unit: unit, Bsmtpd: []float64{value}, Target: want, Note: note})
}

// latencies of messages that were done in a time, from the end of the text to its 250.
func (r report3) latencies(when string, all []placed, from, to time.Time) {
	w := waits(all, from, to)
	note := fmt.Sprintf("%s/s; max: %s", number(float64(len(w))/to.Sub(from).Seconds()), number(quantile(w, 1)))
	r.add("acceptance latency "+when+", p50", "ms", quantile(w, 0.5), target{}, note)
	r.add("acceptance latency "+when+", p99", "ms", quantile(w, 0.99), target{}, "")
}

// zero is the target of what must not happen: less than one.
var zero = target{AtMost: 0.5}

// leader3 takes the leader away under load.
func leader3(ctx context.Context, b *bench) error {
	t, r := newTrio(b), report3{b}
	defer t.stop()
	if err := t.start(ctx, setup{hold: true}); err != nil {
		return err
	}
	k := newCouriers(t.addrs(), 8, 0)
	k.start(ctx)
	time.Sleep(size(b, 2*time.Second, 500*time.Millisecond)) // until it is in its stride
	steady := size(b, 5*time.Second, time.Second)
	before := time.Now()
	time.Sleep(steady)
	first, err := t.leader(ctx)
	if err != nil {
		return err
	}
	killed := time.Now()
	t.nodes[first].run.kill()
	time.Sleep(steady)
	after := time.Now()
	time.Sleep(steady)
	if err := k.stop(); err != nil {
		return err
	}
	all := k.taken()
	r.latencies("before the leader is killed", all, before, killed)
	r.latencies("during failover", all, killed, after)
	r.latencies("after failover", all, after, after.Add(steady))
	for i, s := range t.nodes {
		if i == first {
			continue
		}
		if again := firstAfter(all, i, killed); again > 0 {
			r.add("leader killed: time until "+s.node+" accepts a new message", "s", again.Seconds(), target{AtMost: 3}, "")
		} else {
			return fmt.Errorf("%s accepted no mail after the leader was killed", s.node)
		}
	}
	r.add("leader killed: messages not accepted after one attempt per node", "", float64(k.unplaced), target{},
		fmt.Sprintf("%s; connections lost: %d (%d with the message's outcome unknown)", k.laterText(), k.refused, k.unsure))
	if err := t.nodes[first].launch(ctx); err != nil {
		return err
	}
	for _, s := range t.nodes {
		if err := until(ctx, 20*time.Millisecond, s.node+" is ready", func() (bool, error) { return s.ready(ctx), nil }); err != nil {
			return err
		}
		if err := r.audit(ctx, "leader killed: ", s, all); err != nil {
			return err
		}
	}
	return nil
}

// audit compares what was acknowledged with what a node has queued.
func (r report3) audit(ctx context.Context, what string, s *bsmtpd, all []placed) error {
	stored, twice, err := s.stored(ctx)
	if err != nil {
		return err
	}
	lost := 0
	for _, p := range all {
		if !stored[p.name] {
			lost++
		}
	}
	r.add(what+"acknowledged but missing on "+s.node, "messages", float64(lost), zero,
		fmt.Sprintf("total: %d; duplicates: %d", len(all), twice))
	return nil
}

// firstAfter is the time from a moment to the end of the first message at a server that
// began after it; 0: there is none.
func firstAfter(all []placed, at int, moment time.Time) time.Duration {
	var first time.Duration
	for _, p := range all {
		// A message that was tried elsewhere before has its own dot at this server.
		if d := p.done.Sub(moment); p.at == at && p.dot.After(moment) && (first == 0 || d < first) {
			first = d
		}
	}
	return first
}

// join3 lets a node join two that hold much.
func join3(ctx context.Context, b *bench) error {
	t, r := newTrio(b), report3{b}
	t.count = 2
	defer t.stop()
	want := setup{hold: true}
	if err := t.start(ctx, want); err != nil {
		return err
	}
	n := size(b, 2*b.crowd, 3000)
	f := &fill{addrs: t.addrs(), connections: 64, length: 4096, to: func(int) string { return recipient }}
	began := time.Now()
	if err := f.bring(ctx, 0, n, nil); err != nil {
		return err
	}
	b.say("    two nodes hold %d messages after %s", n, time.Since(began).Round(time.Second))
	k := newCouriers(t.addrs(), 4, 10*time.Millisecond)
	k.start(ctx)
	time.Sleep(size(b, 2*time.Second, 500*time.Millisecond))
	before := time.Now()
	time.Sleep(size(b, 5*time.Second, time.Second))
	s, err := t.prepare(ctx, want)
	if err != nil {
		return err
	}
	joining := time.Now()
	if err := t.begin(ctx, s); err != nil {
		return err
	}
	joined := time.Now()
	if err := k.stop(); err != nil {
		return err
	}
	all := k.taken()
	r.add(fmt.Sprintf("a third node joins two with %s messages of 4 KiB: time until it is a ready voter", number(float64(n))), "s", joined.Sub(joining).Seconds(), target{}, "")
	r.latencies("before the join", all, before, joining)
	r.latencies("during the join", all, joining, joined)
	var missing int
	err = until(ctx, 20*time.Millisecond, "the new node has all messages", func() (bool, error) { // the last may be on their way
		q, err := s.queued(ctx)
		missing = n + len(all) - q
		return missing == 0, err
	})
	r.add("after the join: messages missing on the new node", "messages", float64(missing), zero, "")
	return err
}

// rolling3 restarts one node after the other.
func rolling3(ctx context.Context, b *bench) error {
	t, r := newTrio(b), report3{b}
	defer t.stop()
	if err := t.start(ctx, setup{hold: true}); err != nil {
		return err
	}
	k := newCouriers(t.addrs(), 8, 5*time.Millisecond)
	k.start(ctx)
	time.Sleep(size(b, 2*time.Second, 500*time.Millisecond))
	before := time.Now()
	time.Sleep(size(b, 5*time.Second, time.Second))
	rolling := time.Now()
	var took []float64
	for _, s := range t.nodes {
		began := time.Now()
		s.run.end(time.Minute)
		if err := s.launch(ctx); err != nil {
			return err
		}
		if err := until(ctx, 20*time.Millisecond, s.node+" is ready", func() (bool, error) { return s.ready(ctx), nil }); err != nil {
			return err
		}
		took = append(took, time.Since(began).Seconds())
	}
	rolled := time.Now()
	time.Sleep(size(b, 3*time.Second, 500*time.Millisecond))
	if err := k.stop(); err != nil {
		return err
	}
	all := k.taken()
	r.figures = append(r.figures, figure{Name: "rolling restart: time from SIGTERM to ready, per node", Unit: "s", Bsmtpd: took})
	r.add("rolling restart: messages not accepted after one attempt per node", "messages", float64(k.unplaced), zero,
		fmt.Sprintf("total: %d; %s; connections refused or lost: %d (%d with the message's outcome unknown)", len(all), k.laterText(), k.refused, k.unsure))
	r.latencies("before the rolling restart", all, before, rolling)
	r.latencies("during the rolling restart", all, rolling, rolled)
	longest := time.Duration(0)
	for _, p := range all {
		longest = max(longest, p.done.Sub(p.began))
	}
	r.add("rolling restart: maximum acceptance latency, including retries", "s", longest.Seconds(), target{}, "")
	return r.audit(ctx, "rolling restart: ", t.nodes[0], all)
}

// roundtrip looks at one message at a time, and at what doing nothing costs.
func roundtrip(ctx context.Context, b *bench) error {
	r, n := report3{b}, size(b, 200, 20)
	alone := newBsmtpd(b)
	err := b.turn(ctx, alone, setup{hold: true}, func() error { return r.one(ctx, "a standalone node", alone.smtp, n) })
	if err != nil {
		return err
	}
	t := newTrio(b)
	return b.turn(ctx, t, setup{hold: true}, func() error {
		first, err := t.leader(ctx)
		if err != nil {
			return err
		}
		follower := (first + 1) % len(t.nodes)
		if err := r.one(ctx, "the leader of three nodes", t.nodes[first].smtp, n); err != nil {
			return err
		}
		if err := r.one(ctx, "a follower", t.nodes[follower].smtp, n); err != nil {
			return err
		}
		before, err := t.all.cpu()
		if err != nil {
			return err
		}
		idle := size(b, 20*time.Second, time.Second)
		time.Sleep(idle)
		after, err := t.all.cpu()
		r.add("idle: total CPU time of three nodes, per minute", "s", (after-before).Seconds()*60/idle.Seconds(), target{}, "")
		return err
	})
}

// one brings one message after the other, with pauses.
func (r report3) one(ctx context.Context, where, addr string, n int) error {
	k := newCouriers([]string{addr}, 1, 20*time.Millisecond)
	k.most = n
	k.start(ctx)
	k.wg.Wait()
	if err := k.stop(); err != nil {
		return err
	}
	w := waits(k.taken(), time.Time{}, time.Now())
	if len(w) < n {
		return fmt.Errorf("%s accepted %d of %d messages", where, len(w), n)
	}
	r.add("one message at a time, acceptance latency on "+where+", p50", "ms", quantile(w, 0.5), target{}, fmt.Sprintf("p99: %s", number(quantile(w, 0.99))))
	return nil
}
