package acme

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	acmeapi "github.com/mholt/acmez/v3/acme"

	"bsmtpd/host"
)

func TestHangingHookDelaysShutdownOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := make(chan error)
		defer close(hang)
		s := &dnsSolver{run: func(string, host.DNSHookRequest) error { return <-hang }, log: slog.New(slog.DiscardHandler)}
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		start := time.Now()
		for range maxNames {
			s.CleanUp(ctx, acmeapi.Challenge{})
		}
		if took := time.Since(start); took != cleanupTimeout {
			t.Errorf("cleanup took %s, want %s", took, cleanupTimeout)
		}
	})
}
