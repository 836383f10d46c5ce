package main

import (
	"context"
	"fmt"
	"time"
)

// acceptScenario is a scenario in which the server accepts mail but does not deliver it.
type acceptScenario struct {
	load
	minMessages int // minimum number of messages per round
	maxMessages int // maximum number of messages per round
	target      target
	setup       serverConfig
	timesFloor  float64 // target for the CPU time relative to the floor; 0 omits that server
}

func accept4k(ctx context.Context, b *bench) error {
	return b.measureAccept(ctx, acceptScenario{bench: b, sessions: 64, size: 4096, maxMessages: 100_000, target: target{TimesPostfix: 6}, timesFloor: 1.7}, "accept 4 KiB, 64 sessions", target{})
}

// accept4kFiltered measures the acceptance of mail for a customer with filtering enabled.
func accept4kFiltered(ctx context.Context, b *bench) error {
	a, cleanup, err := b.filteredScenario()
	if err != nil {
		return err
	}
	defer cleanup()
	return b.measureAccept(ctx, a, "accept and filter 4 KiB, 64 sessions", target{FractionOfPostfix: 1 / 4.5})
}

// filteredScenario returns a scenario that sends varied messages through the filter. All built-in stages run except
// greylisting, which would defer every message for five minutes. cleanup stops the scenario's name server.
func (b *bench) filteredScenario() (a acceptScenario, cleanup func(), err error) {
	dns, err := newNameServer(nil)
	if err != nil {
		return a, nil, err
	}
	messages, err := variedMessages(dns.dkimKey, fullOrQuick(b, 3000, 100), 4096)
	if err != nil {
		dns.close()
		return a, nil, err
	}
	return acceptScenario{bench: b, sessions: 64, size: 4096, messages: messages, maxMessages: 100_000, target: target{TimesPostfix: 4},
		setup: serverConfig{filtered: true, settings: map[string]any{
			"filter.lookups.resolver": []string{dns.addr()}, "filter.trusted_networks": []string{}, "filter.defaults": []string{"greylist=off"},
			"filter.connection_rate_limit": 0, "filter.message_rate_limit": 0,
		}}}, dns.close, nil
}

func accept64k(ctx context.Context, b *bench) error {
	return b.measureAccept(ctx, acceptScenario{bench: b, sessions: 16, size: 64 << 10, maxMessages: 20_000, target: target{TimesPostfix: 3}}, "accept 64 KiB, 16 sessions", target{FractionOfPostfix: 1. / 6})
}

func accept1m(ctx context.Context, b *bench) error {
	return b.measureAccept(ctx, acceptScenario{bench: b, sessions: 16, size: 1 << 20, maxMessages: 1500, target: target{TimesPostfix: 1.5}}, "accept 1 MiB, 16 sessions", target{FractionOfPostfix: 1. / 6})
}

// roundDuration returns the intended length of a measured round. The results of rounds shorter than two seconds
// vary widely.
func (b *bench) roundDuration() time.Duration {
	return fullOrQuick(b, 5*time.Second, 500*time.Millisecond)
}

// messageCount returns the number of messages that fill one round at the given rate.
func (a acceptScenario) messageCount(b *bench, perSecond float64) int {
	return max(2*a.sessions, a.minMessages, min(a.maxMessages, int(perSecond*b.roundDuration().Seconds())))
}

func (b *bench) measureAccept(ctx context.Context, a acceptScenario, name string, cpuTarget target) error {
	if err := requireFiles(smtpSource); err != nil {
		return err
	}
	a.setup.hold = true
	rate := measurement{Name: name, Unit: "messages/s", Target: a.target}
	cpu := measurement{Name: "CPU time per 1,000 messages", Unit: "s", Target: cpuTarget}
	servers := b.acceptServers
	if a.timesFloor > 0 {
		servers = func() []server { return append(b.acceptServers(), &floor{}) }
	}
	err := b.runRoundsWith(ctx, a.setup, servers, func(ctx context.Context, srv server, round int) error {
		perSecond, seconds, err := a.runRound(ctx, srv, round)
		if err == nil {
			rate.add(srv.name(), perSecond)
			cpu.add(srv.name(), seconds)
		}
		return err
	})
	b.measurements = append(b.measurements, rate, cpu)
	if a.timesFloor > 0 {
		b.measurements = append(b.measurements, floorMeasurements("bare go-smtp discards the same load", rate, cpu, a.timesFloor)...)
	}
	return err
}

// runRound warms up srv and measures one round. It returns messages per second and CPU seconds per 1,000 messages.
func (a acceptScenario) runRound(ctx context.Context, srv server, round int) (rate, cpu float64, err error) {
	b := a.bench
	perSecond, err := a.warmUp(ctx, srv.addr(), fullOrQuick(b, 700*time.Millisecond, 200*time.Millisecond))
	if err != nil {
		return 0, 0, err
	}
	n := a.messageCount(b, perSecond)
	checkQueued, err := expectQueued(ctx, srv, n)
	if err != nil {
		return 0, 0, err
	}
	defer b.profile(srv, round, b.roundDuration())()
	before, err := srv.group().cpu()
	if err != nil {
		return 0, 0, err
	}
	elapsed, err := a.send(ctx, srv.addr(), n)
	if err != nil {
		return 0, 0, err
	}
	after, err := srv.group().cpu()
	if err != nil {
		return 0, 0, err
	}
	return float64(n) / elapsed.Seconds(), (after - before).Seconds() / float64(n) * 1000, checkQueued()
}

// expectQueued returns a function that fails unless the queue of srv has since grown by exactly n messages.
func expectQueued(ctx context.Context, srv server, n int) (check func() error, err error) {
	before, err := srv.queued(ctx)
	return func() error {
		after, err := srv.queued(ctx)
		if err == nil && after-before != n {
			return fmt.Errorf("accepted %d messages, but queued %d", n, after-before)
		}
		return err
	}, err
}

// memory256 measures the peak memory of all server processes while 256 sessions send mail.
func memory256(ctx context.Context, b *bench) error {
	if err := requireFiles(smtpSource); err != nil {
		return err
	}
	a := acceptScenario{bench: b, sessions: 256, size: 4096, maxMessages: 100_000, target: target{}}
	f := measurement{Name: "peak memory with 256 sessions, PSS of all processes", Unit: "MiB", Target: target{AtMost: 70}}
	anonymous := measurement{Name: "of which allocated, not mapped from files", Unit: "MiB"}
	processes := measurement{Name: "peak number of processes", Note: "a peer needs one for each session that it serves"}
	err := b.runRoundsWith(ctx, serverConfig{hold: true}, b.acceptServers, func(ctx context.Context, srv server, _ int) error {
		perSecond, err := a.warmUp(ctx, srv.addr(), fullOrQuick(b, 700*time.Millisecond, 200*time.Millisecond))
		if err != nil {
			return err
		}
		n := a.messageCount(b, perSecond)
		checkQueued, err := expectQueued(ctx, srv, n)
		if err != nil {
			return err
		}
		peak := watchMemory(srv.group(), 500*time.Millisecond)
		defer peak()
		if _, err := a.send(ctx, srv.addr(), n); err != nil {
			return err
		}
		f.add(srv.name(), mib(peak().pss))
		anonymous.add(srv.name(), mib(peak().anonymous))
		processes.add(srv.name(), float64(peak().processes))
		return checkQueued()
	})
	b.measurements = append(b.measurements, f, anonymous, processes)
	return err
}

func mib(bytes int64) float64 { return float64(bytes) / (1 << 20) }
