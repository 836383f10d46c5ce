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

// The limits of the three nodes in this test.
const (
	placesPerNode    = 5
	placesPerNetwork = 6
	bytesPerSecond   = 32 << 10 // of each node
	bytesAtOnce      = 16 << 10 // likewise; delivery.limitBurst
)

// street is what customers' servers see of a storm. They let every sender wait for the
// answer to his message, until their gate is open.
type street struct {
	gates map[string]chan struct{} // by network; "" is that of all others

	mu     sync.Mutex     // guards the rest
	now    map[string]int // senders that wait, by network, and by node
	most   map[string]int
	served map[string]int // by gate
}

func networkOf(addr string) string { return addr[:strings.LastIndexByte(addr, '.')] }

// took keeps a sender waiting. He is counted out before he is answered: only then is
// his place free for another one.
func (s *street) took(a arrival) {
	network := networkOf(a.at)
	s.count(1, network, a.from, "all")
	gate := network
	if s.gates[gate] == nil {
		gate = ""
	}
	<-s.gates[gate]
	s.count(-1, network, a.from, "all")
	s.mu.Lock()
	s.served[gate]++
	s.mu.Unlock()
}

func (s *street) count(n int, names ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range names {
		s.now[name] += n
		s.most[name] = max(s.most[name], s.now[name])
	}
}

// sees waits until a count has a value.
func (s *street) sees(t *testing.T, ctx context.Context, counts map[string]int, name string, want int) {
	t.Helper()
	var got int
	if err := until(ctx, 10*time.Millisecond, "the expected value is reached", func() (bool, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		got = counts[name]
		return got >= want, nil
	}); err != nil || got > want {
		t.Fatalf("%q: got %d, want %d: %v", name, got, want, err)
	}
}

// Everybody logs in at three real nodes. More than half of the customers live in one
// network, come first, and their servers hang. They get the places of their network and
// no more; all others are served beside them, through places that every node has the
// same number of, and no faster than the line may be used.
func TestAStormKeepsItsLimitsOverThreeNodesAndNobodyStarves(t *testing.T) {
	tier.Integration(t)
	const neighbours, others = 40, 30
	const crowded = "127.1.0"
	program := harness.Program(t)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	b := &bench{out: io.Discard, quick: true, alone: true, binary: program}
	if err := b.open(ctx, os.TempDir()); err != nil {
		t.Fatal(err)
	}
	defer b.close()
	trio := newTrio(b)
	defer trio.stop()
	if err := trio.start(ctx, setup{hold: true, settings: map[string]any{
		"delivery.sessions": placesPerNode, "delivery.sessions_per_network": placesPerNetwork, "delivery.bandwidth": bytesPerSecond,
	}}); err != nil {
		t.Fatal(err)
	}
	servers := houses(t, neighbours, others)
	c := &crowd{trio.nodes[0], len(servers)}
	if err := c.enrol(ctx, func(i int) string { return servers[i] }); err != nil {
		t.Fatal(err)
	}
	if err := b.oneEach(ctx, c, []string{c.smtp}); err != nil {
		t.Fatal(err)
	}

	s := &street{gates: map[string]chan struct{}{crowded: make(chan struct{}), "": make(chan struct{})},
		now: map[string]int{}, most: map[string]int{}, served: map[string]int{}}
	k, err := startCustomers(servers, s.took, "PIPELINING", "CHUNKING")
	if err != nil {
		t.Fatal(err)
	}
	defer k.stop()
	open := func(gate string) { close(s.gates[gate]) }
	began := time.Now()
	logIn(t, ctx, trio, 0, neighbours)
	s.sees(t, ctx, s.now, crowded, placesPerNetwork)
	logIn(t, ctx, trio, neighbours, c.size)
	s.sees(t, ctx, s.now, "all", placesPerNode*len(trio.nodes))
	for _, n := range trio.nodes {
		s.sees(t, ctx, s.now, n.ip, placesPerNode)
	}
	open("")
	s.sees(t, ctx, s.served, "", others)
	s.sees(t, ctx, s.served, crowded, 0)
	open(crowded)
	s.sees(t, ctx, s.served, crowded, neighbours)
	took := time.Since(began)

	if s.most[crowded] > placesPerNetwork {
		t.Errorf("%d concurrent sessions to one network, limit %d", s.most[crowded], placesPerNetwork)
	}
	for _, n := range trio.nodes {
		if s.most[n.ip] > placesPerNode {
			t.Errorf("%s had %d concurrent sessions, limit %d", n.node, s.most[n.ip], placesPerNode)
		}
	}
	const sent, nodes = (neighbours + others) * 4096, 3
	if least := time.Duration(sent-nodes*bytesAtOnce) * time.Second / (nodes * bytesPerSecond); took < least {
		t.Errorf("sent %d bytes in %s; the bandwidth limit requires %s", sent, took, least)
	}
}

// houses are addresses of servers: some in one network, the others each in its own.
func houses(t *testing.T, neighbours, others int) []string {
	free, err := freeAddr()
	if err != nil {
		t.Fatal(err)
	}
	_, port, err := net.SplitHostPort(free)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for i := range neighbours {
		out = append(out, fmt.Sprintf("127.1.0.%d:%s", 1+i, port))
	}
	for i := range others {
		out = append(out, fmt.Sprintf("127.1.%d.1:%s", 1+i, port))
	}
	return out
}

// logIn lets customers log in, through all nodes in turn.
func logIn(t *testing.T, ctx context.Context, trio *trio, from, end int) {
	t.Helper()
	var doors []*access
	for _, n := range trio.nodes {
		a, err := newAccess(n.radius)
		if err != nil {
			t.Fatal(err)
		}
		defer a.conn.Close()
		doors = append(doors, a)
	}
	for i := from; i < end; i++ {
		if _, err := doors[i%len(doors)].login(ctx, crowdLogin(i)); err != nil {
			t.Fatal(err)
		}
	}
}
