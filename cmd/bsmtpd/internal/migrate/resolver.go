package migrate

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail/nexthop"
)

// Limits on DNS lookups. After maxDNSFailures in a row, no more lookups are made.
const (
	dnsTimeout         = 5 * time.Second
	maxDNSFailures     = 10
	maxParallelLookups = 16
)

// resolver makes the DNS lookups of a plan. It is safe for concurrent use.
type resolver struct {
	dns host.DNS

	mu       sync.Mutex
	records  map[string][]*net.MX
	failures int
}

// query runs one lookup. A name without records is not an error.
func (r *resolver) query(ctx context.Context, lookup func(context.Context) error) error {
	r.mu.Lock()
	isDown := r.failures >= maxDNSFailures
	r.mu.Unlock()
	if isDown {
		return errors.New("DNS is unavailable")
	}
	ctx, cancel := context.WithTimeout(ctx, dnsTimeout)
	defer cancel()
	err := lookup(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failures++; err == nil || host.IsNotFound(err) {
		r.failures, err = 0, nil
	}
	return err
}

// mx returns a name's MX records.
func (r *resolver) mx(ctx context.Context, name string) ([]*net.MX, error) {
	r.mu.Lock()
	records, ok := r.records[name]
	r.mu.Unlock()
	if ok {
		return records, nil
	}
	if err := r.query(ctx, func(ctx context.Context) (err error) { records, _, err = r.dns.MX(ctx, name); return err }); err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.records[name] = records
	return records, nil
}

// addrs returns a host's IP addresses, or none if the lookup fails.
func (r *resolver) addrs(ctx context.Context, name string) (addrs []netip.Addr) {
	_ = r.query(ctx, func(ctx context.Context) (err error) {
		addrs, _, err = r.dns.Addrs(ctx, name)
		return err
	})
	return addrs
}

// hasTLSA reports whether a route's server publishes TLSA records.
func (r *resolver) hasTLSA(ctx context.Context, route nexthop.Route) (bool, error) {
	if _, err := netip.ParseAddr(route.Host); err == nil {
		return false, nil
	}
	dane, ok := r.dns.(host.DANEResolver)
	if !ok {
		return false, errors.ErrUnsupported
	}
	var records []host.TLSA
	err := r.query(ctx, func(ctx context.Context) (err error) {
		records, _, err = dane.TLSA(ctx, fmt.Sprintf("_%d._tcp.%s", route.WithPort().Port, route.Host))
		return err
	})
	return len(records) > 0, err
}
