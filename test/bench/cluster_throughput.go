package main

import (
	"context"
	"errors"
	"time"
)

// sendAcross runs one smtp-source per address concurrently, dividing the sessions and messages among them. It
// returns the time until the last one finishes.
func (l load) sendAcross(ctx context.Context, addrs []string, count int) (time.Duration, error) {
	errs := make(chan error, len(addrs))
	start := time.Now()
	for i, addr := range addrs {
		part, n := l, share(count, len(addrs), i)
		part.sessions = share(l.sessions, len(addrs), i)
		go func() {
			_, err := part.send(ctx, addr, n)
			errs <- err
		}()
	}
	var err error
	for range addrs {
		err = errors.Join(err, <-errs)
	}
	return time.Since(start), err
}

// share returns the size of part i when total is divided into n nearly equal parts.
func share(total, n, i int) int { return (total + n - 1 - i) / n }

// smtpAddrs returns three SMTP addresses of srv: one per node for a cluster, and otherwise the same address three
// times.
func smtpAddrs(srv server) []string {
	if c, ok := srv.(*localCluster); ok {
		return c.addrs()
	}
	return []string{srv.addr(), srv.addr(), srv.addr()}
}

// warmUpAcross is warmUp over several addresses.
func (l load) warmUpAcross(ctx context.Context, addrs []string, minDuration time.Duration) (float64, error) {
	for count := 2 * l.sessions; ; count *= 2 {
		elapsed, err := l.sendAcross(ctx, addrs, count)
		if err != nil {
			return 0, err
		}
		if elapsed >= minDuration {
			return float64(count) / elapsed.Seconds(), nil
		}
	}
}

// accept3 is accept4k for a three-node cluster.
func accept3(ctx context.Context, b *bench) error {
	if err := requireFiles(smtpSource); err != nil {
		return err
	}
	a := acceptScenario{bench: b, sessions: 64, size: 4096, maxMessages: 100_000}
	messageFile := func() error { _, err := b.messageFile(a.size); return err }
	rate := measurement{Name: "three nodes accept 4 KiB, 64 sessions", Unit: "messages/s", Target: target{TimesPostfix: 2.8}}
	cpu := measurement{Name: "CPU time per 1,000 messages, all nodes", Unit: "s", Target: target{FractionOfPostfix: 1 / 3.5}}
	err := b.runRoundsWith(ctx, serverConfig{hold: true}, b.clusterServers, func(ctx context.Context, srv server, round int) error {
		if err := messageFile(); err != nil { // create the file before concurrent senders race to do so
			return err
		}
		perSecond, err := a.warmUpAcross(ctx, smtpAddrs(srv), fullOrQuick(b, 700*time.Millisecond, 200*time.Millisecond))
		if err != nil {
			return err
		}
		n := a.messageCount(b, perSecond)
		waitProfile := b.profile(srv, round, b.roundDuration())
		before, err := srv.group().cpu()
		if err != nil {
			return err
		}
		elapsed, err := a.sendAcross(ctx, smtpAddrs(srv), n)
		if err != nil {
			return err
		}
		after, err := srv.group().cpu()
		waitProfile()
		rate.add(srv.name(), float64(n)/elapsed.Seconds())
		cpu.add(srv.name(), (after-before).Seconds()/float64(n)*1000)
		return err
	})
	b.measurements = append(b.measurements, rate, cpu)
	return err
}

// deliver3 is deliver4k for a three-node cluster.
func deliver3(ctx context.Context, b *bench) error {
	if err := requireFiles(smtpSource, smtpSink); err != nil {
		return err
	}
	l := load{bench: b, sessions: 64, size: 4096}
	if _, err := b.messageFile(l.size); err != nil {
		return err
	}
	counts := map[string]int{"postfix": fullOrQuick(b, 5_000, 300), "bsmtpd": fullOrQuick(b, 15_000, 2000)} // a few seconds per server
	rate := measurement{Name: "three nodes accept and deliver 4 KiB, 64 sessions", Unit: "messages/s", Target: target{TimesPostfix: 2}}
	cpu := measurement{Name: "CPU time per 1,000 messages, all nodes", Unit: "s"}
	sinkAddr, err := freeAddr()
	if err != nil {
		return err
	}
	err = b.runRoundsWith(ctx, serverConfig{route: sinkAddr}, b.clusterServers, func(ctx context.Context, srv server, round int) error {
		s, err := startSink(ctx, sinkAddr)
		if err != nil {
			return err
		}
		defer s.stop()
		warmUpCount := 510
		if _, err := l.sendAcross(ctx, smtpAddrs(srv), warmUpCount); err != nil {
			return err
		}
		if err := s.wait(ctx, warmUpCount); err != nil {
			return err
		}
		n := counts[srv.name()]
		waitProfile := b.profile(srv, round, b.roundDuration())
		before, err := srv.group().cpu()
		if err != nil {
			return err
		}
		start := time.Now()
		if _, err := l.sendAcross(ctx, smtpAddrs(srv), n); err != nil {
			return err
		}
		if err := s.wait(ctx, warmUpCount+n); err != nil {
			return err
		}
		_, _, last := s.received()
		if err := waitEmpty(ctx, srv); err != nil {
			return err
		}
		after, err := srv.group().cpu()
		waitProfile()
		rate.add(srv.name(), float64(n)/last.Sub(start).Seconds())
		cpu.add(srv.name(), (after-before).Seconds()/float64(n)*1000)
		return err
	})
	b.measurements = append(b.measurements, rate, cpu)
	return err
}
