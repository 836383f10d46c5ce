// Package simtest runs the whole server in a simulated environment and checks its guarantees. Tests that need
// several components together with simulated time or injected faults belong here; tests of the built program belong
// in test/.
//
// Sub-packages:
//
//	machine  deterministic simulation of the state machine and the delivery scheduler
//	simnet   the in-memory network, which package tests use too
//
// A World is one simulation. It has an in-memory network (Net) and resolver (DNS), and one or more Nodes, each of
// which runs a real node.Node on an in-memory disk. A Server is a customer's or remote mail server, which can be
// offline, slow or faulty (see Behavior). Senders record every 250 reply to a Message in a ledger, and an access
// server reports logins by RADIUS. An ObjectStore is an S3 service with faults.
//
// A World runs in a testing/synctest bubble, so a simulated day takes about a
// second and simulated timings are exact.
//
// A test passes a scenario to Run, RunWith or RunCluster. The scenario calls methods such as
// w.SetOffline("jansen"), w.SendMail(3), w.nas.Login("jansen") and w.Crash(). Every scenario ends with a check of
// the invariants in doc/reference/guarantees.md; see check.go.
//
// All randomness derives from the seed. The runtime schedules the goroutines, so two runs with the same seed have
// the same faults and workload, but not always the same order of steps.
package simtest

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/simtest/simnet"
	"bsmtpd/spool"
)

// Addresses of the access server and the external senders. For the nodes, see nodeAddr.
var (
	nasAddr    = netip.MustParseAddr("192.0.2.200")
	senderAddr = netip.MustParseAddr("198.51.100.10")
)

const (
	providerDomain = "provider.example"
	senderDomain   = "world.example" // domain of the external senders
	dataDir        = "/data"
	radiusSecret   = "a secret of this world"
)

// World is one simulation, with its nodes and their whole environment. Unless noted otherwise, only the scenario's
// goroutine may call its methods. The fields cluster, peers, nas, keyring and checker each simulate or verify one
// part.
type World struct {
	*testRun

	Seed uint64
	Net  *simnet.Net
	DNS  *DNS

	// Store is the object store. It is nil unless Config names one.
	Store *ObjectStore

	// Config is the configuration with which nodes start. It has the first node's names and addresses, which
	// Node.config replaces for the other nodes.
	Config *config.Config

	random  randSource
	senders *simnet.Machine

	ledger ledger
	faults faultCounts

	cluster *nodeSet
	peers   *peerSet
	nas     *accessServer
	keyring *keyring
	checker *checker
}

// customer is an account's mail server and login state.
type customer struct {
	server     *Server
	domain     mail.Domain
	session    string // RADIUS session ID; empty if logged out
	loginTimes []time.Time
}

// Run runs a scenario in a new World with one running node, and then checks the invariants.
func Run(t *testing.T, scenario func(w *World)) { RunWith(t, 1, nil, scenario) }

// RunWith is like Run, but takes a seed and an optional function that modifies the configuration.
func RunWith(t *testing.T, seed uint64, configure func(*config.Config), scenario func(w *World)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, seed, 1)
		defer w.close()
		if configure != nil {
			configure(w.Config)
		}
		w.Start()
		scenario(w)
		w.checker.Check()
	})
}

// newWorld returns a World with the given number of stopped nodes.
func newWorld(t testing.TB, seed uint64, nodes int) *World {
	run := &testRun{t: t, journal: newJournal(), done: make(chan struct{})}
	w := &World{testRun: run, Seed: seed, Net: simnet.New(), DNS: NewDNS(), Config: baseConfig(), random: randSource(seed)}
	w.ledger.messages = map[int]*Message{}
	w.senders = w.Net.AddMachine(senderAddr)
	w.cluster = &nodeSet{testRun: run, net: w.Net, picker: nodePicker{rng: w.random.stream("choice of a node")}}
	w.peers = &peerSet{testRun: run, customers: map[mail.Login]*customer{}}
	w.nas = &accessServer{testRun: run, cluster: w.cluster, peers: w.peers, machine: w.Net.AddMachine(nasAddr)}
	w.keyring = &keyring{testRun: run, random: w.random}
	w.checker = &checker{testRun: run, config: w.Config, cluster: w.cluster, peers: w.peers, ledger: &w.ledger,
		monitor:     livenessMonitor{activity: map[string]queueActivity{}},
		removed:     map[mail.ID]time.Time{},
		seenInTrash: map[spool.Item]spool.TrashEntry{},
	}
	for range nodes {
		w.addNode()
	}
	return w
}

// close shuts the simulation down, so that no goroutine remains in the synctest bubble. If the test failed, it logs
// the seed and the end of the journal.
func (w *World) close() {
	close(w.done)
	for _, n := range w.cluster.nodes {
		if n.proc != nil {
			n.proc.cancel()
			n.pastProcs = append(n.pastProcs, n.proc)
		}
	}
	for _, s := range w.peers.servers {
		s.machine.Fail(false)
	}
	if w.Store != nil {
		w.Store.machine.Fail(false)
	}
	w.senders.Fail(false)
	w.nas.machine.Fail(false)
	w.background.Wait()
	for proc := range w.cluster.pastProcs() {
		<-proc.done
	}
	if w.t.Failed() {
		w.t.Logf("the seed is %d; the last of what happened:\n%s", w.Seed, w.journal.tail(300))
	}
}

// simEpoch is the initial time in a synctest bubble.
var simEpoch = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// Sleep advances simulated time by d and waits until all goroutines are idle. Every simulated minute it checks that
// no queue has been forgotten.
func (w *World) Sleep(d time.Duration) {
	synctest.Wait()
	for deadline := time.Now().Add(d); time.Now().Before(deadline); {
		time.Sleep(min(time.Until(deadline), time.Minute))
		synctest.Wait()
		w.checker.tick()
	}
}

// SleepUntil advances simulated time until cond returns true, and fails the test after timeout.
func (w *World) SleepUntil(timeout time.Duration, description string, cond func() bool) {
	w.t.Helper()
	w.pollUntil(10*time.Millisecond, timeout, description, cond)
}

// pollUntil is like SleepUntil, but calls cond at the given interval.
func (w *World) pollUntil(interval, timeout time.Duration, description string, cond func() bool) {
	w.t.Helper()
	synctest.Wait()
	for deadline := time.Now().Add(timeout); !cond(); {
		if !time.Now().Before(deadline) {
			w.Fatalf("not within %s: %s", timeout, description)
		}
		time.Sleep(min(time.Until(deadline), interval))
		synctest.Wait()
	}
}

func baseConfig() *config.Config {
	c := config.Default()
	c.Node.DataDir = dataDir
	c.Node.Hostname = hostname(1)
	c.Node.ProviderDomains = []mail.Domain{providerDomain}
	// Periodic background work is the main cost of simulated time, so run it less often.
	c.Node.Raft.Heartbeat = 10 * time.Second
	c.Node.Cluster.ElectionTimeout = electionTimeout
	c.Node.LowSpace.CheckInterval = 20 * time.Second
	c.Login.Files.RescanInterval = 10 * time.Minute
	// These sizes are small so that power failures also hit snapshots, flushes and compactions.
	c.Node.Raft.SnapshotBytes = 128 << 10
	c.Node.Raft.RetainBytes = 512 << 10
	c.Node.Store.MemtableSize = 256 << 10
	c.Node.Store.CacheSize = 1 << 20
	c.SMTPD.Listen = []string{nodeAddr(1).String() + ":25"}
	c.Relay.Listen = c.SMTPD.Listen // inbound and outbound mail share one listener
	c.API.Address = nodeAddr(1).String() + ":8025"
	c.Login.Radius.Listen = nodeAddr(1).String() + ":1813"
	c.Login.Radius.Clients = append(c.Login.Radius.Clients, radiusClient())
	return c
}
