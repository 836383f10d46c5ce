package main

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// loginLatency measures the time from a RADIUS accounting request to the first byte at the customer's server, one
// login at a time.
func loginLatency(ctx context.Context, b *bench) error {
	srv := &populatedServer{newBsmtpd(b), fullOrQuick(b, b.customers, 1000)}
	defer srv.stop()
	n := fullOrQuick(b, 2000, 100)
	serverAddrs, err := customerAddrs(1)
	if err != nil {
		return err
	}
	if err := b.startWithQueuedMail(ctx, srv, nil, func(int) string { return serverAddrs[0] }); err != nil {
		return err
	}
	arrivals := make(chan arrival, srv.accounts)
	customers, err := startCustomerServers(serverAddrs, func(a arrival) { arrivals <- a }, "PIPELINING", "CHUNKING")
	if err != nil {
		return err
	}
	defer customers.stop()
	a, err := newAccessServer(srv.radius)
	if err != nil {
		return err
	}
	defer a.conn.Close()
	waitProfile := b.profile(srv.bsmtpd, 0, 10*time.Second)
	defer waitProfile()
	latencies := make([]float64, 0, n)
	for i := range n {
		index := (i * 7919) % srv.accounts // avoid consecutive accounts
		sent, err := a.login(ctx, accountLogin(index))
		if err != nil {
			return err
		}
		firstByteAt, err := waitFirstByte(ctx, arrivals, accountAddress(index))
		if err != nil {
			return err
		}
		latencies = append(latencies, firstByteAt.Sub(sent).Seconds()*1000)
	}
	slices.Sort(latencies)
	prefix := fmt.Sprintf("login to first byte, %s accounts with mail, ", formatNumber(float64(srv.accounts)))
	b.measurements = append(b.measurements,
		measurement{Name: prefix + "p50", Unit: "ms", Bsmtpd: []float64{quantile(latencies, 0.5)}, Target: target{AtMost: 20}},
		measurement{Name: prefix + "p99", Unit: "ms", Bsmtpd: []float64{quantile(latencies, 0.99)}, Target: target{AtMost: 250}, Note: fmt.Sprintf("max: %s", formatNumber(latencies[len(latencies)-1]))})
	return nil
}

// waitFirstByte waits for a message to the given recipient and returns when the first byte arrived on that
// message's connection.
func waitFirstByte(ctx context.Context, arrivals <-chan arrival, to string) (time.Time, error) {
	timeout := time.After(30 * time.Second)
	for {
		select {
		case a := <-arrivals:
			if a.to == to {
				return a.firstByteAt, nil
			}
		case <-timeout:
			return time.Time{}, fmt.Errorf("no mail arrived for %s within 30 s of the login", to)
		case <-ctx.Done():
			return time.Time{}, ctx.Err()
		}
	}
}

// quantile returns the q-quantile of the sorted values, or 0 if there are none.
func quantile(sorted []float64, q float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[min(len(sorted)-1, int(q*float64(len(sorted))))]
}
