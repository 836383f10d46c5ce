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

// Node is the simulated host of one bsmtpd node. Its name, address, disk and wall clock persist across the
// processes that run on it.
//
// Unless noted otherwise, only the scenario's goroutine may call its methods.
type Node struct {
	w      *World
	number int // starts at 1
	addr   netip.Addr
	name   string // node name within the cluster

	disk      *disk
	proc      *process   // current process; nil if there is none
	pastProcs []*process // earlier processes

	crashAfterOps int64        // disk operation at which the next process crashes; 0 for never
	clockSkew     atomic.Int64 // offset of the wall clock, in nanoseconds
	resolverDown  atomic.Bool  // its DNS queries time out
	removed       bool         // removed from the cluster
	unjoined      bool         // a replacement that has not joined yet
	restored      bool         // its disk was replaced with an old image
	learner       bool         // configured as a non-voting member
	encryptionOff bool         // started with node.encryption.off
	joinAttempts  int          // number of join requests so far
	endPause      func()       // ends the disruption begun by Pause; nil if not paused

	dnsDenial atomic.Pointer[DNSDenial] // nil if its resolver has never denied names

	connectFault atomic.Pointer[connectFault] // nil if there is none
}

// nodeAddr returns the IP address of the node with the given number.
func nodeAddr(number int) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, byte(number)}) }

// hostname returns the SMTP hostname of the node with the given number.
func hostname(number int) string {
	if number == 1 {
		return "mx." + providerDomain
	}
	return fmt.Sprintf("mx%d.%s", number, providerDomain)
}

// nodeName returns a node's initial name within the cluster.
func nodeName(number int) string { return fmt.Sprintf("node%d", number) }

// addNode adds a stopped node with an empty disk.
func (w *World) addNode() *Node { return w.addNumberedNode(len(w.cluster.nodes) + 1) }

func (w *World) addNumberedNode(number int) *Node {
	n := &Node{w: w, number: number, addr: nodeAddr(number), name: nodeName(number), disk: newDisk()}
	n.disk.setFree(diskBytes / 2)
	w.cluster.nodes = append(w.cluster.nodes, n)
	n.setPeerLinks(nodeLink)
	return n
}

// config returns World.Config adapted to this node.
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
	dns := &DNS{dnsZone: n.w.DNS.dnsZone, unreachable: &n.resolverDown, denial: &n.dnsDenial}
	return host.Host{Net: nodeNet{proc.machine, n}, DNS: dns, FS: proc.disk, Name: func() string { return hostname(n.number) }, Rand: proc.rand}
}

// rng returns a named random stream that is specific to this node.
func (n *Node) rng(format string, args ...any) *rand.Rand {
	name := fmt.Sprintf(format, args...)
	if n.number > 1 {
		name = nodeName(n.number) + ": " + name
	}
	return n.w.random.stream(name)
}

// logName returns the journal's label for one of the node's processes.
func (n *Node) logName(generation int) string {
	if len(n.w.cluster.nodes) == 1 && n.number == 1 {
		return fmt.Sprintf("node%d", generation)
	}
	return fmt.Sprintf("%d.%d", n.number, generation)
}

// logEvent adds a line about the node to the journal. The text continues a sentence whose subject is the node.
func (n *Node) logEvent(format string, args ...any) {
	subject := "the node"
	if len(n.w.cluster.nodes) > 1 || n.number > 1 {
		subject = n.name
	}
	n.w.Logf("%s %s", subject, fmt.Sprintf(format, args...))
}

// wallClock returns the time on the node's wall clock, including its skew.
func (n *Node) wallClock() time.Time { return time.Now().Add(time.Duration(n.clockSkew.Load())) }

// SetClockSkew sets the offset of the node's wall clock from simulation time.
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

// Start starts the node and waits until it accepts mail. If the node cannot reach a quorum, Start waits only until
// the node reports why it is not ready.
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

// canReachQuorum reports whether the node is a member, no partition exists, and a majority of the voters is
// running. Nodes that have never started do not count.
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

// StartAsync is like Start, but does not wait until the node is ready.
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

// isDown reports whether the node is not running: it was not started, has crashed or has exited.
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

// hasCrashed reports whether the current process has had a power failure.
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

// Stop shuts the node down as SIGTERM would, and waits until it has exited.
func (n *Node) Stop() {
	n.w.t.Helper()
	if k := n.terminate(); k > 0 {
		n.w.Errorf("%d connections are open after %s has ended", k, n.name)
	}
}

// terminate is like Stop, but returns the number of connections that the process has left open.
func (n *Node) terminate() (openConns int) {
	n.w.t.Helper()
	n.logEvent("stop requested")
	proc := n.proc
	proc.cancel()
	<-proc.done
	if proc.err != nil {
		n.w.Errorf("%s ended with: %v", n.name, proc.err)
	}
	time.Sleep(time.Nanosecond) // let goroutines finish closing their connections
	openConns = proc.machine.OpenConns()
	proc.endedAt = time.Now()
	proc.machine.Fail(false)
	n.pastProcs = append(n.pastProcs, proc)
	n.proc = nil
	return openConns
}

// Crash simulates an immediate power failure. A random percentage of the unsynced data survives.
func (n *Node) Crash() {
	n.cutPower()
	n.reap()
}

// CrashAfter schedules a power failure for the kth disk write operation from now, whatever the node is doing then.
// If the node is stopped, it applies to the next process. Call Restart afterward.
func (n *Node) CrashAfter(k int) {
	if n.proc == nil {
		n.crashAfterOps = int64(k)
		return
	}
	proc, percent := n.proc, n.survivalPercent()
	proc.disk.failAfter(int64(k), func() { proc.crash(percent) })
}

// FailDiskAfter makes the kth disk write operation from now, and all later ones, fail with an error such as EIO.
// The node may stop or keep running. The fault lasts until the next power failure.
func (n *Node) FailDiskAfter(k int, err error) {
	d := n.proc.disk
	d.failAfter(int64(k), func() {
		d.failedAt.Store(time.Now().UnixNano())
		d.writeErr.Store(&err)
	})
}

// Restart starts the node after a power failure. If the node is still running, Restart crashes it first.
func (n *Node) Restart() {
	n.w.t.Helper()
	if n.proc != nil {
		n.Crash()
	}
	n.Start()
}

// cutPower crashes the current process, unless it has already crashed.
func (n *Node) cutPower() {
	if !n.hasCrashed() {
		n.proc.crash(n.survivalPercent())
	}
}

// survivalPercent randomly chooses how much unsynced data survives a crash: none, all or some.
func (n *Node) survivalPercent() int {
	rng := n.rng("share %d", len(n.pastProcs))
	return []int{0, 100, rng.IntN(100)}[rng.IntN(3)]
}

// reap moves the crashed process to pastProcs, and installs its post-crash disk for the next process.
func (n *Node) reap() {
	proc := n.proc
	<-proc.crashDone
	n.w.Logf("the power failed in life %s at %s", n.logName(proc.generation), formatSimTime(proc.endedAt))
	n.w.countFault("the power fails")
	n.disk = proc.diskAfterCrash
	n.pastProcs = append(n.pastProcs, proc)
	n.proc = nil
}
