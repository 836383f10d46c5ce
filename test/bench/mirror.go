package main

import (
	"context"
	"fmt"
	"time"

	"bsmtpd/api/wire"
)

// mirrorThroughput measures delivery of the same load without and with a mirror, and then the time to resend the
// mirrored copies.
func mirrorThroughput(ctx context.Context, b *bench) error {
	if err := requireFiles(smtpSource, smtpSink); err != nil {
		return err
	}
	const password = "the password of the bench"
	l, n := load{bench: b, sessions: 64, size: 4096}, fullOrQuick(b, 10_000, 300)
	var rates, cpu [2]measurement
	for i, variant := range []string{"no mirror", "with a mirror"} {
		rates[i] = measurement{Name: "accept and deliver 4 KiB, 64 sessions, " + variant, Unit: "messages/s"}
		cpu[i] = measurement{Name: "CPU time per 1,000 messages, " + variant, Unit: "s"}
	}
	relative := measurement{Name: "rate with a mirror relative to the rate without", Unit: "%", Target: target{AtLeast: 80}}
	resend := measurement{Name: fmt.Sprintf("resend %s copies, from entering the password to the last delivery", formatNumber(float64(n))), Unit: "s", Target: target{AtMost: 60}}
	sinkAddr, err := freeAddr()
	if err != nil {
		return err
	}
	err = b.runRoundsWith(ctx, serverConfig{route: sinkAddr}, b.bsmtpdOnly, func(ctx context.Context, srv server, round int) error {
		s, err := startSink(ctx, sinkAddr)
		if err != nil {
			return err
		}
		defer s.stop()
		api, timer := srv.(*bsmtpd).api, deliveryTimer{srv: srv, sink: s}
		var since time.Time
		var seconds [2]float64
		for i := range rates {
			waitProfile := func() {}
			if since = time.Now(); i == 1 {
				if _, err := api.SetMirror(ctx, customerDomain, wire.SetMirror{Password: password}); err != nil {
					return err
				}
				waitProfile = b.profile(srv, round, b.roundDuration())
			}
			elapsed, used, err := timer.measure(ctx, n, func() error { _, err := l.send(ctx, srv.addr(), n); return err })
			if waitProfile(); err != nil {
				return err
			}
			seconds[i] = elapsed.Seconds()
			rates[i].add(srv.name(), float64(n)/seconds[i])
			cpu[i].add(srv.name(), used.Seconds()/float64(n)*1000)
		}
		relative.add(srv.name(), seconds[0]/seconds[1]*100)
		elapsed, _, err := timer.measure(ctx, n, func() error {
			count, err := api.SendMirror(ctx, customerDomain, wire.SendMirror{Password: password, Since: since})
			if err == nil && count.Send != int64(n) {
				err = fmt.Errorf("%d messages have %d copies", n, count.Send)
			}
			return err
		})
		resend.add(srv.name(), elapsed.Seconds())
		return err
	})
	b.measurements = append(b.measurements, rates[0], rates[1], relative, cpu[0], cpu[1], resend)
	return err
}

// deliveryTimer times consecutive loads that one server delivers to one sink.
type deliveryTimer struct {
	srv      server
	sink     *sink
	expected int // messages of all loads so far
}

// measure calls send, which must cause n deliveries. It returns the time until the last delivery, and the server's CPU
// time until its queue is empty.
func (t *deliveryTimer) measure(ctx context.Context, n int, send func() error) (elapsed, cpu time.Duration, err error) {
	before, err := t.srv.group().cpu()
	if err != nil {
		return 0, 0, err
	}
	start := time.Now()
	if err := send(); err != nil {
		return 0, 0, err
	}
	t.expected += n
	if err := t.sink.wait(ctx, t.expected); err != nil {
		return 0, 0, err
	}
	_, _, last := t.sink.received()
	if err := waitEmpty(ctx, t.srv); err != nil {
		return 0, 0, err
	}
	after, err := t.srv.group().cpu()
	return last.Sub(start), after - before, err
}
