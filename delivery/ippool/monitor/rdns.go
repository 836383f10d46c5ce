package monitor

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/delivery/ippool"
	"bsmtpd/host"
)

// Intervals and timeout of the reverse DNS check.
const (
	rdnsInterval        = 24 * time.Hour
	rdnsRecheckInterval = 10 * time.Minute // for a misconfigured address, so that a fix takes effect soon
	rdnsRetryDelay      = time.Minute      // after a failed DNS lookup
	rdnsTimeout         = 20 * time.Second
)

// rdnsState is the result of an address's last reverse DNS and bind check.
type rdnsState struct {
	nextCheck time.Time
	checked   bool   // a check was conclusive; until then, other addresses are preferred
	problem   string // empty if the configuration is correct
	notLocal  bool   // the address is not configured on this host
}

func (s *rdnsState) fault() ippool.Fault {
	switch {
	case s.notLocal:
		return ippool.NotLocal
	case s.problem != "":
		return ippool.BadReverseDNS
	case !s.checked:
		return ippool.Unchecked
	}
	return ippool.Clean
}

// checkRDNS verifies, if a check is due, that the address is configured on this host and has forward-confirmed
// reverse DNS for its name.
func (m *Monitor) checkRDNS(ctx context.Context, ip *sourceIP) {
	prev, a := ip.rdns, ip.Address // only Run changes ip, so it needs no lock to read it
	if time.Now().Before(prev.nextCheck) {
		return
	}
	cur := rdnsState{checked: true}
	var err error
	if cur.problem = m.bindProblem(a.Addr); cur.problem != "" {
		cur.notLocal = true
	} else {
		cur.problem, err = m.rdnsProblem(ctx, a)
	}
	switch {
	case ctx.Err() != nil:
		return
	case err != nil:
		cur = prev
		cur.nextCheck = time.Now().Add(rdnsRetryDelay)
		m.Log.Warn("DNS check of relay.pool address failed; keeping its previous status", "address", a.Addr, "error", err)
	case cur.problem != "":
		cur.nextCheck = time.Now().Add(rdnsRecheckInterval)
	default:
		cur.nextCheck = time.Now().Add(rdnsInterval)
	}
	m.mu.Lock()
	ip.rdns = cur
	m.mu.Unlock()
	switch {
	case cur.problem == prev.problem:
	case cur.problem != "":
		m.Log.Error("relay.pool address is misconfigured; excluded while other addresses are usable", "address", a.Addr, "why", cur.problem)
	default:
		m.Log.Info("relay.pool address is usable again", "address", a.Addr, "name", a.Name)
	}
}

// bindProblem returns why a socket cannot be bound to a, or "" if it can.
func (m *Monitor) bindProblem(a netip.Addr) string {
	l, err := m.Host.Net.Listen("tcp", netip.AddrPortFrom(a, 0).String())
	if err != nil {
		return fmt.Sprintf("not configured on this host: %v", host.SimplifyError(err))
	}
	l.Close()
	return ""
}

// rdnsProblem returns what is wrong with the forward or reverse DNS of a, or "" if both are correct. An error means
// that a lookup failed, so the result is unknown.
func (m *Monitor) rdnsProblem(ctx context.Context, a ippool.Address) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, rdnsTimeout)
	defer cancel()
	dns := m.DNS()
	names, err := dns.PTR(ctx, a.Addr)
	if err != nil && !host.IsNotFound(err) {
		return "", host.SimplifyError(err)
	}
	for i := range names {
		names[i] = strings.ToLower(strings.TrimSuffix(names[i], "."))
	}
	switch {
	case len(names) == 0:
		return fmt.Sprintf("no PTR record; add one that points to %s", a.Name), nil
	case !slices.Contains(names, a.Name):
		return fmt.Sprintf("the PTR record points to %s instead of %s; correct the record or the configured name", strings.Join(names[:min(len(names), 3)], ", "), a.Name), nil
	}
	addrs, _, err := dns.Addrs(ctx, a.Name)
	if err != nil && !host.IsNotFound(err) {
		return "", host.SimplifyError(err)
	}
	if !slices.ContainsFunc(addrs, func(b netip.Addr) bool { return b.Unmap() == a.Addr }) {
		return fmt.Sprintf("%s does not resolve to this address; add an A or AAAA record", a.Name), nil
	}
	return "", nil
}
