package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
)

// acceptEncrypted runs the accept4k load alternately against nodes with and without encryption at rest.
func acceptEncrypted(ctx context.Context, b *bench) error {
	if err := requireFiles(smtpSource); err != nil {
		return err
	}
	key := filepath.Join(b.dir, "key")
	if err := os.WriteFile(key, []byte(strings.Repeat("5a", 32)+"\n"), 0o600); err != nil {
		return err
	}
	encryptedFirst := false // the order changes with each round
	servers := func() []server {
		enc := newBsmtpd(b)
		enc.nodeSettings = map[string]any{"node.encryption.key_file": key}
		if encryptedFirst = !encryptedFirst; encryptedFirst {
			return []server{enc, newBsmtpd(b)}
		}
		return []server{newBsmtpd(b), enc}
	}
	a := acceptScenario{bench: b, sessions: 64, size: 4096, maxMessages: 100_000}
	rates := [2]measurement{{Name: "accept 4 KiB, 64 sessions, unencrypted", Unit: "messages/s"}, {Name: "accept 4 KiB, 64 sessions, encrypted", Unit: "messages/s"}}
	cpus := [2]measurement{{Name: "CPU time per 1,000 messages, unencrypted", Unit: "s"}, {Name: "CPU time per 1,000 messages, encrypted", Unit: "s"}}
	cost := measurement{Name: "throughput lost to encryption", Unit: "%", Target: target{AtMost: 15}}
	err := b.runRoundsWith(ctx, serverConfig{hold: true}, servers, func(ctx context.Context, srv server, round int) error {
		rate, cpu, err := a.runRound(ctx, srv, round)
		if err != nil {
			return err
		}
		enc := len(srv.(*bsmtpd).nodeSettings)
		rates[enc].add(srv.name(), rate)
		cpus[enc].add(srv.name(), cpu)
		if len(rates[1-enc].Bsmtpd) > round {
			cost.add(srv.name(), 100*(1-rates[1].Bsmtpd[round]/rates[0].Bsmtpd[round]))
		}
		return nil
	})
	b.measurements = append(b.measurements, rates[0], rates[1], cpus[0], cpus[1], cost)
	return err
}
