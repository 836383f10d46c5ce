package chaos

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/netns"
)

const (
	radiusSecret = "a-secret-of-radius"
	hookToken    = "a-token-of-the-hook"
)

// fixture is a cluster with its network, senders and customers.
type fixture struct {
	t         testing.TB
	net       *netns.Network
	nodes     []*node // nodes[i].id is i+1
	ledger    *harness.Ledger
	customers []*harness.Customer
	load      *harness.Load

	faulty []*node    // nodes with an active fault; used only by the injectFaults goroutine
	mu     sync.Mutex // guards faults
	faults []fault

	logins, failedLogins atomic.Int64 // login events that were and were not acknowledged
	startedAt            time.Time
	stop                 chan struct{}
	wg                   sync.WaitGroup
}

// newFixture starts a cluster and creates accounts for the customers, whose servers are initially offline.
func newFixture(t testing.TB, nodes, customers int) *fixture {
	t.Helper()
	if netnsErr != nil {
		t.Skip(netnsErr)
	}
	network, err := netns.NewNetwork(nodes, harness.Seed())
	if err != nil {
		t.Skip(err)
	}
	fx := &fixture{t: t, net: network, ledger: harness.NewLedger(), startedAt: time.Now(), stop: make(chan struct{})}
	t.Cleanup(fx.cleanup)
	line := fmt.Sprintf("access login %x\n", sha256.Sum256([]byte(hookToken)))
	if err := os.WriteFile(filepath.Join(harness.Scratch(), "tokens"), []byte(line), 0o600); err != nil {
		t.Fatal(err)
	}
	for n := 1; n <= nodes; n++ {
		extra := harness.Settings{}
		if (uint64(n)+harness.Seed())%2 == 0 { // the other nodes have no low-space limits, so their writes fail
			extra["node.low_space.soft_bytes"], extra["node.low_space.hard_bytes"] = "192MiB", "128MiB"
		}
		if nodes > 1 {
			extra["node.cluster.listen"] = fmt.Sprintf("%s:%d", netns.Addr(n), peerPort)
		}
		fx.nodes = append(fx.nodes, newNode(t, n, network.Namespace(n), extra))
	}
	fx.formCluster()
	for i := range customers {
		c := harness.NewCustomer(fx.ledger, i, fmt.Sprintf("10.77.1.%d:25", 10+i))
		fx.customers = append(fx.customers, c)
		fx.nodes[0].AddAccount(wire.Account{Login: c.Login, Route: c.Addr})
	}
	return fx
}

// randomMessageSize returns a realistic message size. The sizes are smaller than in test/stress, because each
// message is stored on three disks.
func randomMessageSize(r *rand.Rand) int {
	switch k := r.IntN(100); {
	case k < 90:
		return 1<<10 + r.IntN(7<<10)
	case k < 99:
		return 8<<10 + r.IntN(120<<10)
	default:
		return 128<<10 + r.IntN(900<<10)
	}
}

// startLoad starts the senders, customers and access servers, which run until stopLoad is called.
func (fx *fixture) startLoad(senders int) {
	var addrs []string
	for _, n := range fx.nodes {
		addrs = append(addrs, n.addr(2525))
	}
	fx.load = &harness.Load{Ledger: fx.ledger, Addrs: addrs, Accounts: len(fx.customers), Size: randomMessageSize, NewRand: harness.Rand,
		Pause: func(r *rand.Rand) int { return r.IntN(40) }, MaxMessagesPerConn: 40, ReplyTimeout: 20 * time.Second}
	fx.load.Start(senders)
	fx.wg.Go(func() {
		if err := harness.ToggleCustomers(fx.customers, harness.Rand(2), fx.stop); err != nil {
			fx.t.Error(err)
		}
	})
	for i := range 2 {
		fx.wg.Go(func() { fx.runAccessServer(i) })
	}
	fx.wg.Go(fx.reportProgress)
}

// runAccessServer simulates an access server that reports random login events to random nodes, by RADIUS or HTTP.
func (fx *fixture) runAccessServer(i int) {
	r := harness.Rand(uint64(20 + i))
	a := &harness.AccessServer{NAS: fmt.Sprintf("nas%d", i), Secret: radiusSecret, Token: hookToken, RetryInterval: time.Second, MaxAttempts: 3}
	for k := 0; ; k++ {
		select {
		case <-fx.stop:
			return
		case <-time.After(time.Duration(r.IntN(100)) * time.Millisecond):
		}
		n, c := fx.nodes[r.IntN(len(fx.nodes))], fx.customers[r.IntN(len(fx.customers))]
		event, session := []string{"start", "stop"}[r.IntN(2)], fmt.Sprint(k/2)
		var err error
		if r.IntN(2) == 0 {
			err = a.SendRADIUS(context.Background(), n.addr(18130), event, string(c.Login), session)
		} else {
			err = a.CallHook(context.Background(), n.addr(8025), event, string(c.Login), session)
		}
		if err == nil {
			fx.logins.Add(1)
		} else {
			fx.failedLogins.Add(1)
		}
	}
}

// stopLoad stops everything that startLoad started, and brings all customer servers online.
func (fx *fixture) stopLoad() {
	fx.t.Helper()
	close(fx.stop)
	fx.load.Stop()
	fx.wg.Wait()
	for _, c := range fx.customers {
		if err := c.Start(); err != nil {
			fx.t.Error(err)
		}
	}
}

// reportProgress periodically logs the message and login counts until the load stops.
func (fx *fixture) reportProgress() {
	const interval = 5 * time.Second
	prev := 0
	for {
		select {
		case <-fx.stop:
			return
		case <-time.After(interval):
		}
		acked := fx.ledger.Acked()
		fx.logf("%d acknowledged (%.0f/s), %d copies arrived, %d logins (%d failed)", acked, float64(acked-prev)/interval.Seconds(), fx.ledger.Delivered(), fx.logins.Load(), fx.failedLogins.Load())
		prev = acked
	}
}

// logf prints a progress line immediately, unlike t.Log.
func (fx *fixture) logf(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "chaos %6.1fs  %s\n", time.Since(fx.startedAt).Seconds(), fmt.Sprintf(format, args...))
}

// drain retries all queues until every node reports them empty. There is no time limit as long as delivery makes
// progress.
func (fx *fixture) drain() {
	fx.t.Helper()
	var servers []*harness.Server
	for _, n := range fx.nodes {
		servers = append(servers, n.Server)
	}
	r := harness.Rand(3)
	harness.Drain(fx.t, func() { servers[r.IntN(len(servers))].RetryQueues() }, servers...)
}

// cleanup removes the network, disks and customer servers. It saves the data directories and logs if the test
// failed or -keep is set. The harness has already killed the nodes.
func (fx *fixture) cleanup() {
	for _, n := range fx.nodes {
		os.WriteFile(n.disk+".log", []byte(n.FullLog()), 0o600)
		n.Settings.Write(n.disk + ".yaml")
		defer netns.Unmount(n.disk)
		os.Remove(filepath.Join(n.Data, "admin.sock")) // a socket cannot be copied
	}
	for _, c := range fx.customers {
		c.Close()
	}
	fx.net.Close()
	if !fx.t.Failed() && !*keepData {
		return
	}
	keepDir := filepath.Join(os.TempDir(), fmt.Sprintf("bsmtpd-kept-%d-%s", harness.Seed(), time.Now().Format("150405")))
	if err := os.CopyFS(keepDir, os.DirFS(harness.Scratch())); err != nil {
		fx.t.Logf("not all could be kept: %v", err)
	}
	fx.t.Logf("data directories and logs are kept in %s", keepDir)
}
