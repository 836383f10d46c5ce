// Package simtest runs the whole server in a simulated environment and checks its guarantees. Tests
// that need several components together with simulated time or injected faults belong here; tests
// of the built program belong in test/.
//
// Sub-package:
//
//	machine  deterministic simulation of the state machine and the delivery scheduler
//
// A World has a network, a name service and a disk that exist in memory only, a
// real node.Node on them, customers' mail servers that can be offline, slow, rude
// or mad, senders who keep a ledger of every 250 they were given, and an access
// server that speaks RADIUS. It lives in a testing/synctest bubble, so a day
// passes in about a second, and what a story tells in simulated time is exact.
//
// World's methods are the words of stories: w.Offline("jansen"), w.Mail(3),
// w.nas.Login("jansen"), w.Crash(). At its end every story is checked against the
// promises of doc/reference/guarantees.md, see check.go.
//
// What is drawn by chance comes from the seed. Goroutines are scheduled by the
// runtime, so two runs of one seed have the same faults and the same work, but
// not every step in the same order.
package simtest

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

// The provider's side of the world; see also node.go.
var (
	nasAddr    = netip.MustParseAddr("192.0.2.200")
	senderAddr = netip.MustParseAddr("198.51.100.10")
)

const (
	providerDomain = "provider.example"
	senderDomain   = "world.example" // where letters come from
	dataDir        = "/data"
	radiusSecret   = "a secret of this world"
)

// World is everything there is. Its methods are called by one goroutine, the
// story's, where nothing else is said. Its fields cluster, peers, nas, keyring and checker each simulate or
// verify one part.
type World struct {
	*testRun

	Seed uint64
	Net  *Net
	DNS  *DNS

	// Config is what a node is started with. Names and addresses in it are the first
	// node's; another gets its own in their place.
	Config *config.Config

	random  randSource
	senders *Machine

	ledger ledger
	faults faultCounts

	cluster *nodeSet
	peers   *peerSet
	nas     *accessServer
	keyring *keyring
	checker *checker
}

// customer is an account with its server.
type customer struct {
	server     *Server
	domain     mail.Domain
	session    string      // of RADIUS; empty: not online
	loginTimes []time.Time // logins
}

// Run tells a story in a new world with a node that runs, and checks it.
func Run(t *testing.T, scenario func(w *World)) { RunWith(t, 1, nil, scenario) }

// RunWith is Story with a seed, and with settings that differ from the standard.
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

// newWorld makes a world with some computers that are switched off.
func newWorld(t testing.TB, seed uint64, nodes int) *World {
	run := &testRun{t: t, journal: newJournal(), done: make(chan struct{})}
	w := &World{testRun: run, Seed: seed, Net: NewNet(), DNS: NewDNS(), Config: baseConfig(), random: randSource(seed)}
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

// close takes the world down, so that no goroutine is left in the bubble.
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

// simEpoch is where synctest lets time begin.
var simEpoch = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// Sleep lets time pass, and then whatever is under way come to rest. On the way
// it looks every minute whether any queue is forgotten.
func (w *World) Sleep(d time.Duration) {
	synctest.Wait()
	for deadline := time.Now().Add(d); time.Now().Before(deadline); {
		time.Sleep(min(time.Until(deadline), time.Minute))
		synctest.Wait()
		w.checker.tick()
	}
}

// SleepUntil lets time pass until something is so, or fails the story.
func (w *World) SleepUntil(timeout time.Duration, description string, cond func() bool) {
	w.t.Helper()
	synctest.Wait()
	for deadline := time.Now().Add(timeout); !cond(); {
		if !time.Now().Before(deadline) {
			w.Fatalf("not within %s: %s", timeout, description)
		}
		time.Sleep(min(time.Until(deadline), 10*time.Millisecond))
		synctest.Wait()
	}
}

func baseConfig() *config.Config {
	c := config.Default()
	c.Node.DataDir = dataDir
	c.Node.Hostname = hostname(1)
	c.Node.ProviderDomains = []mail.Domain{providerDomain}
	// What a node does all the time though nobody asks it is what a simulated day
	// costs. Here it does it less often.
	c.Node.Raft.Heartbeat = 10 * time.Second
	c.Node.Cluster.ElectionTimeout = electionTimeout
	c.Node.LowSpace.CheckInterval = 20 * time.Second
	c.Login.Files.RescanInterval = 10 * time.Minute
	// So small that a power failure also meets snapshots, flushes and compactions.
	c.Node.Raft.SnapshotBytes = 128 << 10
	c.Node.Raft.RetainBytes = 512 << 10
	c.Node.Store.MemtableSize = 256 << 10
	c.Node.Store.CacheSize = 1 << 20
	c.SMTPD.Listen = []string{nodeAddr(1).String() + ":25"}
	c.Relay.Listen = c.SMTPD.Listen // one address for strangers and customers
	c.API.Address = nodeAddr(1).String() + ":8025"
	c.Login.Radius.Listen = nodeAddr(1).String() + ":1813"
	c.Login.Radius.Clients = append(c.Login.Radius.Clients, radiusClient())
	return c
}
