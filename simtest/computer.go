package simtest

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"bsmtpd/host"
	"bsmtpd/node/config"
)

// Computer is where one of the provider's nodes runs. Its name, address, disk and
// wall clock stay, while the node's lives come and go.
//
// Its methods are called by the story's goroutine, where nothing else is said.
type Computer struct {
	w      *World
	number int // from 1
	addr   netip.Addr
	name   string // as the nodes call each other

	disk *disk
	life *life   // the node that runs; nil: none does
	gone []*life // those before it

	fuse     int64        // change of the disk at which the next life's power fails; 0: none
	wrong    atomic.Int64 // by how much the wall clock is
	out      bool         // its node was removed from the cluster
	fresh    bool         // it is a new computer, and has not joined
	restored bool         // its disk was replaced with an old image
	learner  bool         // its node wants no vote
	inClear  bool         // its node is started with node.encryption.off
	joins    int          // how often it has asked to be let in
	awake    func()       // ends the trouble of a pause; nil: there is none
}

// nodeAddr is the address of a node.
func nodeAddr(number int) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, byte(number)}) }

// hostname is what a node calls itself.
func hostname(number int) string {
	if number == 1 {
		return "mx." + providerDomain
	}
	return fmt.Sprintf("mx%d.%s", number, providerDomain)
}

// nodeName is how the nodes call each other at first.
func nodeName(number int) string { return fmt.Sprintf("node%d", number) }

// buy adds a computer, with an empty disk.
func (w *World) buy() *Computer {
	number := len(w.cluster.nodes) + 1
	n := &Computer{w: w, number: number, addr: nodeAddr(number), name: nodeName(number), disk: newDisk()}
	n.disk.setFree(diskBytes / 2)
	w.cluster.nodes = append(w.cluster.nodes, n)
	n.wire(nodeLine)
	return n
}

// config is what the node is started with.
func (n *Computer) config() *config.Config {
	c := *n.w.Config
	if n.number > 1 {
		c.Node.Hostname = hostname(n.number)
		c.SMTPD.Listen = []string{n.addr.String() + ":25"}
		c.Relay.Listen = c.SMTPD.Listen
		c.API.Address = n.addr.String() + ":8025"
		c.Login.Radius.Listen = n.addr.String() + ":1813"
	}
	if len(n.w.cluster.nodes) > 1 {
		c.Node.Name = n.name
		c.Node.Cluster.Listen = n.addr.String() + clusterPort
		c.Node.Cluster.Learner = n.learner
	}
	if c.Node.Encryption.Off = n.inClear; !n.encrypts() {
		c.Node.Encryption = config.Encryption{}
	}
	return &c
}

func (n *Computer) host(l *life) host.Host {
	return host.Host{Net: l.machine, DNS: n.w.DNS, FS: l.disk, Name: func() string { return hostname(n.number) }, Rand: l.rand}
}

// stream is a stream of chance that is the computer's own.
func (n *Computer) stream(format string, args ...any) *rand.Rand {
	name := fmt.Sprintf(format, args...)
	if n.number > 1 {
		name = nodeName(n.number) + ": " + name
	}
	return n.w.chance.stream(name)
}

// called is how the journal names the computer, or a life of it.
func (n *Computer) called(life int) string {
	if len(n.w.cluster.nodes) == 1 {
		return fmt.Sprintf("node%d", life)
	}
	return fmt.Sprintf("%d.%d", n.number, life)
}

// note writes into the journal what befalls the computer. text continues "the node".
func (n *Computer) note(format string, args ...any) {
	who := "the node"
	if len(n.w.cluster.nodes) > 1 {
		who = n.name
	}
	n.w.Note("%s %s", who, fmt.Sprintf(format, args...))
}

// wall is the wall clock.
func (n *Computer) wall() time.Time { return time.Now().Add(time.Duration(n.wrong.Load())) }

// ClockIsWrong lets the wall clock be ahead of the world's time, or behind.
func (n *Computer) ClockIsWrong(by time.Duration) {
	n.note("has a clock that is wrong by %s", by)
	n.wrong.Store(int64(by))
	n.w.cluster.leaps = append(n.w.cluster.leaps, time.Now())
}

// RestoreImage replaces the disk of a stopped node with an earlier copy.
func (n *Computer) RestoreImage(image *disk) {
	n.note("is restored from an old disk image")
	n.w.fault("a node restarts from an old disk image")
	image.setFree(diskBytes / 2)
	n.disk, n.restored = image, true
}

// DiskFree sets how many bytes are free on the disk.
func (n *Computer) DiskFree(bytes uint64) {
	n.note("has %d bytes free on its disk", bytes)
	n.disk.setFree(bytes)
}

// Start starts the node on its disk and waits until it takes mail. If the node cannot reach
// a quorum, Start waits only until the node reports why it is not ready.
func (n *Computer) Start() {
	n.w.t.Helper()
	n.Boot()
	n.w.SleepUntil(2*time.Minute, "the node is ready", func() bool {
		return n.crashed() || n.ready() && (!n.starting() || !n.reachesQuorum())
	})
}

// starting reports whether the node has not yet caught up with a leader since it started.
func (n *Computer) starting() bool {
	return slices.ContainsFunc(n.life.node.NotReady(), func(why string) bool { return strings.HasPrefix(why, "starting") })
}

// reachesQuorum reports whether the node is a member, no partition exists, and most voters
// are running. Computers that have never started do not count.
func (n *Computer) reachesQuorum() bool {
	voters, running := 0, 0
	for _, c := range n.w.cluster.nodes {
		if c.out || c.fresh || c.learner || c.life == nil && len(c.gone) == 0 {
			continue
		}
		voters++
		if !c.down() && c.awake == nil {
			running++
		}
	}
	return !n.out && n.awake == nil && n.w.cluster.parted == nil && 2*running > voters
}

// Boot is Start that does not wait.
func (n *Computer) Boot() {
	n.w.t.Helper()
	if n.life != nil {
		n.w.Fatalf("%s runs already", n.name)
	}
	if err := n.boot(); err != nil {
		n.w.Fatalf("%s does not start: %v", n.name, err)
	}
}

func (n *Computer) ready() bool {
	return !slices.Contains(n.life.node.NotReady(), "starting or stopping")
}

// down reports whether there is no node at work: none was started, its power
// failed, or it has ended by itself.
func (n *Computer) down() bool {
	if n.life == nil || n.crashed() {
		return true
	}
	select {
	case <-n.life.ended:
		return true
	default:
		return false
	}
}

// crashed reports whether the node's power has failed.
func (n *Computer) crashed() bool {
	if n.life == nil {
		return false
	}
	select {
	case <-n.life.died:
		return true
	default:
		return false
	}
}

// Stop stops the node as SIGTERM does, and waits until it has ended.
func (n *Computer) Stop() {
	n.w.t.Helper()
	n.note("is told to stop")
	l := n.life
	l.cancel()
	<-l.ended
	if l.err != nil {
		n.w.Errorf("%s ended with: %v", n.name, l.err)
	}
	time.Sleep(time.Nanosecond) // whoever is just closing a connection has done so then
	if k := l.machine.Open(); k > 0 {
		n.w.Errorf("%d connections are open after %s has ended", k, n.name)
	}
	l.at = time.Now()
	l.machine.Fail(false)
	n.gone = append(n.gone, l)
	n.life = nil
}

// Crash lets the node's power fail now. Of what was not synced to disk, a share
// in percent that is drawn by chance survives.
func (n *Computer) Crash() {
	n.die()
	n.bury()
}

// CrashAfter lets the power fail at the k-th change of the disk from now, at
// whatever point of its work the node is then; of the next node, if none runs.
// Restart follows.
func (n *Computer) CrashAfter(k int) {
	if n.life == nil {
		n.fuse = int64(k)
		return
	}
	l, percent := n.life, n.sharePercent()
	l.disk.failAfter(int64(k), func() { l.die(percent) })
}

// BreakAfter lets the k-th change of the disk from now fail, and all after it,
// with an error such as EIO. What the node does then is its own affair, until its
// power is cut.
func (n *Computer) BreakAfter(k int, err error) {
	d := n.life.disk
	d.failAfter(int64(k), func() {
		d.since.Store(time.Now().UnixNano())
		d.broken.Store(&err)
	})
}

// Restart starts the node again after its power failed, or fails it first.
func (n *Computer) Restart() {
	n.w.t.Helper()
	if n.life != nil {
		n.Crash()
	}
	n.Start()
}

// die lets the power of the life that runs fail, if it has not.
func (n *Computer) die() {
	if !n.crashed() {
		n.life.die(n.sharePercent())
	}
}

// sharePercent draws how much survives: nothing, everything, or a part.
func (n *Computer) sharePercent() int {
	rng := n.stream("share %d", len(n.gone))
	return []int{0, 100, rng.IntN(100)}[rng.IntN(3)]
}

// bury puts the dead node away; its disk is what the next one finds.
func (n *Computer) bury() {
	l := n.life
	<-l.died
	n.w.Note("the power failed in life %s at %s", n.called(l.number), day(l.at))
	n.w.fault("the power fails")
	n.disk = l.left
	n.gone = append(n.gone, l)
	n.life = nil
}
