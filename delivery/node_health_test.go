package delivery

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// uplink is one node's access to the network and to DNS.
type uplink struct {
	host.Net
	host.DNS
	isBlocked atomic.Pointer[func(address string) bool]
	dnsError  atomic.Pointer[net.DNSError]
	dials     atomic.Int64
	delay     atomic.Int64 // of each connection
}

func (u *uplink) block(isBlocked func(address string) bool) { u.isBlocked.Store(&isBlocked) }

func (u *uplink) setDown(down bool) { u.block(func(string) bool { return down }) }

func (u *uplink) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	u.dials.Add(1)
	if isBlocked := u.isBlocked.Load(); isBlocked != nil && (*isBlocked)(address) {
		return nil, &net.OpError{Op: "dial", Err: syscall.ENETUNREACH}
	}
	time.Sleep(time.Duration(u.delay.Load()))
	return u.Net.Dial(ctx, network, local, address)
}

func (u *uplink) Addrs(ctx context.Context, name string) ([]netip.Addr, bool, error) {
	if err := u.dnsError.Load(); err != nil {
		return nil, false, err
	}
	return u.DNS.Addrs(ctx, name)
}

// mailInTurn sends mail to the first n customers, one at a time, so that the idle leader makes each first attempt.
func (f *clusterFixture) mailInTurn(n int, body string) {
	for i := range n {
		f.enqueueFor(string(customerLogin(i)), body+"\r\n")
		f.advance(time.Second)
	}
}

func (f *clusterFixture) wantSick(want ...string) {
	f.t.Helper()
	if got := f.nodes["n1"].SickNodes(); !slices.Equal(slices.Sorted(maps.Keys(got)), want) {
		f.t.Fatalf("sick nodes: %v, want %v", got, want)
	}
}

func (f *clusterFixture) wantDials(want string) {
	f.t.Helper()
	dials := func(node string) int64 { return f.nodes[node].uplink.dials.Load() }
	if got := fmt.Sprint(dials("n1"), dials("n2"), dials("n3")); got != want {
		f.t.Fatalf("connection attempts per node: %s, want %s", got, want)
	}
}

// retryInterval includes exactly one regular retry.
var retryInterval = spool.DefaultSettings().Retry + time.Second

func TestQueueMovesToTheNodeThatAFirewallAdmits(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(1, slowServers(0))
		f.nodes["n1"].uplink.setDown(true)
		f.nodes["n2"].uplink.setDown(true)
		f.mailInTurn(1, "1")
		f.advance(2 * retryInterval)
		f.mailInTurn(1, "2")
		f.wantDelivered(servers, "1 2")
		f.wantDials("1 1 2")
		f.wantSick()
	})
}

func TestDeferredQueueStaysWithItsNodeForAnHour(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(2, slowServers(10*time.Second))
		servers[1].setOnData(func(*mxConn, *receivedMessage) string { return "451 4.7.1 Greylisted" })
		f.mailInTurn(2, "1") // n1 is busy with the first customer
		f.advance(maxGreylisting - time.Minute)
		if n := servers[1].connections(); n < 3 {
			t.Fatalf("%d connections, want at least 3", n)
		}
		f.wantDials(fmt.Sprint(1, servers[1].connections(), 0))
		f.advance(3 * retryInterval)
		if f.nodes["n1"].uplink.dials.Load() == 1 {
			t.Fatal("no other node has tried")
		}
	})
}

func TestSickNodeGetsOnlyProbesUntilItRecovers(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(minMissedServers+2, slowServers(0))
		f.nodes["n1"].uplink.setDown(true)
		f.mailInTurn(minMissedServers, "1")
		f.advance(retryInterval)
		f.wantSick("n1")

		f.enqueueFor("c4", "1\r\n")
		f.advance(time.Second)
		f.wantDelivered(servers[:4], "1")
		f.advance(10 * time.Minute)
		f.wantSick("n1")

		f.nodes["n1"].uplink.setDown(false)
		f.advance(probeInterval + scanInterval)
		f.wantSick()
		f.enqueueFor("c5", "1\r\n")
		f.advance(time.Second)
		if f.claims["n1"] != minMissedServers+1 {
			t.Fatalf("sessions per node: %v", f.claims)
		}
	})
}

func TestSickNodeDeliversIfNoOtherNodeCan(t *testing.T) {
	for _, othersAreDown := range []bool{false, true} {
		withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
			servers := f.addCustomers(4, slowServers(0))
			for name, n := range f.nodes { // only n1 reaches c4, and it reaches nothing else
				n.uplink.block(func(address string) bool { return (name == "n1") != (address == "192.0.2.4:25") })
			}
			f.mailInTurn(3, "1")
			f.advance(retryInterval)
			f.enqueueFor("c4", "1\r\n")
			f.advance(2 * retryInterval)
			f.wantSick("n1")
			if othersAreDown {
				f.nodes["n2"].Pause(true)
				f.nodes["n3"].Pause(true)
			} else {
				f.trigger(spool.AccountQueue("c4"), spool.CauseSweep)
			}
			f.advance(retryInterval)
			f.wantDelivered(servers, "1")
			f.advance(probeInterval + scanInterval)
			f.wantSick()
		})
	}
}

func TestSharedFaultsMakeNoNodeSick(t *testing.T) {
	// Each function says whether the nth connection attempt of the cluster fails. The first three are those of n1, and
	// the next three are the retries.
	for name, fails := range map[string]func(n int64) bool{
		"offline customers":            func(int64) bool { return true },
		"late servers":                 func(n int64) bool { return n <= 3 },
		"outage starts before a probe": func(n int64) bool { return n <= 3 || n > 6 },
		"outage ends during a probe":   func(n int64) bool { return slices.Contains([]int64{1, 2, 3, 7, 8, 9}, n) },
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
				f.addCustomers(minMissedServers, slowServers(0))
				var attempts atomic.Int64
				for _, n := range f.nodes {
					n.uplink.block(func(string) bool { return fails(attempts.Add(1)) })
				}
				f.mailInTurn(minMissedServers, "1")
				for range 3 {
					f.advance(retryInterval)
					f.wantSick()
				}
			})
		})
	}
}

// mailToNewDomains sends one message to each of n new remote domains, one at a time, and returns their queues.
func (f *clusterFixture) mailToNewDomains(n int, network byte, interval time.Duration) []spool.QueueName {
	queues := f.addRemoteDomains(n, fmt.Sprint("remote", network, "-"), distinctAddrs(network))
	for i := range queues {
		f.serve(distinctAddrs(network)(i)[0]+":25", &fakeMX{extensions: allExtensions})
	}
	for _, q := range queues {
		f.enqueueEach(q)
		f.advance(interval)
	}
	return queues
}

func TestNodeLosesOnlyThePortThatItCannotReach(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		const otherPort = "192.0.2.1:2525"
		for name, n := range f.nodes { // only n1 reaches the customer, and its port 25 is blocked
			n.uplink.block(func(address string) bool { return (name == "n1") != (address == otherPort) })
		}
		f.dir.putAccount("c1", directory.Account{Route: nexthop.Route{Host: "192.0.2.1", Port: 2525}})
		customer := f.serve(otherPort, &fakeMX{extensions: allExtensions})
		var queues []spool.QueueName
		for i := range byte(minMissedServers) {
			f.mailInTurn(1, "1")
			queues = append(queues, f.mailToNewDomains(1, 100+i, time.Second)...)
		}
		f.advance(probeInterval + 10*time.Second)
		f.wantSick("n1")
		for _, q := range append(queues, f.mailToNewDomains(2, 110, time.Second)...) {
			f.wantQueued(q, 0)
		}
		f.mailInTurn(1, "2")
		f.advance(2 * retryInterval)
		f.wantDelivered([]*fakeMX{customer}, "1 1 1 2")
		f.wantSick("n1")
	})
}

func TestRemoteServerThatOneNodeMissesGetsItsMailAtOnce(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		f.nodes["n1"].uplink.setDown(true)
		f.wantQueued(f.mailToNewDomains(1, 100, 5*time.Second)[0], 0)
		f.wantSick()
	})
}

// One provider's MX hosts can be all that a node has tried, or can be the only ones that do not admit it.
func TestDomainsOnOneServerMakeANodeSickUnlessItReachesAnother(t *testing.T) {
	for _, reachesAnother := range []bool{false, true} {
		withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
			const provider = "192.0.100.1"
			f.serve(provider+":25", &fakeMX{extensions: allExtensions})
			f.nodes["n1"].uplink.block(func(address string) bool { return address == provider+":25" })
			if reachesAnother {
				f.mailToNewDomains(1, 101, time.Second)
			}
			queues := f.addRemoteDomains(minMissedServers, "hosted", func(int) []string { return []string{provider} })
			for _, q := range queues {
				f.enqueueEach(q)
				f.advance(time.Second)
			}
			f.advance(2 * probeInterval)
			for _, q := range queues {
				f.wantQueued(q, 0)
			}
			if isSick := len(f.nodes["n1"].SickNodes()) > 0; isSick == reachesAnother {
				t.Errorf("n1 reaches another server: %t; it is sick: %t", reachesAnother, isSick)
			}
		})
	}
}

func TestNodeThatCannotReachTheOnlySmarthostIsSick(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		f.serve("192.0.2.25:587", &fakeMX{extensions: allExtensions})
		f.nodes["n1"].uplink.block(func(address string) bool { return address == "192.0.2.25:587" })
		q := f.mailToNewDomains(1, 100, 10*time.Second)[0]
		f.wantQueued(q, 0)
		if fault := f.nodes["n1"].SickNodes()["n1"]; !strings.Contains(fault, "the smarthost 192.0.2.25:587") {
			t.Errorf("fault %q", fault)
		}
		before := f.claims["n1"]
		f.addCustomers(1, slowServers(0))
		f.mailInTurn(1, "1")
		f.wantQueued(f.mailToNewDomains(1, 101, time.Second)[0], 0)
		if got := f.claims["n1"] - before; got != 1 {
			t.Errorf("n1 had %d sessions, want only the customer's", got)
		}

		f.advance(faultExpiry + scanInterval) // as if the smarthost had been replaced
		f.wantSick()
	}, func(c *Config) { c.Smarthost = "192.0.2.25:587" })
}

// failShare makes a share of the connections fail at random.
func (u *uplink) failShare(share float64, seed uint64) {
	var mu sync.Mutex
	rng := rand.New(rand.NewPCG(seed, 0))
	u.block(func(string) bool {
		mu.Lock()
		defer mu.Unlock()
		return rng.Float64() < share
	})
}

func TestNodesAreComparedByFailuresAndDelay(t *testing.T) {
	failOften := func(u *uplink, seed uint64) { u.failShare(0.6, seed) }
	beSlow := func(u *uplink, _ uint64) { u.delay.Store(int64(5 * time.Second)) }
	for name, impair := range map[string]func(*uplink, uint64){"failures": failOften, "delay": beSlow} {
		for _, nodes := range [][]string{{"n1"}, {"n1", "n2", "n3"}} {
			t.Run(fmt.Sprint(name, nodes), func(t *testing.T) {
				withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
					for i, node := range nodes {
						impair(f.nodes[node].uplink, uint64(i))
					}
					wasSick := false
					for i := range byte(60) {
						f.mailToNewDomains(1, 100+i, 15*time.Second)
						wasSick = wasSick || len(f.nodes["n1"].SickNodes()) > 0
					}
					if wasSick != (len(nodes) == 1) {
						t.Errorf("a node was sick: %t", wasSick)
					}
				})
			})
		}
	}
}

func TestCustomersFirewallsMakeNoNodeSick(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		f.nodes["n1"].uplink.block(func(address string) bool { return strings.HasPrefix(address, "192.0.2.") })
		f.mailToNewDomains(1, 100, time.Second)
		servers := f.addCustomers(minMissedServers+1, slowServers(0))
		f.mailInTurn(len(servers), "1")
		f.wantSick()
		f.advance(retryInterval)
		f.wantSick()
		for i := range servers {
			f.wantQueued(spool.AccountQueue(customerLogin(i)), 0)
		}
	})
}

func TestDeadResolverMakesANodeSick(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		f.nodes["n1"].uplink.dnsError.Store(&net.DNSError{Err: "timeout", IsTimeout: true})
		f.addCustomers(1, slowServers(0))
		for i, q := range f.addRemoteDomains(minMissedServers, "remote", distinctAddrs(100)) {
			f.serve(distinctAddrs(100)(i)[0]+":25", &fakeMX{extensions: allExtensions})
			f.enqueueEach(q)
			f.advance(time.Second)
			f.mailInTurn(1, "1") // n1 delivers this without DNS
			f.advance(spool.DefaultSettings().OutboundRetryMin + time.Second)
			f.wantQueued(q, 0)
		}
		if fault := f.nodes["n1"].SickNodes()["n1"]; !strings.Contains(fault, "DNS lookup") {
			t.Fatalf("fault %q", fault)
		}
	})
}

func TestOneNodeCannotMarkADestinationAsDown(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		queues := f.addRemoteDomains(3, "remote", func(int) []string { return []string{"192.0.100.1"} })
		for _, q := range queues[:2] {
			f.enqueueEach(q)
			f.advance(time.Second)
		}
		f.wantDials("3 1 0") // including a probe from n1 and n2
		f.trigger(queues[0], spool.CauseOperator)
		f.advance(time.Second)
		f.enqueueEach(queues[2])
		f.advance(time.Second)
		f.wantDials("3 2 0")
	})
}

func TestTwoResolversMustAgreeThatADomainIsGone(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		q := f.addRemoteDomains(1, "remote", distinctAddrs(100))[0]
		f.nodes["n2"].uplink.dnsError.Store(&net.DNSError{IsNotFound: true})
		f.nodes["n3"].uplink.dnsError.Store(&net.DNSError{IsNotFound: true})
		f.enqueueEach(q)
		for _, want := range []int{1, 1, 0} {
			f.advance(time.Minute)
			f.wantQueued(q, want)
			f.trigger(q, spool.CauseOperator)
		}
	})
}

func TestRetryWaitsForASlotOnAnotherNode(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(2, slowServers(5*time.Second))
		f.nodes["n1"].uplink.setDown(true)
		f.mailInTurn(2, "1")
		f.advance(retryInterval - 4*time.Second)
		f.login("c2") // fills n2 just before the retry of c1
		f.advance(time.Minute)
		f.wantDelivered(servers, "1")
	}, withSessions(1))
}

func TestOfflineRouteDoesNotMoveAGreylistedOne(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		server := f.addCustomers(1, slowServers(0))[0]
		server.setOnData(func(*mxConn, *receivedMessage) string { return "451 4.7.1 Greylisted" })
		f.dir.putDomain("online.example", "c1", nexthop.Route{Host: "192.0.2.1"})
		f.dir.putDomain("offline.example", "c1", nexthop.Route{Host: "192.0.2.2"})
		f.enqueueFor("c1", "1\r\n", "info@online.example")
		f.advance(13 * time.Minute)
		f.enqueueFor("c1", "2\r\n", "info@offline.example")
		for _, name := range []string{"n2", "n3"} {
			f.nodes[name].uplink.block(func(address string) bool {
				if address == "192.0.2.1:25" {
					t.Errorf("%s retried the mail that was greylisted for n1", name)
				}
				return false
			})
		}
		f.advance(2 * retryInterval)
		if f.claims["n2"] == 0 {
			t.Errorf("the offline route stayed with n1: %v", f.claims)
		}
	})
}

func TestQueuesOfASickNodeAreRetriedAtOnce(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(5, slowServers(0))
		leader := f.nodes["n1"]
		leader.uplink.setDown(true)
		f.dir.putDomain("second.example", "c5", nexthop.Route{Host: "192.0.2.99"})
		f.serve("192.0.2.99:25", &fakeMX{extensions: allExtensions})
		f.dir.putDomain("first.example", "c5", nexthop.Route{Host: "192.0.2.5"})
		f.enqueueFor("c5", "1\r\n", "info@first.example", "info@second.example") // splits the queue
		f.advance(time.Second)
		f.mailInTurn(1, "1")
		if got := leader.FailedNode(spool.AccountQueue("c1")); got != "n1" {
			t.Errorf("failed node %q, want n1", got)
		}
		for _, login := range []string{"c2", "c3", "c4"} {
			f.enqueueFor(login, "1\r\n")
			f.advance(time.Second)
		}
		f.advance(5 * time.Second)
		f.wantDelivered(servers, "1")
		before := maps.Clone(f.claims)
		f.advance(3 * time.Minute)
		if f.claims["n1"] != before["n1"] || leader.FailedNode(spool.AccountQueue("c1")) != "" {
			t.Errorf("n1 still has failed queues; sessions per node: %v, then %v", before, f.claims)
		}
	})
}

func TestReelectedLeaderRemembersSickNodes(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		f.addCustomers(minMissedServers, slowServers(0))
		f.nodes["n1"].uplink.setDown(true)
		f.mailInTurn(minMissedServers, "1")
		f.advance(retryInterval)
		reelectAfter := func(d time.Duration) {
			f.nodes["n1"].SetLeader(false)
			f.advance(d)
			f.wantSick()
			f.nodes["n1"].SetLeader(true)
			f.advance(time.Second)
		}
		reelectAfter(time.Second)
		f.wantSick("n1")
		reelectAfter(2 * electionGrace)
		f.wantSick()
	})
}
