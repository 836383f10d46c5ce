package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
)

// encrypted is accept4k by turns of a node that writes in clear and one that has a key.
func encrypted(ctx context.Context, b *bench) error {
	if err := needs(smtpSource); err != nil {
		return err
	}
	key := filepath.Join(b.dir, "key")
	if err := os.WriteFile(key, []byte(strings.Repeat("5a", 32)+"\n"), 0o600); err != nil {
		return err
	}
	first := false // they take turns in that, too
	both := func() []server {
		with := newBsmtpd(b)
		with.own = map[string]any{"node.encryption.key_file": key}
		if first = !first; first {
			return []server{with, newBsmtpd(b)}
		}
		return []server{newBsmtpd(b), with}
	}
	a := acceptance{load: load{bench: b, sessions: 64, length: 4096}, most: 100_000}
	speeds := [2]figure{{Name: "accept 4 KiB, 64 sessions, unencrypted", Unit: "messages/s"}, {Name: "accept 4 KiB, 64 sessions, encrypted", Unit: "messages/s"}}
	cpus := [2]figure{{Name: "CPU time per 1,000 messages, unencrypted", Unit: "s"}, {Name: "CPU time per 1,000 messages, encrypted", Unit: "s"}}
	cost := figure{Name: "throughput lost to encryption", Unit: "%", Target: target{AtMost: 15}}
	err := b.turnsOf(ctx, setup{hold: true}, both, func(ctx context.Context, srv server, round int) error {
		speed, cpu, err := a.round(ctx, srv, round)
		if err != nil {
			return err
		}
		with := len(srv.(*bsmtpd).own)
		speeds[with].add(srv.name(), speed)
		cpus[with].add(srv.name(), cpu)
		if len(speeds[1-with].Bsmtpd) > round {
			cost.add(srv.name(), 100*(1-speeds[1].Bsmtpd[round]/speeds[0].Bsmtpd[round]))
		}
		return nil
	})
	b.figures = append(b.figures, speeds[0], speeds[1], cpus[0], cpus[1], cost)
	return err
}
