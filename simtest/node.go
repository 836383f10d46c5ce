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

// Node is where one of the provider's nodes runs. Its name, address, disk and
// wall clock stay, while the node's lives come and go.
//
// Its methods are called by the story's goroutine, where nothing else is said.
type Node struct {
	w      *World
	number int // from 1
	addr   netip.Addr
	name   string // as the nodes call each other

	disk      *disk
	proc      *process   // the node that runs; nil: none does
	pastProcs []*process // those before it

	crashAfterOps int64        // change of the disk at which the next life's power fails; 0: none
	clockSkew     atomic.Int64 // by how much the wall clock is
	removed       bool         // its node was removed from the cluster
	unjoined      bool         // it is a new computer, and has not joined
	restored      bool         // its disk was replaced with an old image
	learner       bool         // its node wants no vote
	encryptionOff bool         // its node is started with node.encryption.off
	joinAttempts  int          // how often it has asked to be let in
	endPause      func()       // ends the trouble of a pause; nil: there is none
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

// addNode adds a computer, with an empty disk.
func (w *World) addNode() *Node {
	number := len(w.cluster.nodes) + 1
	n := &Node{w: w, number: number, addr: nodeAddr(number), name: nodeName(number), disk: newDisk()}
	n.disk.setFree(diskBytes / 2)
	w.cluster.nodes = append(w.cluster.nodes, n)
	n.setPeerLinks(nodeLink)
	return n
}

// config is what the node is started with.
func (n *Node) config() *config.Config {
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
	if c.Node.Encryption.Off = n.encryptionOff; !n.hasKey() {
		c.Node.Encryption = config.Encryption{}
	}
	return &c
}

func (n *Node) host(proc *process) host.Host {
	return host.Host{Net: proc.machine, DNS: n.w.DNS, FS: proc.disk, Name: func() string { return hostname(n.number) }, Rand: proc.rand}
}

// rng is a stream of chance that is the computer's own.
func (n *Node) rng(format string, args ...any) *rand.Rand {
	name := fmt.Sprintf(format, args...)
	if n.number > 1 {
		name = nodeName(n.number) + ": " + name
	}
	return n.w.random.stream(name)
}

// logName is how the journal names the computer, or a life of it.
func (n *Node) logName(generation int) string {
	if len(n.w.cluster.nodes) == 1 {
		return fmt.Sprintf("node%d", generation)
	}
	return fmt.Sprintf("%d.%d", n.number, generation)
}

// logEvent writes into the journal what befalls the computer. text continues "the node".
func (n *Node) logEvent(format string, args ...any) {
	subject := "the node"
	if len(n.w.cluster.nodes) > 1 {
		subject = n.name
	}
	n.w.Logf("%s %s", subject, fmt.Sprintf(format, args...))
}

// wallClock is the wall clock.
func (n *Node) wallClock() time.Time { return time.Now().Add(time.Duration(n.clockSkew.Load())) }

// SetClockSkew lets the wall clock be ahead of the world's time, or behind.
func (n *Node) SetClockSkew(skew time.Duration) {
	n.logEvent("has a clock that is wrong by %s", skew)
	n.clockSkew.Store(int64(skew))
	n.w.cluster.clockJumps = append(n.w.cluster.clockJumps, time.Now())
}

// RestoreImage replaces the disk of a stopped node with an earlier copy.
func (n *Node) RestoreImage(image *disk) {
	n.logEvent("is restored from an old disk image")
	n.w.countFault("a node restarts from an old disk image")
	image.setFree(diskBytes / 2)
	n.disk, n.restored = image, true
}

// SetDiskFree sets how many bytes are free on the disk.
func (n *Node) SetDiskFree(bytes uint64) {
	n.logEvent("has %d bytes free on its disk", bytes)
	n.disk.setFree(bytes)
}

// Start starts the node on its disk and waits until it takes mail. If the node cannot reach
// a quorum, Start waits only until the node reports why it is not ready.
func (n *Node) Start() {
	n.w.t.Helper()
	n.StartAsync()
	n.w.SleepUntil(2*time.Minute, "the node is ready", func() bool {
		return n.hasCrashed() || n.isReady() && (!n.isStarting() || !n.canReachQuorum())
	})
}

// isStarting reports whether the node has not yet caught up with a leader since it started.
func (n *Node) isStarting() bool {
	return slices.ContainsFunc(n.proc.node.NotReady(), func(reason string) bool { return strings.HasPrefix(reason, "starting") })
}

// canReachQuorum reports whether the node is a member, no partition exists, and most voters
// are running. Computers that have never started do not count.
func (n *Node) canReachQuorum() bool {
	voters, running := 0, 0
	for _, c := range n.w.cluster.nodes {
		if c.removed || c.unjoined || c.learner || c.proc == nil && len(c.pastProcs) == 0 {
			continue
		}
		voters++
		if !c.isDown() && c.endPause == nil {
			running++
		}
	}
	return !n.removed && n.endPause == nil && n.w.cluster.onHeal == nil && 2*running > voters
}

// StartAsync is Start that does not wait.
func (n *Node) StartAsync() {
	n.w.t.Helper()
	if n.proc != nil {
		n.w.Fatalf("%s runs already", n.name)
	}
	if err := n.startProcess(); err != nil {
		n.w.Fatalf("%s does not start: %v", n.name, err)
	}
}

func (n *Node) isReady() bool {
	return !slices.Contains(n.proc.node.NotReady(), "starting or stopping")
}

// isDown reports whether there is no node at work: none was started, its power
// failed, or it has ended by itself.
func (n *Node) isDown() bool {
	if n.proc == nil || n.hasCrashed() {
		return true
	}
	select {
	case <-n.proc.done:
		return true
	default:
		return false
	}
}

// hasCrashed reports whether the node's power has failed.
func (n *Node) hasCrashed() bool {
	if n.proc == nil {
		return false
	}
	select {
	case <-n.proc.crashDone:
		return true
	default:
		return false
	}
}

// Stop stops the node as SIGTERM does, and waits until it has ended.
func (n *Node) Stop() {
	n.w.t.Helper()
	n.logEvent("is told to stop")
	proc := n.proc
	proc.cancel()
	<-proc.done
	if proc.err != nil {
		n.w.Errorf("%s ended with: %v", n.name, proc.err)
	}
	time.Sleep(time.Nanosecond) // whoever is just closing a connection has done so then
	if k := proc.machine.OpenConns(); k > 0 {
		n.w.Errorf("%d connections are open after %s has ended", k, n.name)
	}
	proc.endedAt = time.Now()
	proc.machine.Fail(false)
	n.pastProcs = append(n.pastProcs, proc)
	n.proc = nil
}

// Crash lets the node's power fail now. Of what was not synced to disk, a share
// in percent that is drawn by chance survives.
func (n *Node) Crash() {
	n.cutPower()
	n.reap()
}

// CrashAfter lets the power fail at the k-th change of the disk from now, at
// whatever point of its work the node is then; of the next node, if none runs.
// Restart follows.
func (n *Node) CrashAfter(k int) {
	if n.proc == nil {
		n.crashAfterOps = int64(k)
		return
	}
	proc, percent := n.proc, n.survivalPercent()
	proc.disk.failAfter(int64(k), func() { proc.crash(percent) })
}

// FailDiskAfter lets the k-th change of the disk from now fail, and all after it,
// with an error such as EIO. What the node does then is its own affair, until its
// power is cut.
func (n *Node) FailDiskAfter(k int, err error) {
	d := n.proc.disk
	d.failAfter(int64(k), func() {
		d.failedAt.Store(time.Now().UnixNano())
		d.writeErr.Store(&err)
	})
}

// Restart starts the node again after its power failed, or fails it first.
func (n *Node) Restart() {
	n.w.t.Helper()
	if n.proc != nil {
		n.Crash()
	}
	n.Start()
}

// cutPower lets the power of the life that runs fail, if it has not.
func (n *Node) cutPower() {
	if !n.hasCrashed() {
		n.proc.crash(n.survivalPercent())
	}
}

// survivalPercent draws how much survives: nothing, everything, or a part.
func (n *Node) survivalPercent() int {
	rng := n.rng("share %d", len(n.pastProcs))
	return []int{0, 100, rng.IntN(100)}[rng.IntN(3)]
}

// reap puts the dead node away; its disk is what the next one finds.
func (n *Node) reap() {
	proc := n.proc
	<-proc.crashDone
	n.w.Logf("the power failed in life %s at %s", n.logName(proc.generation), formatSimTime(proc.endedAt))
	n.w.countFault("the power fails")
	n.disk = proc.diskAfterCrash
	n.pastProcs = append(n.pastProcs, proc)
	n.proc = nil
}
