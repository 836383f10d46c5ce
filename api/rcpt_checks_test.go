package api

import (
	"context"
	"log/slog"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/delivery/forward"
	"bsmtpd/filter"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// DefaultFilterConfig is set by the external test package, because node/config imports this package.
var DefaultFilterConfig filter.Config

// rcptChecks runs the real resolver and filter on the fixture's current state.
type rcptChecks struct{ fx *fixture }

func (c rcptChecks) ResolveInbound(to mail.Address) (recipient.Result, error) {
	return forward.New(forward.Config{}, forward.Deps{
		Hostname: "mx1.provider.example", Relay: c.fx.Relay(), Directory: c.fx.Directory(), Now: c.fx.Now,
	}).ResolveInbound(to)
}

func (c rcptChecks) DryRunVerification(ctx context.Context, to mail.Address, d directory.Destination) (recipient.Verification, error) {
	f, err := filter.New(DefaultFilterConfig, filter.Deps{
		Host:      c.fx.server.deps.Host,
		Directory: c.fx.Directory(), Limits: func() directory.Limits { return c.fx.limits }, Policy: c.fx.Policy(), Learned: c.fx.Learned(),
		Version: func() uint64 { return 0 }, Now: c.fx.Now, Log: slog.New(slog.DiscardHandler), Metrics: metric.New(),
	})
	if err != nil {
		return recipient.Verification{}, err
	}
	return f.DryRunVerification(ctx, to, d)
}
