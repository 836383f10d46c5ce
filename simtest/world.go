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

// The provider's side of the world; see also computer.go.
var (
	accessAddr = netip.MustParseAddr("192.0.2.200")
	senderAddr = netip.MustParseAddr("198.51.100.10")
)

const (
	providerDomain = "provider.example"
	worldDomain    = "world.example" // where letters come from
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

	chance  chance
	senders *Machine

	ledger ledger
	faults tally

	cluster *nodeSet
	peers   *peerSet
	nas     *accessServer
	keyring *keyring
	checker *checker
}

// customer is an account with its server.
type customer struct {
	server  *Server
	domain  mail.Domain
	session string      // of RADIUS; empty: not online
	asked   []time.Time // logins
}

// Story tells a story in a new world with a node that runs, and checks it.
func Story(t *testing.T, tell func(w *World)) { StoryOf(t, 1, nil, tell) }

// StoryOf is Story with a seed, and with settings that differ from the standard.
func StoryOf(t *testing.T, seed uint64, configure func(*config.Config), tell func(w *World)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, seed, 1)
		defer w.end()
		if configure != nil {
			configure(w.Config)
		}
		w.Start()
		tell(w)
		w.checker.Check()
	})
}

// newWorld makes a world with some computers that are switched off.
func newWorld(t testing.TB, seed uint64, nodes int) *World {
	run := &testRun{t: t, journal: newJournal(), over: make(chan struct{})}
	w := &World{testRun: run, Seed: seed, Net: NewNet(), DNS: NewDNS(), Config: worldConfig(), chance: chance(seed)}
	w.ledger.letters = map[int]*Letter{}
	w.senders = w.Net.Machine(senderAddr)
	w.cluster = &nodeSet{testRun: run, net: w.Net, choice: choice{rng: w.chance.stream("choice of a node")}}
	w.peers = &peerSet{testRun: run, logins: map[mail.Login]*customer{}}
	w.nas = &accessServer{testRun: run, cluster: w.cluster, peers: w.peers, machine: w.Net.Machine(accessAddr)}
	w.keyring = &keyring{testRun: run, chance: w.chance}
	w.checker = &checker{testRun: run, config: w.Config, cluster: w.cluster, peers: w.peers, ledger: &w.ledger,
		watch:   watch{attended: map[string]attention{}},
		removed: map[mail.ID]time.Time{},
		binned:  map[spool.Item]spool.TrashEntry{},
	}
	for range nodes {
		w.buy()
	}
	return w
}

// end takes the world down, so that no goroutine is left in the bubble.
func (w *World) end() {
	close(w.over)
	for _, n := range w.cluster.nodes {
		if n.life != nil {
			n.life.cancel()
			n.gone = append(n.gone, n.life)
		}
	}
	for _, s := range w.peers.servers {
		s.machine.Fail(false)
	}
	w.senders.Fail(false)
	w.nas.machine.Fail(false)
	w.beside.Wait()
	for l := range w.cluster.gone() {
		<-l.ended
	}
	if w.t.Failed() {
		w.t.Logf("the seed is %d; the last of what happened:\n%s", w.Seed, w.journal.tail(300))
	}
}

// beginning is where synctest lets time begin.
var beginning = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// Sleep lets time pass, and then whatever is under way come to rest. On the way
// it looks every minute whether any queue is forgotten.
func (w *World) Sleep(d time.Duration) {
	synctest.Wait()
	for end := time.Now().Add(d); time.Now().Before(end); {
		time.Sleep(min(time.Until(end), time.Minute))
		synctest.Wait()
		w.checker.look()
	}
}

// SleepUntil lets time pass until something is so, or fails the story.
func (w *World) SleepUntil(limit time.Duration, what string, so func() bool) {
	w.t.Helper()
	synctest.Wait()
	for end := time.Now().Add(limit); !so(); {
		if !time.Now().Before(end) {
			w.Fatalf("not within %s: %s", limit, what)
		}
		time.Sleep(min(time.Until(end), 10*time.Millisecond))
		synctest.Wait()
	}
}

func worldConfig() *config.Config {
	c := config.Default()
	c.Node.DataDir = dataDir
	c.Node.Hostname = hostname(1)
	c.Node.ProviderDomains = []mail.Domain{providerDomain}
	// What a node does all the time though nobody asks it is what a simulated day
	// costs. Here it does it less often.
	c.Node.Raft.Heartbeat = 10 * time.Second
	c.Node.Cluster.ElectionTimeout = electionTime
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
