package main

import (
	"context"
	"errors"
	"time"
)

// spread brings mail with as many smtp-sources at once as there are addresses, with
// the sessions and messages shared among them. It gives the time to the end of the
// last.
func (l load) spread(ctx context.Context, addrs []string, count int) (time.Duration, error) {
	ends := make(chan error, len(addrs))
	began := time.Now()
	for i, addr := range addrs {
		part, n := l, share(count, len(addrs), i)
		part.sessions = share(l.sessions, len(addrs), i)
		go func() {
			_, err := part.bring(ctx, addr, n)
			ends <- err
		}()
	}
	var err error
	for range addrs {
		err = errors.Join(err, <-ends)
	}
	return time.Since(began), err
}

// share is the part of one of n.
func share(all, n, i int) int { return (all + n - 1 - i) / n }

// doors are three addresses of a server at which mail comes in: of a cluster each
// node's, of another server its one.
func doors(srv server) []string {
	if t, ok := srv.(*trio); ok {
		return t.addrs()
	}
	return []string{srv.addr(), srv.addr(), srv.addr()}
}

// spreadWarmUp is warmUp over several addresses.
func (l load) spreadWarmUp(ctx context.Context, addrs []string, atLeast time.Duration) (float64, error) {
	for count := 2 * l.sessions; ; count *= 2 {
		took, err := l.spread(ctx, addrs, count)
		if err != nil {
			return 0, err
		}
		if took >= atLeast {
			return float64(count) / took.Seconds(), nil
		}
	}
}

// accept3 is accept4k of a cluster.
func accept3(ctx context.Context, b *bench) error {
	if err := needs(smtpSource); err != nil {
		return err
	}
	a := acceptance{load: load{bench: b, sessions: 64, length: 4096}, most: 100_000}
	messageFile := func() error { _, err := b.messageFile(a.length); return err }
	speed := figure{Name: "three nodes accept 4 KiB, 64 sessions", Unit: "messages/s", Target: target{TimesPostfix: 2.8}}
	cpu := figure{Name: "CPU time per 1,000 messages, all nodes", Unit: "s"}
	err := b.turnsOf(ctx, setup{hold: true}, b.trios, func(ctx context.Context, srv server, round int) error {
		if err := messageFile(); err != nil { // before several want it
			return err
		}
		perSecond, err := a.spreadWarmUp(ctx, doors(srv), size(b, 700*time.Millisecond, 200*time.Millisecond))
		if err != nil {
			return err
		}
		n := a.count(b, perSecond)
		profiled := b.profile(srv, round, b.length())
		before, err := srv.group().cpu()
		if err != nil {
			return err
		}
		took, err := a.spread(ctx, doors(srv), n)
		if err != nil {
			return err
		}
		after, err := srv.group().cpu()
		profiled()
		speed.add(srv.name(), float64(n)/took.Seconds())
		cpu.add(srv.name(), (after-before).Seconds()/float64(n)*1000)
		return err
	})
	b.figures = append(b.figures, speed, cpu)
	return err
}

// through3 is through of a cluster.
func through3(ctx context.Context, b *bench) error {
	if err := needs(smtpSource, smtpSink); err != nil {
		return err
	}
	l := load{bench: b, sessions: 64, length: 4096}
	if _, err := b.messageFile(l.length); err != nil {
		return err
	}
	counts := map[string]int{"postfix": size(b, 5_000, 300), "bsmtpd": size(b, 15_000, 2000)} // some seconds each
	speed := figure{Name: "three nodes accept and deliver 4 KiB, 64 sessions", Unit: "messages/s", Target: target{TimesPostfix: 2}}
	cpu := figure{Name: "CPU time per 1,000 messages, all nodes", Unit: "s"}
	next, err := freeAddr()
	if err != nil {
		return err
	}
	err = b.turnsOf(ctx, setup{next: next}, b.trios, func(ctx context.Context, srv server, round int) error {
		s, err := startSink(ctx, next)
		if err != nil {
			return err
		}
		defer s.stop()
		warm := 510
		if _, err := l.spread(ctx, doors(srv), warm); err != nil {
			return err
		}
		if err := s.wait(ctx, warm); err != nil {
			return err
		}
		n := counts[srv.name()]
		profiled := b.profile(srv, round, b.length())
		before, err := srv.group().cpu()
		if err != nil {
			return err
		}
		began := time.Now()
		if _, err := l.spread(ctx, doors(srv), n); err != nil {
			return err
		}
		if err := s.wait(ctx, warm+n); err != nil {
			return err
		}
		_, _, last := s.got()
		if err := empty(ctx, srv); err != nil {
			return err
		}
		after, err := srv.group().cpu()
		profiled()
		speed.add(srv.name(), float64(n)/last.Sub(began).Seconds())
		cpu.add(srv.name(), (after-before).Seconds()/float64(n)*1000)
		return err
	})
	b.figures = append(b.figures, speed, cpu)
	return err
}
