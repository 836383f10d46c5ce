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
	secret = "a-secret-of-radius"
	token  = "a-token-of-the-hook"
)

// town is the nodes and all around them.
type town struct {
	t         testing.TB
	net       *netns.Network
	nodes     []*node // nodes[i].n is i+1
	ledger    *harness.Ledger
	customers []*harness.Customer
	load      *harness.Load

	hit    []*node    // what the nemesis has in hand, which alone looks at it
	mu     sync.Mutex // guards faults
	faults []fault

	logins, unheard atomic.Int64 // events that were answered, and that were not
	began           time.Time
	stop            chan struct{}
	wg              sync.WaitGroup
}

// newTown makes nodes that serve, with accounts for customers who are off.
func newTown(t testing.TB, nodes, customers int) *town {
	t.Helper()
	if none != nil {
		t.Skip(none)
	}
	network, err := netns.NewNetwork(nodes, harness.Seed())
	if err != nil {
		t.Skip(err)
	}
	w := &town{t: t, net: network, ledger: harness.NewLedger(), began: time.Now(), stop: make(chan struct{})}
	t.Cleanup(w.end)
	line := fmt.Sprintf("access login %x\n", sha256.Sum256([]byte(token)))
	if err := os.WriteFile(filepath.Join(harness.Scratch(), "tokens"), []byte(line), 0o600); err != nil {
		t.Fatal(err)
	}
	for n := 1; n <= nodes; n++ {
		more := harness.Settings{}
		if (uint64(n)+harness.Seed())%2 == 0 { // others meet the end of the disk themselves
			more["node.low_space.soft_bytes"], more["node.low_space.hard_bytes"] = "192MiB", "128MiB"
		}
		if nodes > 1 {
			more["node.cluster.listen"] = fmt.Sprintf("%s:%d", netns.Addr(n), peerPort)
		}
		w.nodes = append(w.nodes, newNode(t, n, network.Room(n), more))
	}
	w.form()
	for i := range customers {
		c := harness.NewCustomer(w.ledger, i, fmt.Sprintf("10.77.1.%d:25", 10+i))
		w.customers = append(w.customers, c)
		w.nodes[0].AddAccount(wire.Account{Login: c.Login, Route: c.Addr})
	}
	return w
}

// sizes are those of mail, smaller than in test/stress: it is on three disks.
func sizes(r *rand.Rand) int {
	switch k := r.IntN(100); {
	case k < 90:
		return 1<<10 + r.IntN(7<<10)
	case k < 99:
		return 8<<10 + r.IntN(120<<10)
	default:
		return 128<<10 + r.IntN(900<<10)
	}
}

// live lets senders, customers and access servers work until rest is called.
func (w *town) live(senders int) {
	var addrs []string
	for _, n := range w.nodes {
		addrs = append(addrs, n.addr(2525))
	}
	w.load = &harness.Load{Ledger: w.ledger, Addrs: addrs, Logins: len(w.customers), Size: sizes, Chance: harness.Rand,
		Pause: func(r *rand.Rand) int { return r.IntN(40) }, Most: 40, Patience: 20 * time.Second}
	w.load.Send(senders)
	w.wg.Go(func() {
		if err := harness.Live(w.customers, harness.Rand(2), w.stop); err != nil {
			w.t.Error(err)
		}
	})
	for i := range 2 {
		w.wg.Go(func() { w.access(i) })
	}
	w.wg.Go(w.tell)
}

// access is an access server that tells of logins at any node.
func (w *town) access(i int) {
	r := harness.Rand(uint64(20 + i))
	a := &harness.Access{NAS: fmt.Sprintf("nas%d", i), Secret: secret, Token: token, Again: time.Second, Tries: 3}
	for k := 0; ; k++ {
		select {
		case <-w.stop:
			return
		case <-time.After(time.Duration(r.IntN(100)) * time.Millisecond):
		}
		n, c := w.nodes[r.IntN(len(w.nodes))], w.customers[r.IntN(len(w.customers))]
		event, session := []string{"start", "stop"}[r.IntN(2)], fmt.Sprint(k/2)
		var err error
		if r.IntN(2) == 0 {
			err = a.Radius(context.Background(), n.addr(18130), event, string(c.Login), session)
		} else {
			err = a.Hook(context.Background(), n.addr(8025), event, string(c.Login), session)
		}
		if err == nil {
			w.logins.Add(1)
		} else {
			w.unheard.Add(1)
		}
	}
}

// rest ends what live began, and lets every customer be on.
func (w *town) rest() {
	w.t.Helper()
	close(w.stop)
	w.load.Stop()
	w.wg.Wait()
	for _, c := range w.customers {
		if err := c.On(); err != nil {
			w.t.Error(err)
		}
	}
}

// tell prints how things are, now and then.
func (w *town) tell() {
	const every = 5 * time.Second
	was := 0
	for {
		select {
		case <-w.stop:
			return
		case <-time.After(every):
		}
		acked := w.ledger.Acked()
		w.say("%d acknowledged (%.0f/s), %d copies arrived, %d logins (%d unheard)", acked, float64(acked-was)/every.Seconds(), w.ledger.Arrived(), w.logins.Load(), w.unheard.Load())
		was = acked
	}
}

// say prints a line of progress at once, which t.Log does not.
func (w *town) say(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "chaos %6.1fs  %s\n", time.Since(w.began).Seconds(), fmt.Sprintf(format, args...))
}

// drain has every queue tried until nothing waits in any, as every node sees it. It may take
// as long as it will, as long as mail leaves.
func (w *town) drain() {
	w.t.Helper()
	var servers []*harness.Server
	for _, n := range w.nodes {
		servers = append(servers, n.Server)
	}
	r := harness.Rand(3)
	harness.Drain(w.t, func() { servers[r.IntN(len(servers))].RetryQueues() }, servers...)
}

// end takes everything away, and keeps what a failure needs. The harness has already killed the nodes.
func (w *town) end() {
	for _, n := range w.nodes {
		os.WriteFile(n.disk+".log", []byte(n.FullLog()), 0o600)
		n.Settings.Write(n.disk + ".yaml")
		defer netns.Unmount(n.disk)
		os.Remove(filepath.Join(n.Data, "admin.sock")) // cannot be copied
	}
	for _, c := range w.customers {
		c.Close()
	}
	w.net.Close()
	if !w.t.Failed() && !*keep {
		return
	}
	kept := filepath.Join(os.TempDir(), fmt.Sprintf("bsmtpd-kept-%d-%s", harness.Seed(), time.Now().Format("150405")))
	if err := os.CopyFS(kept, os.DirFS(harness.Scratch())); err != nil {
		w.t.Logf("not all could be kept: %v", err)
	}
	w.t.Logf("data directories and logs are kept in %s", kept)
}
