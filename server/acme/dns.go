package acme

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	acmeapi "github.com/mholt/acmez/v3/acme"

	"bsmtpd/host"
)

// cleanupTimeout is how long a canceled order waits for the hook to remove all its records.
const cleanupTimeout = 5 * time.Second

// dnsSolver solves dns-01 challenges (RFC 8555 section 8.4) with the operator's hook.
type dnsSolver struct {
	command string
	wait    time.Duration
	run     func(command string, r host.DNSHookRequest) error // see host.Host.DNSHook
	log     *slog.Logger

	visibleAt time.Time // when the latest record should have reached all name servers
	giveUpAt  time.Time // end of cleanupTimeout; zero until the order is canceled
}

// Present implements acmez.Solver.
func (s *dnsSolver) Present(ctx context.Context, c acmeapi.Challenge) error {
	err := s.call(ctx, "present", c)
	s.visibleAt = time.Now().Add(s.wait)
	return err
}

// Wait implements acmez.Waiter.
func (s *dnsSolver) Wait(ctx context.Context, _ acmeapi.Challenge) error {
	return host.Sleep(ctx, time.Until(s.visibleAt))
}

// CleanUp implements acmez.Solver. A record that is left behind does not fail the order.
func (s *dnsSolver) CleanUp(ctx context.Context, c acmeapi.Challenge) error {
	if ctx.Err() != nil {
		if s.giveUpAt.IsZero() {
			s.giveUpAt = time.Now().Add(cleanupTimeout)
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(context.WithoutCancel(ctx), s.giveUpAt)
		defer cancel()
	}
	if err := s.call(ctx, "cleanup", c); err != nil {
		s.log.Warn("cannot remove the TXT record of an ACME challenge", "name", c.DNS01TXTRecordName(), "error", err)
	}
	return nil
}

// call runs the hook. If ctx is done first, it returns without waiting, so that the hook cannot delay a shutdown.
func (s *dnsSolver) call(ctx context.Context, action string, c acmeapi.Challenge) (err error) {
	done := make(chan error, 1)
	go func() {
		done <- s.run(s.command, host.DNSHookRequest{Action: action, Name: c.DNS01TXTRecordName() + ".", Value: c.DNS01KeyAuthorization()})
	}()
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("acme.dns_hook %s: %w", action, err)
	}
	return nil
}
