package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"
)

const slowLinkMessageSize = 4096

// drainSlowLink drains a queue with default settings over a 1 Mbit/s link with a 200 ms round trip. It measures the
// link utilization in steady state.
func drainSlowLink(ctx context.Context, b *bench) error {
	if err := requireFiles(smtpSource); err != nil {
		return err
	}
	oneSender := load{bench: b, sessions: 16, size: slowLinkMessageSize}
	manySenders := oneSender
	rng := rand.New(rand.NewPCG(1, slowLinkMessageSize))
	for i := range 40 {
		from := fmt.Sprintf("sender%d@src.example", i)
		manySenders.messages = append(manySenders.messages, testMessage{from, randomMessage(rng, slowLinkMessageSize)})
	}
	chunking, pipelining := []string{"PIPELINING", "CHUNKING"}, []string{"PIPELINING"}
	for _, v := range []struct {
		name       string
		extensions []string
		mail       load
		target     target
	}{
		{"CHUNKING, one sender", chunking, oneSender, target{AtLeast: 90}},
		// bsmtpd keeps this mail in order, which costs a round trip per message with any number of connections.
		{"PIPELINING, one sender", pipelining, oneSender, target{AtLeast: 13}},
		{"PIPELINING, 40 senders", pipelining, manySenders, target{AtLeast: 80}},
	} {
		f := measurement{Name: "utilization of a 1 Mbit/s link with 200 ms RTT, " + v.name, Unit: "%", Target: v.target}
		for _, srv := range b.servers() {
			utilization, err := b.linkUtilization(ctx, srv, v.mail, v.extensions)
			if err != nil {
				return fmt.Errorf("%s, %s: %w", srv.name(), v.name, err)
			}
			f.add(srv.name(), utilization*100)
		}
		b.measurements = append(b.measurements, f)
	}
	return nil
}

// linkUtilization returns the fraction of the slow link's capacity that srv uses while draining a queue of mail.
func (b *bench) linkUtilization(ctx context.Context, srv server, mail load, extensions []string) (utilization float64, err error) {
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
	err = b.withServer(ctx, srv, serverConfig{route: shaperAddr}, func() error {
		// Queue more mail than the link can carry during the measurement.
		n := int(l.rate * (warmUp + duration).Seconds() / slowLinkMessageSize)
		if err := queueMessages(ctx, srv, mail, n); err != nil {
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
