package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// The delivery limits of the three nodes in this test.
const (
	slotsPerNode    = 5
	slotsPerNetwork = 6
	bytesPerSecond  = 32 << 10 // per node
	burstBytes      = 16 << 10 // per node; equals BandwidthBurst in delivery/session
)

// sessionTracker counts the concurrent delivery sessions at the customer servers during a login storm. It delays
// the reply to each message until the gate channel of the server's network is closed.
type sessionTracker struct {
	gates map[string]chan struct{} // by network; the key "" covers all other networks

	mu     sync.Mutex     // guards the fields below
	active map[string]int // blocked sessions by network, by node IP, and under "all"
	peak   map[string]int
	served map[string]int // messages received, by gate
}

func networkOf(addr string) string { return addr[:strings.LastIndexByte(addr, '.')] }

// onMessage blocks a session until its gate is released. It decrements the counts before the reply is sent, so that
// the session is no longer counted when bsmtpd reuses its slot.
func (s *sessionTracker) onMessage(a arrival) {
	network := networkOf(a.serverIP)
	s.count(1, network, a.clientIP, "all")
	gate := network
	if s.gates[gate] == nil {
		gate = ""
	}
	<-s.gates[gate]
	s.count(-1, network, a.clientIP, "all")
	s.mu.Lock()
	s.served[gate]++
	s.mu.Unlock()
}

func (s *sessionTracker) count(n int, names ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range names {
		s.active[name] += n
		s.peak[name] = max(s.peak[name], s.active[name])
	}
}

// waitForCount waits until counts[name] reaches want. It fails the test if the count is then higher.
func (s *sessionTracker) waitForCount(t *testing.T, ctx context.Context, counts map[string]int, name string, want int) {
	t.Helper()
	var got int
	if err := waitUntil(ctx, 10*time.Millisecond, "the expected value is reached", func() (bool, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		got = counts[name]
		return got >= want, nil
	}); err != nil || got > want {
		t.Fatalf("%q: got %d, want %d: %v", name, got, want, err)
	}
}

// All customers log in at three real nodes. More than half are in one network, log in first, and have servers that
// hang. They must occupy only the delivery slots allowed for one network. Meanwhile the other customers must
// receive their mail, within each node's slot and bandwidth limits.
func TestClusterLoginStormRespectsLimitsWithoutStarvation(t *testing.T) {
	tier.Integration(t)
	const sameNetwork, others = 40, 30
	const busyNetwork = "127.1.0"
	program := harness.Program(t)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	b := &bench{out: io.Discard, quick: true, rounds: 1, skipPeers: true, binary: program}
	if err := b.open(ctx, os.TempDir()); err != nil {
		t.Fatal(err)
	}
	defer b.close()
	cluster := newLocalCluster(b)
	defer cluster.stop()
	if err := cluster.start(ctx, serverConfig{hold: true, settings: map[string]any{
		"delivery.sessions": slotsPerNode, "delivery.sessions_per_network": slotsPerNetwork, "delivery.bandwidth": bytesPerSecond,
	}}); err != nil {
		t.Fatal(err)
	}
	servers := serverAddrsByNetwork(t, sameNetwork, others)
	c := &populatedServer{cluster.nodes[0], len(servers)}
	if err := c.importAccounts(ctx, func(i int) string { return servers[i] }); err != nil {
		t.Fatal(err)
	}
	if err := b.queueOnePerAccount(ctx, c, []string{c.smtp}); err != nil {
		t.Fatal(err)
	}

	s := &sessionTracker{gates: map[string]chan struct{}{busyNetwork: make(chan struct{}), "": make(chan struct{})},
		active: map[string]int{}, peak: map[string]int{}, served: map[string]int{}}
	customers, err := startCustomerServers(servers, s.onMessage, "PIPELINING", "CHUNKING")
	if err != nil {
		t.Fatal(err)
	}
	defer customers.stop()
	open := func(gate string) { close(s.gates[gate]) }
	start := time.Now()
	logIn(t, ctx, cluster, 0, sameNetwork)
	s.waitForCount(t, ctx, s.active, busyNetwork, slotsPerNetwork)
	logIn(t, ctx, cluster, sameNetwork, c.accounts)
	s.waitForCount(t, ctx, s.active, "all", slotsPerNode*len(cluster.nodes))
	for _, n := range cluster.nodes {
		s.waitForCount(t, ctx, s.active, n.ip, slotsPerNode)
	}
	open("")
	s.waitForCount(t, ctx, s.served, "", others)
	s.waitForCount(t, ctx, s.served, busyNetwork, 0)
	open(busyNetwork)
	s.waitForCount(t, ctx, s.served, busyNetwork, sameNetwork)
	elapsed := time.Since(start)

	if s.peak[busyNetwork] > slotsPerNetwork {
		t.Errorf("%d concurrent sessions to one network, limit %d", s.peak[busyNetwork], slotsPerNetwork)
	}
	for _, n := range cluster.nodes {
		if s.peak[n.ip] > slotsPerNode {
			t.Errorf("%s had %d concurrent sessions, limit %d", n.node, s.peak[n.ip], slotsPerNode)
		}
	}
	const sent, nodes = (sameNetwork + others) * 4096, 3
	if minElapsed := time.Duration(sent-nodes*burstBytes) * time.Second / (nodes * bytesPerSecond); elapsed < minElapsed {
		t.Errorf("sent %d bytes in %s; the bandwidth limit requires %s", sent, elapsed, minElapsed)
	}
}

// serverAddrsByNetwork returns customer server addresses. The first sameNetwork share a /24 network, and each of
// the others has its own.
func serverAddrsByNetwork(t *testing.T, sameNetwork, others int) []string {
	free, err := freeAddr()
	if err != nil {
		t.Fatal(err)
	}
	_, port, err := net.SplitHostPort(free)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for i := range sameNetwork {
		out = append(out, fmt.Sprintf("127.1.0.%d:%s", 1+i, port))
	}
	for i := range others {
		out = append(out, fmt.Sprintf("127.1.%d.1:%s", 1+i, port))
	}
	return out
}

// logIn reports logins for the accounts in [from, end), distributed round-robin over the nodes.
func logIn(t *testing.T, ctx context.Context, cluster *localCluster, from, end int) {
	t.Helper()
	var clients []*accessServer
	for _, n := range cluster.nodes {
		a, err := newAccessServer(n.radius)
		if err != nil {
			t.Fatal(err)
		}
		defer a.conn.Close()
		clients = append(clients, a)
	}
	for i := from; i < end; i++ {
		if _, err := clients[i%len(clients)].login(ctx, accountLogin(i)); err != nil {
			t.Fatal(err)
		}
	}
}
