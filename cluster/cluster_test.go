package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/bootstrap"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/simtest/simnet"
	"bsmtpd/spool"
	"bsmtpd/test/crashfs"
	"bsmtpd/test/tier"
)

// testCluster is a cluster on a simulated or real loopback interface, with in-memory or real disks.
type testCluster struct {
	t     testing.TB
	net   host.Net
	dir   string // parent of the data directories; empty for in-memory disks
	nodes map[string]*testNode
	tweak func(*Options)

	closing sync.WaitGroup // calls of closeInBackground

	mu     sync.Mutex // guards opened
	opened []*Node
}

type testNode struct {
	*Node
	name    string
	address string
	disk    *crashfs.FS
	slow    *slowFS // the wrapper through which the node accesses disk
}

func (tc *testCluster) options(tn *testNode) (host.Host, Options) {
	h, dir := host.System(), "/data"
	h.Net = tc.net
	if tc.dir != "" {
		dir = filepath.Join(tc.dir, tn.name)
	} else {
		tn.slow = &slowFS{FS: host.MemFS(tn.disk)}
		h.FS = tn.slow
	}
	opts := Options{Dir: dir, Node: tn.name, Listen: tn.address, Settings: machine.DefaultSettings(), Registry: metric.New(), ElectionTimeout: time.Second, ApplyTimeout: time.Minute,
		Log: slog.New(slog.NewTextHandler(newTestWriter(tc.t, tn.name), nil)), Version: "test"}
	if _, isSimulated := tc.net.(*simnet.Machine); isSimulated {
		opts.SimulatedTime = true
		opts.CacheBytes, opts.MemTableBytes = testCacheBytes, testMemTableBytes
	}
	if tc.tweak != nil {
		tc.tweak(&opts)
	}
	return h, opts
}

// testWriter writes a node's log to the test log until the test ends. A crashed node still logs after that, and the
// race detector reports any call of t.Log that is not ordered before the end of the test.
type testWriter struct {
	name string

	mu sync.Mutex
	t  testing.TB // nil after the test has ended
}

func newTestWriter(t testing.TB, name string) *testWriter {
	w := &testWriter{name: name, t: t}
	t.Cleanup(func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.t = nil
	})
	return w
}

func (w *testWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.t != nil {
		w.t.Log(w.name, strings.TrimSpace(string(b)))
	}
	return len(b), nil
}

// lastPort is the last port that freeAddress has tried.
var lastPort atomic.Uint32

// freeAddress returns an unused loopback address. Its port is below the ephemeral range and the range of
// test/harness, so it is still free when a stopped node restarts.
func (tc *testCluster) freeAddress() string {
	lastPort.CompareAndSwap(0, 10_000+rand.Uint32N(8_000))
	for range 1000 {
		address := fmt.Sprint("127.0.0.1:", lastPort.Add(1))
		if l, err := tc.net.Listen("tcp", address); err == nil {
			l.Close()
			return address
		}
	}
	tc.t.Fatal("no port of loopback is free")
	return ""
}

func (tc *testCluster) start(tn *testNode) {
	tc.t.Helper()
	n, err := tc.open(tc.options(tn))
	if err != nil {
		tc.t.Fatal(err)
	}
	tn.Node = n
	ctx, cancel := context.WithTimeout(tc.t.Context(), time.Minute)
	defer cancel()
	if err := n.WaitReady(ctx); err != nil {
		tc.t.Fatal(err)
	}
}

// newTestCluster starts a cluster of count nodes. The test must run under simulate.
func newTestCluster(t *testing.T, count int, tweak func(*Options)) *testCluster {
	tc := newEmptyCluster(t, simulatedLoopback(), "")
	tc.tweak = tweak
	tc.startNodes(count)
	return tc
}

// newEmptyCluster returns a cluster without nodes. See testCluster for dir.
func newEmptyCluster(t testing.TB, network host.Net, dir string) *testCluster {
	tc := &testCluster{t: t, net: network, dir: dir, nodes: map[string]*testNode{}}
	t.Cleanup(func() {
		tc.closing.Wait()
		for _, n := range tc.opened {
			tc.closeInBackground(n)
		}
		tc.closing.Wait()
	})
	return tc
}

// open opens a node that is closed at the end of the test.
func (tc *testCluster) open(h host.Host, o Options) (*Node, error) {
	n, err := Open(h, o)
	if err != nil {
		return nil, err
	}
	tc.mu.Lock()
	defer tc.mu.Unlock()
	tc.opened = append(tc.opened, n)
	return n, nil
}

// closeInBackground begins to close a node. The test must not close it again; see simulate.
func (tc *testCluster) closeInBackground(n *Node) { tc.closing.Go(func() { n.Close() }) }

func (tc *testCluster) startNodes(count int) {
	for i := range count {
		tc.join(fmt.Sprintf("n%d", i+1))
	}
}

func (tc *testCluster) join(name string) *testNode {
	tc.t.Helper()
	tn := &testNode{name: name, address: tc.freeAddress(), disk: crashfs.New()}
	if len(tc.nodes) > 0 {
		m := tc.anyNode()
		var text string
		tc.eventually("a token", func() error {
			token, err := m.NewToken(tc.t.Context(), 1, time.Hour, "test")
			text = token.Text()
			return err
		})
		h, opts := tc.options(tn)
		if _, err := bootstrap.Join(tc.t.Context(), h, bootstrap.JoinOptions{Dir: opts.Dir, Node: name, Address: m.address, Token: text, Advertise: opts.Listen, Version: "test"}); err != nil {
			tc.t.Fatal(err)
		}
	}
	tc.nodes[name] = tn
	tc.start(tn)
	tc.eventually(name+" has a vote", func() error {
		if role := roleOf(name, "", tn.raft.GetConfiguration().Configuration()); role != RoleVoter {
			return fmt.Errorf("its role is %q", role) // Status is too expensive to poll
		}
		all, err := tn.Status(tc.t.Context())
		for _, m := range all {
			if m.Node == name && (m.Role == RoleVoter || m.Role == RoleLeader) {
				return err
			}
		}
		return fmt.Errorf("%+v", all)
	})
	return tn
}

func (tc *testCluster) anyNode() *testNode {
	for _, o := range tc.nodes {
		return o
	}
	return nil
}

func (tc *testCluster) eventually(what string, try func() error) {
	tc.t.Helper()
	var err error
	for start := time.Now(); time.Since(start) < 2*time.Minute; time.Sleep(10 * time.Millisecond) {
		if err = try(); err == nil {
			return
		}
	}
	tc.t.Fatalf("%s: %v", what, err)
}

func (tc *testCluster) leader() *testNode {
	tc.t.Helper()
	var l *testNode
	tc.eventually("a leader", func() error {
		for _, o := range tc.nodes {
			if o.Node != nil && o.leaderReady.Load() && o.IsLeader() {
				l = o
				return nil
			}
		}
		return errors.New("nobody leads")
	})
	return l
}

func (tc *testCluster) followers() []*testNode { return tc.others(tc.leader()) }

// others returns all nodes but one. Unlike followers, it omits a former leader even after an election.
func (tc *testCluster) others(tn *testNode) (out []*testNode) {
	for _, o := range tc.nodes {
		if o != tn {
			out = append(out, o)
		}
	}
	return out
}

// crash stops a node as a power cut would.
func (tc *testCluster) crash(tn *testNode, seed uint64) {
	tn.link.Close() // first, so that nothing after the power cut reaches the peers
	after := tn.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(seed, 7))})
	tc.closeInBackground(tn.Node)
	tn.disk = after
}

// checkIdle returns an error if a batch is pending or an entry is not yet applied on every node. That can happen
// when a caller has stopped waiting for its proposal.
func (tc *testCluster) checkIdle() error {
	var last uint64
	for _, o := range tc.nodes {
		o.outbox.mu.Lock()
		sent := len(o.outbox.pending)
		o.outbox.mu.Unlock()
		if sent > 0 {
			return fmt.Errorf("%s has %d batches on their way", o.name, sent)
		}
		last = max(last, o.raft.LastIndex())
	}
	for _, o := range tc.nodes {
		if at := o.raft.AppliedIndex(); at < last {
			return fmt.Errorf("%s has applied %d entries of %d", o.name, at, last)
		}
	}
	return nil
}

// waitConverged waits until all replicas have applied everything and compares them.
func (tc *testCluster) waitConverged() {
	tc.t.Helper()
	tc.eventually("the replicas have caught up", func() error {
		if err := tc.checkIdle(); err != nil {
			return err
		}
		for _, o := range tc.nodes {
			if err := o.Barrier(tc.t.Context()); err != nil {
				return err
			}
		}
		return nil
	})
	// A barrier is a log entry and changes the hash, so a retry of the comparison must not add another.
	tc.eventually("the replicas are equal", func() error {
		if err := tc.checkIdle(); err != nil {
			return err
		}
		var first *testNode
		var want uint64
		for _, o := range tc.nodes {
			h, err := hashRecords(o.Spool(), nil)
			if err != nil {
				return err
			}
			if first == nil {
				first, want = o, h
			} else if h != want {
				return fmt.Errorf("%s at entry %d and %s at entry %d differ", first.name, first.progress().applied, o.name, o.progress().applied)
			}
		}
		return nil
	})
}

func (tc *testCluster) addAccount(tn *testNode, login string) {
	tc.t.Helper()
	tc.eventually("account "+login, func() error { // the leader may change meanwhile
		results, err := command.Propose(tc.t.Context(), tn, directory.PutAccounts{By: "test", Items: []directory.PutAccount{{Account: directory.Account{Login: mail.Login(login), Quota: 1 << 30}}}})
		if err != nil {
			return err
		}
		return results[0].Err()
	})
	if a, err := tn.Directory().Account(mail.Login(login)); err != nil || a == nil {
		tc.t.Fatalf("%s does not read what it has written: %v, %v", tn.name, a, err)
	}
}

func (tn *testNode) sendMail(ctx context.Context, body, login string) (spool.EnqueueResult, error) {
	return tn.Enqueue(ctx, spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(len(body)),
		Targets: []spool.Target{{Queue: spool.AccountQueue(mail.Login(login)), To: []mail.Recipient{{Address: mail.Address("info@" + login + ".example")}}}}}, strings.NewReader(body))
}

func TestEachNodeTakesMailAndAllHaveIt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		tc.addAccount(tc.followers()[0], "jansen")
		for _, size := range []int{100, 3 * spool.ChunkBytes} {
			for name, o := range tc.nodes {
				body := name + strings.Repeat(" text", size/5)
				got, err := o.sendMail(t.Context(), body, "jansen")
				if err != nil {
					t.Fatal(name, err)
				}
				for reader, r := range tc.nodes {
					if err := r.Barrier(t.Context()); err != nil {
						t.Fatal(err)
					}
					fx := &fixture{t: t, node: r.Node}
					if fx.readBody("account/jansen", got.ID) != body {
						t.Errorf("%s reads another text than %s has taken", reader, name)
					}
				}
			}
		}
		tc.waitConverged()
	})
}

// All nodes accept mail while three leaders and then a follower lose power in turn. Every acknowledged message is
// stored exactly once, and no other message is duplicated.
func TestNothingIsLostOrDoubledWhenLeadersDie(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		tc.addAccount(tc.leader(), "jansen")
		var mu sync.Mutex
		acked, tried := map[string]int{}, map[string]bool{}
		stop := make(chan struct{})
		var wg sync.WaitGroup
		current := func(name string) *testNode {
			mu.Lock()
			defer mu.Unlock()
			return tc.nodes[name]
		}
		// Slow syncs let the power fail between a write and its sync, and limit the number of messages.
		syncTime := tier.Pick[time.Duration](15, 8, 2) * time.Millisecond
		for name, o := range tc.nodes {
			o.slow.setSyncTime(syncTime)
			for k := range 4 {
				wg.Go(func() {
					for i := 0; t.Context().Err() == nil; i++ {
						select {
						case <-stop:
							return
						default:
						}
						body := fmt.Sprintf("%s/%d/%d", name, k, i)
						mu.Lock()
						tried[body] = true
						mu.Unlock()
						_, err := current(name).sendMail(t.Context(), body, "jansen")
						mu.Lock()
						if err == nil {
							acked[body]++
						}
						mu.Unlock()
						time.Sleep(5 * time.Millisecond)
					}
				})
			}
		}
		for seed := range uint64(4) {
			time.Sleep(400 * time.Millisecond)
			victim := tc.leader()
			if seed == 3 {
				victim = tc.followers()[0]
			}
			tc.crash(victim, seed)
			time.Sleep(200 * time.Millisecond)
			fresh := &testNode{name: victim.name, address: victim.address, disk: victim.disk}
			tc.start(fresh)
			fresh.slow.setSyncTime(syncTime)
			mu.Lock()
			tc.nodes[victim.name] = fresh
			mu.Unlock()
		}
		time.Sleep(400 * time.Millisecond)
		close(stop)
		wg.Wait()
		tc.waitConverged()
		for name, o := range tc.nodes {
			if reason, _ := o.RollbackWarning(); reason != "" {
				t.Errorf("%s lost its power and nothing else: %s", name, reason)
			}
		}
		have := map[string]int{}
		var err error
		r := tc.leader()
		fx := &fixture{t: t, node: r.Node}
		for m := range r.Spool().Messages("account/jansen", 0, &err) {
			have[fx.readBody("account/jansen", m.ID)]++
		}
		if err != nil {
			t.Fatal(err)
		}
		for body := range acked {
			if have[body] != 1 {
				t.Errorf("%s was acknowledged and is there %d times", body, have[body])
			}
		}
		for body, n := range have {
			if n > 1 {
				t.Errorf("%s is there %d times", body, n)
			}
			if !tried[body] {
				t.Errorf("%s was never sent", body)
			}
		}
		t.Logf("%d tried, %d acknowledged, %d there", len(tried), len(acked), len(have))
	})
}
