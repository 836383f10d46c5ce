package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// acceptWithObjects compares the acceptance rate of three nodes without a store, with one, and while they upload.
func acceptWithObjects(ctx context.Context, b *bench) error {
	if err := requireFiles(smtpSource); err != nil {
		return err
	}
	a := acceptScenario{bench: b, sessions: 64, size: 4096, maxMessages: 100_000}
	if _, err := b.messageFile(a.size); err != nil { // before concurrent senders race to create it
		return err
	}
	variants := []struct {
		name      string
		moveAfter time.Duration
		rates     []float64
	}{{name: "without a store"}, {name: "with the store enabled"}, {name: "while all mail is uploaded after a second", moveAfter: time.Second}}
	for round := range b.rounds {
		for i := range variants {
			i = (i + round) % len(variants) // the order changes with each round
			v := &variants[i]
			err := b.withObjectCluster(ctx, objectOptions{hold: true, nodes: 3, moveAfter: v.moveAfter}, func(c *objectCluster) error {
				if i > 0 {
					if err := c.enable(ctx); err != nil {
						return err
					}
				}
				perSecond, err := a.warmUpAcross(ctx, c.addrs(), fullOrQuick(b, time.Second, 200*time.Millisecond))
				if err != nil {
					return err
				}
				n := 2 * a.messageCount(b, perSecond) // enough mail for several packs
				elapsed, err := a.sendAcross(ctx, c.addrs(), n)
				v.rates = append(v.rates, float64(n)/elapsed.Seconds())
				return err
			})
			if err != nil {
				return err
			}
		}
	}
	for i, v := range variants {
		b.measurements = append(b.measurements, measurement{Name: "accept 4 KiB " + v.name, Unit: "messages/s", Bsmtpd: v.rates})
		if i > 0 {
			clusterReport{b}.add("rate "+v.name, "% of that without", 100*median(v.rates)/median(variants[0].rates), target{AtLeast: 90}, "")
		}
	}
	return nil
}

// countObjectRequests counts all requests to the store, from enabling it until all messages are in it.
func countObjectRequests(ctx context.Context, b *bench) error {
	const size = 50 << 10
	n := fullOrQuick(b, 100_000, 1000)
	o := objectOptions{hold: true, nodes: 3, moveAfter: 10 * time.Second, proxied: true}
	return b.withObjectCluster(ctx, o, func(c *objectCluster) error {
		start := time.Now()
		if err := c.enable(ctx); err != nil {
			return err
		}
		s := bulkSender{addrs: c.addrs(), connections: mixConnections, size: size, to: func(int) string { return recipient }}
		if err := s.send(ctx, 0, n, nil); err != nil {
			return err
		}
		if err := c.waitUploaded(ctx, int64(n)*size); err != nil {
			return err
		}
		requests := c.requests.Load()
		status, err := c.nodes[0].api.Objects(ctx)
		clusterReport{b}.add(fmt.Sprintf("requests to store %s messages of 50 KiB", formatNumber(float64(n))), "", float64(requests), target{AtMost: 1000},
			fmt.Sprintf("%d of them in %d objects after %s", status.RemoteChunks, status.Packs, time.Since(start).Round(time.Second)))
		return err
	})
}

const storeDelay = 20 * time.Millisecond

// drainObjects compares the delivery of a queue from the nodes' disks with that from a slow store.
func drainObjects(ctx context.Context, b *bench) error {
	n := fullOrQuick(b, 10_000, 300)
	for _, size := range []int{4 << 10, 50 << 10} {
		name := fmt.Sprintf("drain %s messages of %d KiB", formatNumber(float64(n)), size>>10)
		rates := [2]measurement{{Name: name + " from disk", Unit: "messages/s"}, {Name: name + " from the store", Unit: "messages/s"}}
		first := measurement{Name: "first message from the store after the login", Unit: "ms", Target: target{AtMost: 250}}
		for range b.rounds {
			for remote := range rates {
				rate, delay, err := b.drainAfterLogin(ctx, n, size, remote == 1)
				if err != nil {
					return err
				}
				if rates[remote].add("bsmtpd", rate); remote == 1 {
					first.add("bsmtpd", delay.Seconds()*1000)
				}
			}
		}
		b.measurements = append(b.measurements, rates[0], rates[1], first)
		clusterReport{b}.add("rate from the store", "× that from disk", median(rates[1].Bsmtpd)/median(rates[0].Bsmtpd), target{AtLeast: 0.5}, "")
	}
	return nil
}

// drainAfterLogin queues n messages in a new cluster, and reports a login. It returns the delivery rate and the time
// until the first message has arrived, both from the login. Uploads do not fill the nodes' caches.
func (b *bench) drainAfterLogin(ctx context.Context, n, size int, remote bool) (rate float64, first time.Duration, err error) {
	route, err := freeAddr()
	if err != nil {
		return 0, 0, err
	}
	o := objectOptions{route: route, nodes: 3, moveAfter: time.Second, proxied: true}
	err = b.withObjectCluster(ctx, o, func(c *objectCluster) error {
		messages := make([]testMessage, 200)
		for i := range messages {
			messages[i] = testMessage{sender, randomMessage(rand.New(rand.NewPCG(43, uint64(i))), size)}
		}
		err := queueMessages(ctx, c, load{bench: b, sessions: 16, messages: messages}, n)
		if err == nil && remote {
			if err = c.enable(ctx); err == nil {
				err = c.waitUploaded(ctx, int64(n*size))
			}
		}
		if err != nil {
			return err
		}
		c.delay.Store(int64(storeDelay))
		time.Sleep(2 * time.Second) // for the background work that follows the fill
		var count atomic.Int64
		var firstAt, lastAt atomic.Pointer[time.Time]
		servers, err := startCustomerServers([]string{route}, func(a arrival) {
			firstAt.CompareAndSwap(nil, &a.doneAt)
			lastAt.Store(&a.doneAt)
			count.Add(1)
		}, "PIPELINING", "CHUNKING")
		if err != nil {
			return err
		}
		defer servers.stop()
		start, err := loginAll(ctx, c.nodes[0], customer)
		if err != nil {
			return err
		}
		if err := waitUntil(ctx, 10*time.Millisecond, "all mail has arrived", func() (bool, error) { return count.Load() >= int64(n), nil }); err != nil {
			return err
		}
		rate, first = float64(n)/lastAt.Load().Sub(start).Seconds(), firstAt.Load().Sub(start)
		return nil
	})
	return rate, first, err
}

// loginAll reports the logins to a node by RADIUS, and returns when the last report was sent.
func loginAll(ctx context.Context, node *bsmtpd, logins ...string) (sent time.Time, err error) {
	a, err := newAccessServer(node.radius)
	if err != nil {
		return sent, err
	}
	defer a.conn.Close()
	for _, login := range logins {
		if sent, err = a.login(ctx, login); err != nil {
			break
		}
	}
	return sent, err
}
