package delivery

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/session"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// clusterFixture is a fixture with nodes n1 to nN that share one spool. fixture.scheduler belongs to n1.
type clusterFixture struct {
	*fixture
	nodes map[string]*testNode

	mu           sync.Mutex // guards what follows
	peakSessions map[string]int
	claims       map[string]int // number of claims granted to each node
}

// testNode is a Scheduler whose spool commands and RPCs can be made to fail.
type testNode struct {
	*Scheduler
	cluster       *clusterFixture
	name          string
	uplink        *uplink
	reg           *metric.Registry
	partitioned   atomic.Bool               // spool commands and RPCs fail
	fakeAccepting atomic.Bool               // the node appears to accept sessions even if it does not
	dead          atomic.Bool               // other nodes can detect that the node is down
	leaderLostAt  atomic.Pointer[time.Time] // when contact with the leader was lost; nil while in contact
	disconnected  chan struct{}
	cancel        context.CancelFunc
	done          chan struct{}
}

var (
	_ Spool  = (*testNode)(nil)
	_ Remote = (*testNode)(nil)
)

// withCluster runs fn in a synctest bubble with n nodes, of which n1 is the leader.
func withCluster(t *testing.T, n int, fn func(t *testing.T, f *clusterFixture), opts ...func(*Config)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &clusterFixture{fixture: newBareFixture(t), nodes: map[string]*testNode{}, peakSessions: map[string]int{}, claims: map[string]int{}}
		for i := range n {
			node := &testNode{cluster: f, name: fmt.Sprintf("n%d", i+1), reg: metric.New(), disconnected: make(chan struct{})}
			deps := f.deps(node.name, node.reg)
			deps.Spool, deps.Remote, deps.LeaderContact = node, node, node.leaderContact
			node.uplink = &uplink{Net: f.net, DNS: f.dns}
			deps.Host.Net, deps.Host.DNS = node.uplink, node.uplink
			node.Scheduler = New(f.config(opts...), deps)
			f.nodes[node.name] = node
			if i == 0 {
				f.fixture.scheduler = node.Scheduler
			} else {
				f.peers = append(f.peers, node.Scheduler)
			}
		}
		for _, node := range f.nodes {
			node.run()
		}
		f.advance(time.Millisecond)
		f.nodes["n1"].SetLeader(true)
		synctest.Wait() // let n1 take up its role before the test starts
		defer f.closeCluster()
		fn(t, f)
	})
}

func (f *clusterFixture) closeCluster() {
	for _, member := range f.nodes {
		member.cancel()
		<-member.done
	}
	for _, member := range f.dir.servers {
		member.close()
	}
	if err := f.db.Close(); err != nil {
		f.t.Error(err)
	}
}

func (n *testNode) run() {
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel, n.done = cancel, make(chan struct{})
	n.dead.Store(false)
	go func() {
		n.Scheduler.Run(ctx)
		close(n.done)
	}()
}

// partition cuts the node off from the spool and the other nodes.
func (n *testNode) partition() {
	n.partitioned.Store(true)
	close(n.disconnected)
}

// crash simulates a power failure.
func (n *testNode) crash() {
	n.partition()
	n.cancel()
	<-n.done
	n.dead.Store(true)
}

// loseLeader partitions the node and makes it report lost contact with the leader.
func (n *testNode) loseLeader() {
	now := time.Now()
	n.leaderLostAt.Store(&now)
	n.partition()
}

func (n *testNode) leaderContact(time.Time) session.LeaderContact {
	since := n.leaderLostAt.Load()
	switch {
	case since == nil || time.Since(*since) < 15*time.Second:
		return session.ContactOK
	case time.Since(*since) < 25*time.Second:
		return session.ContactStale
	}
	return session.ContactLost
}

func (n *testNode) FindOrphans(ctx context.Context, node string, queues []spool.QueueName) ([]spool.QueueName, string, error) {
	peer := n.cluster.nodes[node]
	since := peer.leaderLostAt.Load()
	switch {
	case peer.dead.Load():
		return queues, "it is dead", nil
	case since != nil && time.Since(*since) >= 30*time.Second:
		return queues, "it is silent", nil
	case n.partitioned.Load() || peer.partitioned.Load():
		return nil, "", errPartitioned
	}
	idle, err := peer.IdleQueues(ctx, queues)
	return idle, "it says so", err
}

var errPartitioned = mail.Fail(mail.Unavailable, "no leader can be reached")

func (n *testNode) Claim(ctx context.Context, c spool.Claim) (r spool.ClaimResult, err error) {
	if n.partitioned.Load() {
		return r, errPartitioned
	}
	r, err = n.cluster.fixture.Claim(ctx, c)
	if err == nil && r.Denial == spool.Granted && c.Session == 0 {
		n.cluster.mu.Lock()
		n.cluster.claims[n.name]++
		n.cluster.mu.Unlock()
	}
	return r, err
}

// ProposeCommand implements command.Proposer.
func (n *testNode) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case spool.TakeOver:
		return n.TakeOver(ctx, cmd)
	}
	return nil, req.Unsupported()
}

func (n *testNode) TakeOver(ctx context.Context, c spool.TakeOver) (r spool.ClaimResult, err error) {
	if n.partitioned.Load() {
		return r, errPartitioned
	}
	return n.cluster.fixture.TakeOver(ctx, c)
}

func (n *testNode) Settle(ctx context.Context, c spool.Settle) (r spool.SettleResult, err error) {
	if n.partitioned.Load() {
		return r, errPartitioned
	}
	return n.cluster.fixture.Settle(ctx, c)
}

func (n *testNode) Finish(ctx context.Context, c spool.Finish) (r spool.FinishResult, err error) {
	if n.partitioned.Load() {
		return r, errPartitioned
	}
	return n.cluster.fixture.Finish(ctx, c)
}

func (n *testNode) SetProblem(ctx context.Context, c spool.SetProblem) error {
	if n.partitioned.Load() {
		return errPartitioned
	}
	return n.cluster.fixture.SetProblem(ctx, c)
}

func (n *testNode) Nodes() (out []RemoteNode) {
	for _, peer := range n.cluster.nodes {
		if peer != n {
			c := peer.Capacity()
			out = append(out, RemoteNode{Name: peer.name, Sessions: c.Sessions, Dialing: c.Dialing, BackgroundDialing: c.BackgroundDialing, Accepting: c.Accepting || peer.fakeAccepting.Load(), StoreFailing: c.StoreFailing})
		}
	}
	slices.SortFunc(out, func(a, b RemoteNode) int { return strings.Compare(a.Name, b.Name) })
	return out
}

func (n *testNode) Push(ctx context.Context, node string, a Assignment, onClaim func()) (Report, error) {
	peer := n.cluster.nodes[node]
	if n.partitioned.Load() || peer.partitioned.Load() {
		return Report{}, NotStarted(mail.Unavailable, "no connection")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan struct{})
	defer close(done)
	go func() {
		select {
		case <-n.disconnected:
		case <-peer.disconnected:
		case <-done:
		}
		cancel(errors.New("the line broke"))
	}()
	return peer.Serve(ctx, a, onClaim)
}

// addCustomers creates accounts c1 to cN, each with its own server in the same network.
func (f *clusterFixture) addCustomers(n int, newServer func(i int) *fakeMX) (servers []*fakeMX) {
	for i := range n {
		addr := netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)})
		f.dir.putAccount(customerLogin(i), directory.Account{Addresses: []netip.Addr{addr}})
		servers = append(servers, f.serve(addr.String()+":25", newServer(i)))
	}
	return servers
}

func customerLogin(i int) mail.Login { return mail.Login(fmt.Sprintf("c%d", i+1)) }

// countSessions returns the number of unexpired claims per node and updates peakSessions.
func (f *clusterFixture) countSessions() map[string]int {
	counts := map[string]int{}
	var err error
	for queue := range (spool.Reader{R: f.db}).Queues("", &err) {
		if queue.Claim != nil && queue.Claim.Until > f.now() {
			counts[queue.Claim.Node]++
		}
	}
	if err != nil {
		f.t.Fatal(err)
	}
	total := 0
	for node, n := range counts {
		f.peakSessions[node] = max(f.peakSessions[node], n)
		total += n
	}
	f.peakSessions["all"] = max(f.peakSessions["all"], total)
	return counts
}

// advanceAndSample advances the clock by d and calls countSessions after each step.
func (f *clusterFixture) advanceAndSample(d, step time.Duration) {
	for ; d > 0; d -= step {
		f.advance(step)
		f.countSessions()
	}
}

// wantDelivered fails the test unless each customer received their messages once, in order and over one connection
// at a time.
func (f *clusterFixture) wantDelivered(servers []*fakeMX, want string) {
	f.t.Helper()
	for i, server := range servers {
		if got := server.bodies(); got != want || server.maxOpen > 1 {
			f.t.Errorf("customer %d got %q over %d connections at a time, want %q over one", i+1, got, server.maxOpen, want)
		}
		f.wantQueued(spool.AccountQueue(customerLogin(i)), 0)
	}
}

func (n *testNode) metric(name string, labels ...string) float64 {
	n.cluster.t.Helper()
	return metricValue(n.cluster.t, n.reg, name, labels...)
}
