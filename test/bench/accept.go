package main

import (
	"context"
	"time"
)

// acceptance is a scenario in which mail comes in and nothing goes out.
type acceptance struct {
	load
	most   int // messages in a round
	target target
	setup  setup
}

func accept4k(ctx context.Context, b *bench) error {
	return b.accept(ctx, acceptance{load: load{bench: b, sessions: 64, length: 4096}, most: 100_000, target: target{TimesPostfix: 5.5}}, "accept 4 KiB, 64 sessions", target{PartPostfix: 1. / 9})
}

// accept4kFiltered brings mail to a customer who has the filter.
func accept4kFiltered(ctx context.Context, b *bench) error {
	a, done, err := b.strangers()
	if err != nil {
		return err
	}
	defer done()
	return b.accept(ctx, a, "accept and filter 4 KiB, 64 sessions", target{PartPostfix: 1. / 4})
}

// strangers bring letters that differ. All stages that are part of the program look at them, but
// for the greylist, which would let all wait for five minutes. done ends the name server.
func (b *bench) strangers() (a acceptance, done func(), err error) {
	names, err := newNameServer(nil)
	if err != nil {
		return a, nil, err
	}
	different, err := letters(names.secret, size(b, 3000, 100), 4096)
	if err != nil {
		names.close()
		return a, nil, err
	}
	return acceptance{load: load{bench: b, sessions: 64, length: 4096, letters: different}, most: 100_000, target: target{TimesPostfix: 3.5},
		setup: setup{filtered: true, settings: map[string]any{
			"filter.ask.resolver": []string{names.addr()}, "filter.trusted": []string{}, "filter.defaults": []string{"greylist=off"},
			"filter.connections": 0, "filter.messages": 0,
		}}}, names.close, nil
}

func accept64k(ctx context.Context, b *bench) error {
	return b.accept(ctx, acceptance{load: load{bench: b, sessions: 16, length: 64 << 10}, most: 20_000, target: target{TimesPostfix: 3}}, "accept 64 KiB, 16 sessions", target{PartPostfix: 1. / 5})
}

func accept1m(ctx context.Context, b *bench) error {
	return b.accept(ctx, acceptance{load: load{bench: b, sessions: 16, length: 1 << 20}, most: 1500, target: target{TimesPostfix: 1.5}}, "accept 1 MiB, 16 sessions", target{})
}

// length of a measured round; runs of less than two seconds scatter widely.
func (b *bench) length() time.Duration { return size(b, 5*time.Second, 500*time.Millisecond) }

// count is how many messages fill a round at a speed.
func (a acceptance) count(b *bench, perSecond float64) int {
	return max(2*a.sessions, min(a.most, int(perSecond*b.length().Seconds())))
}

func (b *bench) accept(ctx context.Context, a acceptance, name string, cpuTarget target) error {
	if err := needs(smtpSource); err != nil {
		return err
	}
	a.setup.hold = true
	speed := figure{Name: name, Unit: "messages/s", Target: a.target}
	cpu := figure{Name: "CPU time per 1,000 messages", Unit: "s", Target: cpuTarget}
	err := b.turns(ctx, a.setup, func(ctx context.Context, srv server, round int) error {
		perSecond, seconds, err := a.round(ctx, srv, round)
		if err == nil {
			speed.add(srv.name(), perSecond)
			cpu.add(srv.name(), seconds)
		}
		return err
	})
	b.figures = append(b.figures, speed, cpu)
	return err
}

// round warms a server up and measures it: messages a second, and CPU seconds for 1,000 of them.
func (a acceptance) round(ctx context.Context, srv server, round int) (speed, cpu float64, err error) {
	b := a.bench
	perSecond, err := a.warmUp(ctx, srv.addr(), size(b, 700*time.Millisecond, 200*time.Millisecond))
	if err != nil {
		return 0, 0, err
	}
	n := a.count(b, perSecond)
	defer b.profile(srv, round, b.length())()
	before, err := srv.group().cpu()
	if err != nil {
		return 0, 0, err
	}
	took, err := a.bring(ctx, srv.addr(), n)
	if err != nil {
		return 0, 0, err
	}
	after, err := srv.group().cpu()
	return float64(n) / took.Seconds(), (after - before).Seconds() / float64(n) * 1000, err
}

// memory256 looks at the memory of all processes while 256 sessions are at work.
func memory256(ctx context.Context, b *bench) error {
	if err := needs(smtpSource); err != nil {
		return err
	}
	a := acceptance{load: load{bench: b, sessions: 256, length: 4096}, most: 100_000, target: target{}}
	f := figure{Name: "peak memory with 256 sessions, PSS of all processes", Unit: "MiB", Target: target{PartPostfix: 1. / 3}}
	err := b.turns(ctx, setup{hold: true}, func(ctx context.Context, srv server, _ int) error {
		perSecond, err := a.warmUp(ctx, srv.addr(), size(b, 700*time.Millisecond, 200*time.Millisecond))
		if err != nil {
			return err
		}
		most := watchMemory(srv.group(), 500*time.Millisecond)
		defer most()
		_, err = a.bring(ctx, srv.addr(), a.count(b, perSecond))
		f.add(srv.name(), mib(most().pss))
		return err
	})
	b.figures = append(b.figures, f)
	return err
}

func mib(bytes int64) float64 { return float64(bytes) / (1 << 20) }
