package diagnose

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/topology"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// probeResult is the result of a test connection to a route.
type probeResult struct {
	remote string // address:port
	banner string // first line of the greeting, as received
	Err    error
}

// ProbeRoute connects to the route of an account or its domain as a push would, reads the banner and disconnects. d
// may be nil.
func (h *ExplainHandler) ProbeRoute(ctx context.Context, acct *directory.Account, d *directory.Domain) probeResult {
	route := directory.RouteOf(acct, d)
	timeout := h.ProbeTimeout()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	addrs, err := topology.Resolve(ctx, h.Host.DNS, route)
	if err != nil {
		return probeResult{Err: err}
	}
	t := smtpclient.Target{Name: route.String(), Port: route.Port}
	if directory.IsCustomerRoute(acct, d) {
		t.ChosenBy = acct.Login
	}
	for _, a := range addrs {
		t.Hosts = append(t.Hosts, a.String())
	}
	c := smtpclient.Client{Host: h.Host, Self: &smtpclient.Identity{Hostname: h.Hostname}, Sources: smtpclient.NewSources(h.PushSourceIPs()),
		RouteGuards: h.Addresses.RouteGuard, ConnectTimeout: 2 * timeout, GreetingTimeout: 2 * timeout, ConnContext: ctx} // ctx expires before these timeouts
	remote, banner, err := c.FetchBanner(ctx, t)
	return probeResult{remote.String(), banner, err}
}

// connectAdvice returns the advice for a failed connection to a route.
func connectAdvice(err error, route nexthop.Route) string {
	port := strconv.Itoa(int(route.Port))
	var timeout net.Error
	switch {
	case errors.Is(err, smtpclient.ErrInternalRoute):
		return "if this address is intended, set the same route as an operator: bsmtpd account route, or bsmtpd domain route"
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &timeout) && timeout.Timeout():
		return "the customer's connection is down, or a firewall drops traffic to port " + port +
			"; ask the customer to allow the addresses listed by 'bsmtpd delivery sources'"
	case strings.Contains(err.Error(), "refused"):
		return "the host is up, but nothing is listening on port " + port + "; ask the customer to check that the mail server is running on that port and that the router forwards the port to it"
	}
	return "check the route, and ask the customer whether the server is running and reachable"
}

// formatAge formats a duration in a single unit, such as "5 min" or "3 days".
func formatAge(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", int(d.Seconds()))
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h", int(d.Hours()))
	}
	return fmt.Sprintf("%d days", int(d.Hours()/24))
}
