package cluster

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/host"
	"bsmtpd/simtest/simnet"
)

// simulate runs a parallel test in simulated time, in which a busy machine causes no timeouts or elections.
//
// Time advances only when all goroutines are idle, and waiting for a mutex is not idle. The test must therefore not
// wait while it holds a mutex, loop without a pause, or call Close on a node that is still closing.
func simulate(t *testing.T, test func(*testing.T)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		// Time stops at the end of the test, so let the last timeouts expire after the nodes are closed.
		t.Cleanup(func() { time.Sleep(2 * time.Minute) })
		test(t)
	})
}

// simulatedLoopback returns an in-memory network with the single address 127.0.0.1. Its latency lets time advance
// during a loop of requests. See simnet.Link.Window for the window size.
func simulatedLoopback() host.Net {
	network, addr := simnet.New(), netip.MustParseAddr("127.0.0.1")
	network.SetLink(addr, simnet.Link{Latency: 500 * time.Microsecond, Window: 4 << 20})
	return network.AddMachine(addr)
}
