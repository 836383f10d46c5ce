package diagnose

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/finding"
	"bsmtpd/host"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
)

// probeResult is the result of a test connection to a route.
type probeResult struct {
	remote  string            // address:port
	banner  string            // first line of the greeting, as received
	cert    *x509.Certificate // the certificate of a server that could not be used; may be nil
	refused bool              // Err is the server's reply
	fault   fault.Info        // describes Err
	Err     error
}

// ProbeRoute connects to the route of an account or its domain as a push would, including TLS and the login, and
// disconnects. d may be nil.
func (h *ExplainHandler) ProbeRoute(ctx context.Context, acct *directory.Account, d *directory.Domain) probeResult {
	timeout := h.ProbeTimeout()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	t := smtpclient.RouteTarget(directory.RouteOf(acct, d))
	t.Account = acct.Login
	if directory.IsCustomerRoute(acct, d) {
		t.ChosenBy = acct.Login
	}
	conn, failure := h.Addresses.PushClient(ctx, 2*timeout, 2*timeout).Connect(ctx, t) // ctx expires before these timeouts
	if failure == nil {
		conn.Quit()
		return probeResult{remote: conn.Remote.String(), banner: conn.Greeting}
	}
	p := probeResult{remote: failure.Remote, banner: failure.Greeting, cert: leafOf(failure.Certificates), refused: failure.Reply.Code != 0, Err: failure}
	p.fault = failure.Fault()
	if errors.Is(ctx.Err(), context.DeadlineExceeded) && !p.refused { // the deadline closes the connection, which hides the cause
		p.fault.TimedOut = true
	}
	switch {
	case failure.Unreachable:
		p.Err = cmp.Or(errors.Unwrap(failure.Err), failure.Err) // without the address
	case failure.Host == "" || p.refused || p.fault.Cause.NeedsRepair():
	case p.banner == "":
		p.Err = fmt.Errorf("connected, but received no banner: %w", cmp.Or(host.SimplifyError(ctx.Err()), failure.Err))
	default:
		p.Err = fmt.Errorf("received the banner, but could not set up the session: %w", cmp.Or(host.SimplifyError(ctx.Err()), failure.Err))
	}
	return p
}

// leafOf returns the first certificate of a chain, or nil.
func leafOf(chain []*x509.Certificate) *x509.Certificate {
	if len(chain) == 0 {
		return nil
	}
	return chain[0]
}

// formatAge formats a duration in a single unit, such as "5 min" or "3 days".
func formatAge(d time.Duration) string { return finding.ForStaff(i18n.Age(d)) }
