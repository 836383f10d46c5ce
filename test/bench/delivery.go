package main

import (
	"context"
	"fmt"
	"time"
)

// deliver4k measures end-to-end throughput, from the first inbound connection until the last message reaches the
// customer's server.
func deliver4k(ctx context.Context, b *bench) error {
	if err := requireFiles(smtpSource, smtpSink); err != nil {
		return err
	}
	l := load{bench: b, sessions: 64, size: 4096}
	counts := map[string]int{"postfix": fullOrQuick(b, 5_000, 300), "bsmtpd": fullOrQuick(b, 40_000, 2000)} // over ten seconds per server
	rate := measurement{Name: "accept and deliver 4 KiB, 64 sessions", Unit: "messages/s", Target: target{TimesPostfix: 8}}
	cpu := measurement{Name: "CPU time per 1,000 messages", Unit: "s"}
	sinkAddr, err := freeAddr()
	if err != nil {
		return err
	}
	err = b.runRounds(ctx, serverConfig{route: sinkAddr}, func(ctx context.Context, srv server, round int) error {
		s, err := startSink(ctx, sinkAddr)
		if err != nil {
			return err
		}
		defer s.stop()
		warmUpCount := 500
		if _, err := l.send(ctx, srv.addr(), warmUpCount); err != nil {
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
		if _, err := l.send(ctx, srv.addr(), n); err != nil {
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

// waitEmpty waits until nothing is queued.
func waitEmpty(ctx context.Context, srv server) error {
	return waitUntil(ctx, 50*time.Millisecond, "the queue is empty", func() (bool, error) {
		n, err := srv.queued(ctx)
		return n == 0, err
	})
}

// drain measures how fast one customer's backlog is delivered once their server is up. Delivery is triggered with
// "postqueue -f" for Postfix, and through the API for bsmtpd.
func drain(ctx context.Context, b *bench) error {
	if err := requireFiles(smtpSource, smtpSink); err != nil {
		return err
	}
	n := fullOrQuick(b, 20_000, 1000)
	rate := measurement{Name: fmt.Sprintf("drain %s queued messages, timed from the trigger", formatNumber(float64(n))), Unit: "messages/s", Target: target{TimesPostfix: 5}}
	first := measurement{Name: "first message after the trigger", Unit: "ms", Target: target{AtMost: 20}}
	sinkAddr, err := freeAddr()
	if err != nil {
		return err
	}
	err = b.runRounds(ctx, serverConfig{route: sinkAddr}, func(ctx context.Context, srv server, round int) error {
		if err := queueMessages(ctx, srv, load{bench: b, sessions: 16, size: 4096}, n); err != nil {
			return err
		}
		s, err := startSink(ctx, sinkAddr)
		if err != nil {
			return err
		}
		defer s.stop()
		time.Sleep(2 * time.Second)
		waitProfile := b.profile(srv, round, 2*time.Second)
		start := time.Now()
		if err := srv.flush(ctx); err != nil {
			return err
		}
		if err := s.wait(ctx, n); err != nil {
			return err
		}
		_, firstAt, last := s.received()
		waitProfile()
		rate.add(srv.name(), float64(n)/last.Sub(start).Seconds())
		first.add(srv.name(), firstAt.Sub(start).Seconds()*1000)
		return waitEmpty(ctx, srv)
	})
	b.measurements = append(b.measurements, rate, first)
	return err
}

// queueMessages queues n messages for a customer whose server is down.
func queueMessages(ctx context.Context, srv server, l load, n int) error {
	if _, err := l.send(ctx, srv.addr(), n); err != nil {
		return err
	}
	return waitDeferred(ctx, srv, n)
}

// waitIdle waits until no delivery is in progress.
func waitIdle(ctx context.Context, srv server) error {
	return waitUntil(ctx, 200*time.Millisecond, "nothing is being delivered", func() (bool, error) { return srv.isIdle(ctx) })
}

// waitDeferred waits until no delivery is in progress, and returns an error unless n messages are then queued.
func waitDeferred(ctx context.Context, srv server, n int) error {
	if err := waitIdle(ctx, srv); err != nil {
		return err
	}
	if got, err := srv.queued(ctx); err != nil || got != n {
		return fmt.Errorf("%d messages are queued, want %d: %w", got, n, err)
	}
	return nil
}
