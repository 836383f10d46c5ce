package main

import (
	"context"
	"fmt"
	"time"

	"bsmtpd/api/wire"
)

// mirror brings the same mail to a customer without a mirror and with one, and has it sent again.
func mirror(ctx context.Context, b *bench) error {
	if err := needs(smtpSource, smtpSink); err != nil {
		return err
	}
	const password = "the password of the bench"
	l, n := load{bench: b, sessions: 64, length: 4096}, size(b, 10_000, 300)
	speeds := [2]figure{{Name: "accept and deliver 4 KiB, 64 sessions, no mirror", Unit: "messages/s"}, {Name: "accept and deliver 4 KiB, 64 sessions, with a mirror", Unit: "messages/s"}}
	again := figure{Name: fmt.Sprintf("resend %s copies, from entering the password to the last delivery", number(float64(n))), Unit: "s", Target: target{AtMost: 60}}
	next, err := freeAddr()
	if err != nil {
		return err
	}
	err = b.turnsOf(ctx, setup{next: next}, b.ours, func(ctx context.Context, srv server, _ int) error {
		s, err := startSink(ctx, next)
		if err != nil {
			return err
		}
		defer s.stop()
		api, got := srv.(*bsmtpd).api, 0
		through := func(bring func() error) (float64, error) { // seconds
			began := time.Now()
			if err := bring(); err != nil {
				return 0, err
			}
			got += n
			if err := s.wait(ctx, got); err != nil {
				return 0, err
			}
			_, _, last := s.got()
			return last.Sub(began).Seconds(), empty(ctx, srv)
		}
		var since time.Time
		for i := range speeds {
			if since = time.Now(); i == 1 {
				if _, err := api.SetMirror(ctx, customerDomain, wire.SetMirror{Password: password}); err != nil {
					return err
				}
			}
			took, err := through(func() error { _, err := l.bring(ctx, srv.addr(), n); return err })
			if err != nil {
				return err
			}
			speeds[i].add(srv.name(), float64(n)/took)
		}
		took, err := through(func() error {
			count, err := api.SendMirror(ctx, customerDomain, wire.SendMirror{Password: password, Since: since})
			if err == nil && count.Send != int64(n) {
				err = fmt.Errorf("%d messages have %d copies", n, count.Send)
			}
			return err
		})
		again.add(srv.name(), took)
		return err
	})
	b.figures = append(b.figures, speeds[0], speeds[1], again)
	return err
}
