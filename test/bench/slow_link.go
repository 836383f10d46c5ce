package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"
)

// drainSlowLink drains a queue over a 1 Mbit/s link with a 200 ms round trip. It measures the link utilization in
// steady state.
func drainSlowLink(ctx context.Context, b *bench) error {
	if err := requireFiles(smtpSource); err != nil {
		return err
	}
	chunking, pipelining := []string{"PIPELINING", "CHUNKING"}, []string{"PIPELINING"}
	for _, v := range []struct {
		extensions  []string
		connections int
		servers     string // space-separated names of the servers worth measuring
		target      target
	}{
		{chunking, 1, "postfix bsmtpd", target{AtLeast: 90}},
		{pipelining, 1, "postfix bsmtpd", target{AtLeast: 13}}, // one round trip per message
		{pipelining, 2, "postfix bsmtpd", target{}},
		{pipelining, 4, "bsmtpd", target{}},
		{pipelining, 20, "postfix bsmtpd", target{}},
	} {
		f := measurement{
			Name: fmt.Sprintf("utilization of a 1 Mbit/s link with 200 ms RTT, %s, connections: %d", v.extensions[len(v.extensions)-1], v.connections),
			Unit: "%", Target: v.target,
		}
		for _, srv := range b.servers() {
			if !hasWord(v.servers, srv.name()) || b.quick && v.connections > 1 && srv.name() == "postfix" {
				continue
			}
			utilization, err := b.linkUtilization(ctx, srv, v.connections, v.extensions)
			if err != nil {
				return fmt.Errorf("%s, %d connections: %w", srv.name(), v.connections, err)
			}
			f.add(srv.name(), utilization*100)
		}
		b.measurements = append(b.measurements, f)
	}
	return nil
}

// linkUtilization returns the fraction of the slow link's capacity that srv uses while draining a queue.
func (b *bench) linkUtilization(ctx context.Context, srv server, connections int, extensions []string) (utilization float64, err error) {
	shaperAddr, err := freeAddr()
	if err != nil {
		return 0, err
	}
	serverAddr, err := freeAddr()
	if err != nil {
		return 0, err
	}
	warmUp, duration := fullOrQuick(b, 5*time.Second, 2*time.Second), fullOrQuick(b, 20*time.Second, 3*time.Second)
	l := link{rate: 1e6 / 8, delay: 100 * time.Millisecond}
	err = b.withServer(ctx, srv, serverConfig{route: shaperAddr, connections: connections}, func() error {
		// Queue more mail than the link can carry during the measurement.
		n := int(l.rate * (warmUp + duration).Seconds() / 4096)
		if err := queueMessages(ctx, srv, load{bench: b, sessions: 16, size: 4096}, n); err != nil {
			return err
		}
		var received atomic.Int64
		customers, err := startCustomerServers([]string{serverAddr}, func(arrival) { received.Add(1) }, extensions...)
		if err != nil {
			return err
		}
		defer customers.stop()
		s, err := startShaper(shaperAddr, serverAddr, l)
		if err != nil {
			return err
		}
		defer s.stop()
		if err := srv.flush(ctx); err != nil {
			return err
		}
		if err := waitUntil(ctx, 20*time.Millisecond, "the first message has arrived", func() (bool, error) { return received.Load() > 0, nil }); err != nil {
			return err
		}
		select {
		case <-time.After(warmUp):
		case <-ctx.Done():
			return ctx.Err()
		}
		utilization, err = s.utilization(ctx, duration)
		return err
	})
	return utilization, err
}
