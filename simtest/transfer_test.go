package simtest

import (
	"bytes"
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/host"
	"bsmtpd/node"
	"bsmtpd/node/config"
	"bsmtpd/simtest/simnet"
	"bsmtpd/spool/body"
	"bsmtpd/test/tier"
)

// This file injects a fault at each step of a follower's catch-up behind a truncated log. A step is a write operation
// on the follower's disk, or a write by the follower to another node: a request, a response or a flow-control update.

var (
	stepFlag   = flag.Int64("step", 0, "the only step at which TestCatchUpSurvivesAFaultAtEveryStep injects a fault; 0: several")
	strideFlag = flag.Int64("stride", 0, "distance between the steps of TestCatchUpSurvivesAFaultAtEveryStep; 0: as the test tier says")
)

// transferCase is one kind of catch-up and the fault that interrupts it.
type transferCase struct {
	name      string
	fault     func(*transfer) // called by the goroutine that is about to take the step
	joins     bool            // the follower is a new node
	encrypted bool
	noLinks   bool // the file system lacks hard links, so all bodies are copied out of the log
	keepsLog  bool // the third node keeps its log, so it needs no snapshot if it becomes the leader
	samples   int  // number of steps that the long tier tries at scale 1, of about 430
}

var transferCases = []transferCase{
	{name: "follower crashes", fault: (*transfer).crashFollower, samples: 50},
	{name: "encrypted joining node crashes", fault: (*transfer).crashFollower, joins: true, encrypted: true, samples: 50},
	{name: "leader crashes", fault: func(tr *transfer) { tr.crash(tr.leaderProc) }, samples: 5},
	{name: "encrypted follower crashes", fault: (*transfer).crashFollower, encrypted: true, samples: 5},
	{name: "follower without hard links crashes", fault: (*transfer).crashFollower, noLinks: true, samples: 5},
	{name: "third node crashes", fault: func(tr *transfer) { tr.crash(tr.thirdProc) }, encrypted: true, samples: 5},
	{name: "leader changes", fault: (*transfer).changeLeader, joins: true, samples: 5},
	{name: "connections are reset", fault: func(tr *transfer) { tr.w.Net.Reset(tr.follower.addr) }, samples: 5},
	{name: "new leader has the log", fault: (*transfer).crashFollowerAndChangeLeader, keepsLog: true, samples: 50},
}

// After a fault at any step, the follower catches up, all nodes have the same state and can read all accepted mail, and
// the follower's data directory verifies. Each case first runs without a fault, to count its steps.
func TestCatchUpSurvivesAFaultAtEveryStep(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	for _, c := range transferCases[:tier.Pick(1, 3, len(transferCases))] {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			if *stepFlag != 0 {
				c.run(t, *stepFlag)
				return
			}
			steps := c.run(t, 0).steps
			if t.Failed() {
				return
			}
			stride := cmp.Or(*strideFlag, steps/int64(tier.Seeds(1, 3, c.samples))+1)
			var outcomes transferOutcomes
			t.Cleanup(func() { outcomes.check(t, c, steps) })
			first := tier.Pick(1+stride/2, 1+stride/2, 1+rand.Int64N(stride)) // long runs differ, so that together they try every step
			for step := first; step <= steps; step += stride {
				t.Run(fmt.Sprint("step ", step), func(t *testing.T) {
					t.Parallel()
					outcomes.add(c.run(t, step))
				})
			}
		})
	}
}

// transferResult describes one run of a transferCase.
type transferResult struct {
	steps    int64
	faulted  bool // the run reached the chosen step
	fellBack bool // the follower fetched bodies, and then caught up from the log
}

// transferOutcomes counts the results of a case, to check that its faults hit the transfer.
type transferOutcomes struct {
	mu                      sync.Mutex // guards the fields below
	runs, faulted, fellBack int
}

func (o *transferOutcomes) add(r transferResult) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.runs++
	if r.faulted {
		o.faulted++
	}
	if r.fellBack {
		o.fellBack++
	}
}

func (o *transferOutcomes) check(t *testing.T, c transferCase, steps int64) {
	t.Logf("%d steps, %d runs, %d with a fault, %d fell back to the log", steps, o.runs, o.faulted, o.fellBack)
	if 2*o.faulted < o.runs { // the number of steps varies a little between runs
		t.Errorf("only %d of %d runs reached their fault", o.faulted, o.runs)
	}
	if c.keepsLog && o.runs > 20 && o.fellBack == 0 {
		t.Error("no follower caught up from the log after fetching bodies")
	}
}

// transfer is one run of a transferCase.
type transfer struct {
	transferCase
	w                       *World
	leader, third, follower *Node

	leaderProc, thirdProc, followerProc *process // the processes when the transfer begins

	faultStep int64 // 0 for none
	steps     atomic.Int64
}

// transferLink is slow enough that mail arrives and leaves during the transfer, which then takes several rounds.
var transferLink = simnet.Link{Latency: 5 * time.Millisecond, Rate: 400_000, Window: nodeLink.Window}

// run runs the case with its fault at the given step, or without a fault if step is 0.
func (c transferCase) run(t *testing.T, step int64) (result transferResult) {
	configure := func(conf *config.Config) {
		snapshotsOnRequest(conf)
		conf.Node.Raft.RetainBytes = 1 << 20
		if c.encrypted {
			conf.Node.Encryption.KeyFile = keyFile
		}
	}
	RunCluster(t, 3, uint64(step)+1, configure, func(w *World) {
		tr := &transfer{transferCase: c, w: w, leader: w.cluster.nodes[0], third: w.cluster.nodes[1], follower: w.cluster.nodes[2], faultStep: step}
		tr.fallBehind()
		result = tr.catchUp()
		tr.check()
	})
	return result
}

// fallBehind stops the follower and truncates the leader's log. The follower then has bodies in its state store, in
// retained segments and in its log. It lacks others, and some of both kinds are deleted before it has caught up.
func (tr *transfer) fallBehind() {
	w := tr.w
	w.journal.allowError("a node needs a snapshot but does not accept it") // the leader sends snapshots to nodes that are down
	w.journal.allowError("cannot fetch mail from the leader")
	w.journal.allowError("cannot record end of delivery session")
	for _, n := range w.cluster.nodes {
		n.disk.linksLog = !tr.noLinks
	}
	for _, name := range []string{"jansen", "pietersen"} {
		w.AddAccount(name)
		w.SetOffline(name)
	}
	w.AddAccount("devries") // online
	tr.store(100_000, 100_000)
	w.must("send", w.Send(w.NewMessage(140_000, "devries"))) // its segment is copied out
	w.truncateLogs(w.cluster.nodes...)
	tr.store(140_000, 30_000) // a sealed segment and the open one
	w.Sleep(time.Second)
	tr.follower.Stop()
	tr.store(body.ChunkBytes+60_000, 150_000)
	if tr.keepsLog {
		w.truncateLogs(tr.leader)
	} else {
		w.truncateLogs(tr.leader, tr.third)
	}
	w.Sleep(15 * time.Second) // a pending request would carry entries to the follower
	if tr.joins {
		w.must("remove a node", tr.follower.RemoveFromCluster(tr.leader))
		tr.follower.Replace(tr.follower.name)
		tr.follower.Join(tr.leader)
		tr.follower.removed, tr.follower.unjoined = false, false
	}
}

// store queues a message of each size for jansen, and smaller ones for jansen's mailbox and for pietersen.
func (tr *transfer) store(sizes ...int) {
	w := tr.w
	for _, size := range sizes {
		w.must("send", w.Send(w.NewMessage(size, "jansen"), w.NewMessage(size/10, "pietersen"), w.NewMessage(smallMessageSize, "jansen@"+providerDomain)))
	}
}

// catchUp starts the follower while mail flows, counts the steps until it has caught up, and restarts crashed nodes.
func (tr *transfer) catchUp() transferResult {
	w := tr.w
	tr.follower.setPeerLinks(transferLink)
	w.Net.Reset(tr.follower.addr) // pooled connections keep their link
	tr.follower.StartAsync()
	tr.leaderProc, tr.thirdProc, tr.followerProc = tr.leader.proc, tr.third.proc, tr.follower.proc
	want := tr.leader.status().Applied

	step, disk := tr.step, tr.followerProc.disk
	onWrite := func(d simnet.Direction) {
		if d.From == tr.follower.addr && w.cluster.byAddr(d.To) != nil {
			step()
		}
	}
	disk.onWrite.Store(&step)
	w.Net.OnWrite(onWrite)
	var flow sync.WaitGroup
	flowing, fetched := false, false
	w.SleepUntil(10*time.Minute, "the follower catches up", func() bool {
		fetched = fetched && !tr.follower.hasCrashed() // count only bodies that survive a crash
		tr.restartCrashed()
		if tr.follower.isDown() {
			return false
		}
		status := tr.follower.status()
		if !flowing && status.CatchUp != nil {
			flowing = true
			tr.startFlow(&flow)
		}
		_, found, err := prefetch.Load(tr.follower.proc.node.Cluster().StateStore())
		w.must("read the marker of fetched bodies", err)
		fetched = fetched || found
		return status.Applied >= want && status.CatchUp == nil
	})
	w.Sleep(100 * time.Millisecond) // Raft deletes the old log after the installation
	disk.onWrite.Store(nil)
	w.Net.OnWrite(nil)
	tr.restartCrashed()
	flow.Wait()

	steps, installed := tr.steps.Load(), w.journal.count(snapshotInstalled) > 0
	if tr.faultStep == 0 && (!installed || !fetched) {
		w.Errorf("the follower did not fetch bodies (%v) and install a snapshot (%v)", fetched, installed)
	}
	return transferResult{steps: steps, faulted: steps >= tr.faultStep, fellBack: fetched && !installed}
}

// restartCrashed verifies the disk of each node that has crashed, and starts the node.
func (tr *transfer) restartCrashed() {
	for _, n := range tr.w.cluster.nodes {
		if n.hasCrashed() {
			n.reap()
			n.verifyDisk()
			n.StartAsync()
		}
	}
}

// step counts a step that is about to be taken, and injects the fault if it is due.
func (tr *transfer) step() {
	if tr.steps.Add(1) == tr.faultStep {
		tr.w.Logf("step %d: %s", tr.faultStep, tr.name)
		tr.fault(tr)
	}
}

// crash cuts a process's power. None, some or all of its unsynced data survives.
func (tr *transfer) crash(p *process) { p.crash([]int{0, 50, 0, 100}[tr.faultStep%4]) }

func (tr *transfer) crashFollower() { tr.crash(tr.followerProc) }

func (tr *transfer) changeLeader() {
	tr.w.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		tr.w.Logf("leadership transfer: %v", tr.leaderProc.node.Cluster().TransferLeadership(ctx, tr.third.name))
	})
}

// crashFollowerAndChangeLeader keeps all of the follower's unsynced data, so that it has the bodies it fetched.
func (tr *transfer) crashFollowerAndChangeLeader() {
	tr.followerProc.crash(100)
	tr.changeLeader()
}

// startFlow sends, delivers and stages mail in the background for about as long as an undisturbed transfer takes.
func (tr *transfer) startFlow(flow *sync.WaitGroup) {
	w := tr.w
	w.SetOnline("pietersen")
	w.Server("pietersen").SetBehavior(Behavior{Delay: 40 * time.Millisecond})
	flow.Go(func() {
		c := client.Socket(tr.leaderProc.machine, dataDir+"/admin.sock")
		defer c.Close()
		_, err := c.RetryQueue(w.t.Context(), "account/pietersen")
		w.Logf("retry pietersen: %v", err)
	})
	flow.Go(func() {
		for i, size := range []int{2_000, body.ChunkBytes + 10_000, 20_000, 2_000, 20_000, 2_000} {
			// The follower would delay the message until it has caught up.
			if c, err := w.dialNode(w.senders, []*Node{tr.leader, tr.third}[i%2], dialTimeout); err == nil {
				if c.send(w.NewMessage(size, "jansen")) == nil {
					c.send(w.NewMessage(3_000, "devries"))
				}
				c.conn.Close()
			}
			w.SleepUnlessDone(250 * time.Millisecond)
		}
	})
	flow.Go(func() { // a body that grows during the transfer
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		chunk := func() io.Reader { return bytes.NewReader(bytes.Repeat([]byte("staged\r\n"), body.ChunkBytes/8)) }
		data := io.MultiReader(chunk(), pause(1500*time.Millisecond), io.LimitReader(chunk(), 1000))
		_, err := tr.leaderProc.node.Cluster().StageMirrorCopy(ctx, data, body.ChunkBytes+1000)
		w.Logf("a body is staged: %v", err)
	})
}

// pause is an empty io.Reader that sleeps first.
type pause time.Duration

func (p pause) Read([]byte) (int, error) {
	time.Sleep(time.Duration(p))
	return 0, io.EOF
}

// check checks the replicas, and checks them again after another power failure of the follower.
func (tr *transfer) check() {
	w := tr.w
	tr.follower.setPeerLinks(nodeLink)
	w.SleepUntil(2*time.Minute, "there is a leader", func() bool { return w.cluster.leader() != nil })
	w.checker.Check()
	w.checkStoredBodies()
	tr.follower.proc.crash(0)
	tr.follower.reap()
	tr.follower.verifyDisk()
	tr.follower.Start()
	w.cluster.WaitConverged(5 * time.Minute)
	w.checkStoredBodies()
}

// truncateLogs makes the nodes drop all sealed log segments that hold mail.
func (w *World) truncateLogs(nodes ...*Node) {
	w.t.Helper()
	w.must("append entries", w.cluster.leader().appendPastTrailingEntries())
	w.Sleep(time.Second)
	for _, n := range nodes {
		n.takeSnapshot()
	}
	w.Sleep(time.Second)
}

// appendPastTrailingEntries makes the leader append more empty entries than the 64 that truncation always keeps.
func (n *Node) appendPastTrailingEntries() (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for i := 0; i < 70 && err == nil; i++ {
		err = n.proc.node.Cluster().Barrier(ctx)
	}
	return err
}

// checkStoredBodies checks that every node reads each stored message as it was sent.
func (w *World) checkStoredBodies() {
	w.t.Helper()
	for m := range w.cluster.messages() {
		for _, n := range w.cluster.nodes {
			r, err := n.proc.node.Cluster().Spool().OpenBody(m.Body)
			w.must("open a body on "+n.name, err)
			data, err := io.ReadAll(r)
			r.Close()
			w.must("read a body on "+n.name, err)
			if sent := w.checker.message(numberFromSender(string(m.From))); sent == nil || !bytes.HasSuffix(data, sent.Data) {
				w.reportViolation(1, "%s has different content for message %s: %.300q", n.name, m.ID, data)
			}
		}
	}
}

// verifyDisk runs "spool verify" on a copy of a stopped node's disk.
func (n *Node) verifyDisk() {
	n.w.t.Helper()
	h := host.Host{FS: n.disk.afterCrash(100, n.rng("copy")), Rand: func(name string) *rand.Rand { return n.rng("verify %s", name) }}
	report, err := node.Verify(h, n.config().Node, nil)
	n.w.must("verify "+n.name, err)
	for _, c := range report.Checks {
		if !c.OK {
			n.w.Errorf("verify %s: %s: %s %q", n.name, c.Name, c.Summary, c.Faults)
		}
	}
}
