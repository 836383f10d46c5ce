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
	rates := [2]measurement{{Name: "accept and deliver 4 KiB, 64 sessions, no mirror", Unit: "messages/s"}, {Name: "accept and deliver 4 KiB, 64 sessions, with a mirror", Unit: "messages/s"}}
	resend := measurement{Name: fmt.Sprintf("resend %s copies, from entering the password to the last delivery", formatNumber(float64(n))), Unit: "s", Target: target{AtMost: 60}}
	sinkAddr, err := freeAddr()
	if err != nil {
		return err
	}
	err = b.runRoundsWith(ctx, serverConfig{route: sinkAddr}, b.bsmtpdOnly, func(ctx context.Context, srv server, _ int) error {
		s, err := startSink(ctx, sinkAddr)
		if err != nil {
			return err
		}
		defer s.stop()
		api, expected := srv.(*bsmtpd).api, 0
		timeDelivery := func(send func() error) (float64, error) { // returns seconds
			start := time.Now()
			if err := send(); err != nil {
				return 0, err
			}
			expected += n
			if err := s.wait(ctx, expected); err != nil {
				return 0, err
			}
			_, _, last := s.received()
			return last.Sub(start).Seconds(), waitEmpty(ctx, srv)
		}
		var since time.Time
		for i := range rates {
			if since = time.Now(); i == 1 {
				if _, err := api.SetMirror(ctx, customerDomain, wire.SetMirror{Password: password}); err != nil {
					return err
				}
			}
			elapsed, err := timeDelivery(func() error { _, err := l.send(ctx, srv.addr(), n); return err })
			if err != nil {
				return err
			}
			rates[i].add(srv.name(), float64(n)/elapsed)
		}
		elapsed, err := timeDelivery(func() error {
			count, err := api.SendMirror(ctx, customerDomain, wire.SendMirror{Password: password, Since: since})
			if err == nil && count.Send != int64(n) {
				err = fmt.Errorf("%d messages have %d copies", n, count.Send)
			}
			return err
		})
		resend.add(srv.name(), elapsed)
		return err
	})
	b.measurements = append(b.measurements, rates[0], rates[1], resend)
	return err
}
