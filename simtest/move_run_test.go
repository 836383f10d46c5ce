package simtest

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing/synctest"
	"time"

	"bsmtpd/account/move"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/spool/body"
)

const (
	destinationToken     = "a-token-of-the-destination"
	firstDestinationNode = 11
	minForwarded         = 3 // messages that the source forwards in every run

	moveInvariant = 16 // its number in doc/reference/guarantees.md
)

// moveSide is one of the two clusters, with what is known of its newest state.
type moveSide struct {
	*World
	applied uint64
	isOpen  bool           // it serves the account
	out     *move.Outgoing // nil if no move has begun here
	hasJob  bool
}

// moveRun moves an account between two clusters while mail and logins arrive. It repeats a canceled move.
type moveRun struct {
	source, destination moveSide
	proxy               *moveProxy
	rng                 *rand.Rand
	onMessage           func(*moveMessage) // injects the faults
	steps               []moveStep

	load                moveLoad
	sender, earlySender orderedSender // the second uses the destination as soon as that has reserved the account
	reader              popClient
	reserved            atomic.Bool
	lateLogin           atomic.Bool // the source has accepted a login after the destination did

	canceled     bool // a move was canceled, which releases the names at the destination
	operatorBusy atomic.Bool
	restartAt    map[*Node]time.Time
}

// newMoveRun adds a destination cluster to a World whose nodes have not started. The caller must call close.
func newMoveRun(source *World, destinationNodes int) *moveRun {
	w := newDestination(source, destinationNodes)
	return &moveRun{source: moveSide{World: source}, destination: moveSide{World: w}, proxy: newMoveProxy(w), rng: source.random.stream("move"),
		onMessage: func(*moveMessage) {}, sender: orderedSender{source: source, to: source}, earlySender: orderedSender{source: source, to: w},
		reader: popClient{machine: source.senders, numbers: map[string]int{}}, restartAt: map[*Node]time.Time{}}
}

// newSibling returns a World without nodes that shares the network, the journal and the ledger of another.
func newSibling(source *World, seed uint64) *World {
	w := newWorld(source.t, seed, 0)
	w.Net, w.cluster.net, w.DNS, w.journal, w.done = source.Net, source.Net, source.DNS, source.journal, source.done
	w.nas.machine, w.checker.ledger, w.checker.peers = source.nas.machine, &source.ledger, source.peers
	return w
}

// newDestination returns a cluster that accepts destinationToken. Its nodes have not started.
func newDestination(source *World, nodes int) *World {
	w := newSibling(source, ^source.Seed)
	w.Config.API.TokenFile = "/tokens"
	for i := range nodes {
		writeTokenFile(w, w.addNumberedNode(firstDestinationNode+i).disk)
	}
	return w
}

func writeTokenFile(w *World, d *disk) {
	w.must("write the token file", host.WriteFile(d, w.Config.API.TokenFile, fmt.Appendf(nil, "mover admin %x\n", sha256.Sum256([]byte(destinationToken)))))
}

// close leaves the destination's nodes to the source's World.close.
func (r *moveRun) close() {
	r.proxy.close()
	r.source.cluster.nodes = append(r.source.cluster.nodes, r.destination.cluster.nodes...)
}

func (r *moveRun) sides() []*moveSide { return []*moveSide{&r.source, &r.destination} }

// run moves the account, ends the forwarding, and checks the result.
func (r *moveRun) run() {
	r.setUp()
	r.startLoad()
	r.runUntil("the source forwards mail", func() bool {
		o := r.source.out
		if o == nil || o.Phase == move.Canceled || !r.source.hasJob {
			r.operate(r.startMove())
		}
		return o.IsForwarding() && o.Forwarded >= minForwarded
	})
	r.load.stopped.Store(true)
	r.runUntil("the senders finish", func() bool { return r.load.running.Load() == 0 })
	r.runUntil("the forwarding ends", func() bool {
		if r.source.out.Phase == move.Forwarding {
			r.operate(r.source.command("--end-forwarding", func(ctx context.Context, c *client.Client) error {
				_, err := c.EndMoveForwarding(ctx, movedLogin, false)
				return err
			}))
		}
		return r.source.out.Phase == move.Ended
	})
	r.onMessage = func(*moveMessage) {}
	r.runUntil("both clusters recover", r.hasRecovered)
	r.collectMail()
	r.check()
}

// setUp starts both clusters, and stores mail that the POP3 client has already downloaded.
func (r *moveRun) setUp() {
	w := r.source
	w.journal.allowError("raft: ")
	w.journal.allowError("cannot record end of delivery session")
	for _, s := range r.sides() {
		s.Config.Mailbox.POP3.Listen, s.Config.Mailbox.PlaintextFrom = []string{"0.0.0.0:110"}, []string{senderAddr.String()}
		if len(s.cluster.nodes) == 1 {
			s.Start()
		} else {
			s.FormCluster()
		}
	}
	w.AddRemoteMX(senderDomain) // would receive bounces
	w.AddAccount(movedLogin)
	w.mustCallAPI("account password", func(ctx context.Context, c *client.Client) error {
		p, err := c.SetPassword(ctx, movedLogin, "", wire.SetPassword{Scram: true}) // the cheapest kind of hash
		r.reader.password = p.Secret
		return err
	})
	w.SetRefusing(movedLogin, true)
	r.sender.pending = w.NewRegularMessage(0, body.ChunkBytes+1000, movedLogin)
	r.sender.sent = []*Message{r.sender.pending}
	for range 6 {
		r.sender.send()
	}
	if _, err := r.reader.fetch(w.World); err != nil || len(r.reader.downloads) < 3 {
		w.Fatalf("the POP3 client has downloaded messages %v: %v", r.reader.downloads, err)
	}
}

func (r *moveRun) startLoad() {
	w := r.source.World
	server := w.Server(movedLogin)
	if r.rng.IntN(2) == 0 { // a delivery session is open when the account is to be closed
		server.SetBehavior(Behavior{Delay: 30 * time.Millisecond})
		w.SetRefusing(movedLogin, false)
	}
	r.load.start(w, r.sender.send)
	r.load.start(w, func() bool {
		time.Sleep(100 * time.Millisecond)
		return r.reserved.Load() && r.earlySender.send()
	})
	for _, s := range r.sides() {
		r.load.start(w, func() bool {
			s.nas.sendAccounting(statusStart, movedLogin, s.nas.newSession(), server.addr) // a crashed node does not respond
			time.Sleep(200 * time.Millisecond)
			return false
		})
	}
	moved := false
	r.load.start(w, func() bool {
		if loggedIn, _ := r.reader.fetch(w); loggedIn && moved {
			r.lateLogin.Store(true)
		}
		if r.reserved.Load() {
			loggedIn, _ := r.reader.fetch(r.destination.World)
			moved = moved || loggedIn
		}
		time.Sleep(100 * time.Millisecond)
		return false
	})
}

// runUntil serves the proxy and restarts crashed nodes until done returns true. It checks at every step, and ten times
// a second, that the account is open in at most one cluster.
func (r *moveRun) runUntil(description string, done func() bool) {
	for deadline := time.Now().Add(15 * time.Minute); !done(); {
		if time.Now().After(deadline) {
			r.source.Fatalf("not within 15 minutes: %s; the source has %+v", description, r.source.out)
		}
		select {
		case m := <-r.proxy.messages:
			r.handle(m)
		case <-time.After(100 * time.Millisecond):
			r.observe()
		}
		r.restartCrashed()
	}
}

func (r *moveRun) handle(m *moveMessage) {
	defer close(m.released)
	r.observe()
	if !m.isReply {
		r.steps = append(r.steps, m.step)
		r.load.wake()
	}
	if m.step.name == "reserve" {
		r.reserved.Store(true)
	}
	r.onMessage(m)
}

func (r *moveRun) observe() {
	synctest.Wait()
	r.source.observe()
	r.destination.observe()
	if o := r.source.out; o != nil && o.Phase == move.Canceled {
		r.canceled = true
		r.reserved.Store(false)
	}
	if r.source.isOpen && r.destination.isOpen || r.lateLogin.Load() {
		r.source.Fatalf("invariant %d: the account is open in both clusters; the source has %+v", moveInvariant, r.source.out)
	}
}

// observe reads the state of each node that has applied more of the log than any before it.
func (s *moveSide) observe() {
	for _, n := range s.cluster.nodes {
		if n.isDown() {
			continue
		}
		state, err := machine.Load(n.proc.node.Cluster().StateStore())
		s.must("read the applied index", err)
		if state.Applied() <= s.applied {
			continue
		}
		s.applied = state.Applied()
		dir := n.proc.node.Cluster().Directory()
		account, err := dir.Account(movedLogin)
		s.must("read the account", err)
		s.isOpen = account != nil && !dir.IsFrozen(movedLogin)
		moves := move.Reader{R: dir.R}
		s.out, err = moves.Outgoing(movedLogin)
		s.must("read the move", err)
		if s.out != nil {
			job, err := moves.Job(s.out.Ref)
			s.must("read the job", err)
			s.hasJob = job != nil
		}
	}
}

// command returns a function that runs "bsmtpd account move" on a node that is running now. Any goroutine may call it.
func (s *moveSide) command(flags string, call apiCall) func() error {
	n := s.cluster.readNode()
	if n == nil {
		return func() error { return nil }
	}
	proc := n.proc
	return func() error {
		c := client.Socket(proc.machine, dataDir+"/admin.sock")
		defer c.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		err := call(ctx, c)
		s.Logf("operator at %s: account move %s: %v", n.name, flags, err)
		return err
	}
}

func (s *moveSide) cancelMove() func() error {
	return s.command("--cancel", func(ctx context.Context, c *client.Client) error {
		_, err := c.CancelMove(ctx, movedLogin, wire.CancelMove{})
		return err
	})
}

// startMove returns a function that starts or repeats the move, and follows the advice in its error message.
func (r *moveRun) startMove() func() error {
	cancelAtDestination := r.destination.cancelMove()
	start := r.source.command("--to", func(ctx context.Context, c *client.Client) error {
		_, err := c.StartMove(ctx, movedLogin, wire.StartMove{URL: r.proxy.url, CA: r.proxy.ca, Token: destinationToken})
		return err
	})
	return func() error {
		err := start()
		if err != nil && strings.Contains(err.Error(), "run at the destination: bsmtpd account move") {
			cancelAtDestination()
		}
		return err
	}
}

// operate runs a command in the background, unless the operator is still busy with the previous one.
func (r *moveRun) operate(command func() error) {
	if r.operatorBusy.CompareAndSwap(false, true) {
		r.source.Go(func() {
			defer r.operatorBusy.Store(false)
			command()
			r.source.SleepUnlessDone(time.Second)
		})
	}
}

// crash cuts the power of a cluster's leader or, one time in four, of all its nodes.
func (r *moveRun) crash(s *moveSide) {
	leader, all := s.cluster.readNode(), r.rng.IntN(4) == 0
	for _, n := range s.cluster.nodes {
		if !n.isDown() && (all || n == leader) {
			n.cutPower()
		}
	}
}

// restartCrashed verifies the disk of each node that has crashed, and starts the node after a random time.
func (r *moveRun) restartCrashed() {
	for _, s := range r.sides() {
		for _, n := range s.cluster.nodes {
			switch {
			case n.hasCrashed():
				n.reap()
				n.verifyDisk()
				r.restartAt[n] = time.Now().Add([]time.Duration{0, 3 * time.Second, 40 * time.Second}[r.rng.IntN(3)])
				s.Net.ResetBetween(n.addr, senderAddr) // the senders would wait for ten minutes
			case n.proc == nil && !time.Now().Before(r.restartAt[n]):
				n.StartAsync()
			}
		}
	}
}

// hasRecovered cancels the crashes that are still scheduled, and reports whether all nodes are ready.
func (r *moveRun) hasRecovered() bool {
	nodes := slices.Concat(r.source.cluster.nodes, r.destination.cluster.nodes)
	for _, n := range nodes {
		n.disk.failAtOp.Store(0)
	}
	return !slices.ContainsFunc(nodes, func(n *Node) bool { return n.isDown() || len(n.proc.node.NotReady()) > 0 })
}

// collectMail lets the customer's server and the POP3 client get the remaining mail from the destination.
func (r *moveRun) collectMail() {
	w := r.destination.World
	r.source.Server(movedLogin).SetBehavior(Behavior{})
	r.source.SetRefusing(movedLogin, false)
	for deadline := time.Now().Add(time.Hour); ; time.Sleep(30 * time.Second) { // a crash can leave a claim or a POP3 lease
		w.Retry("account/" + movedLogin)
		time.Sleep(3 * time.Second)
		_, err := r.reader.fetch(w)
		if synctest.Wait(); err == nil && w.Queue(movedLogin).Messages == 0 {
			return
		}
		if time.Now().After(deadline) {
			w.Fatalf("the destination has the queue %+v, and the POP3 session ends with: %v", w.Queue(movedLogin), err)
		}
	}
}

// check verifies the invariants after the move, and the data directories of both clusters.
func (r *moveRun) check() {
	for _, s := range r.sides() {
		s.cluster.WaitConverged(5 * time.Minute)
		s.cluster.checkReplicas()
	}
	w, ck := r.source.World, r.destination.checker
	inv, left := ck.takeInventory(), w.checker.takeInventory()
	if len(inv.bounced)+len(left.bounced)+len(left.queued) > 0 {
		w.Errorf("bounced: %v and %v; left at the source: %v", inv.bounced, left.bounced, left.queued)
	}
	ck.checkNothingIsLost(inv)
	ck.checkContent(inv)
	ck.checkUsage()
	for key, deliveries := range inv.delivered { // the destination's checker does not know the source's crashes
		inv.delivered[key] = slices.DeleteFunc(deliveries, w.checker.isPossiblyUnrecorded)
	}
	ck.checkDuplicates(inv)
	if r.canceled {
		r.earlySender.rejections = nil
	}
	for _, s := range []*orderedSender{&r.sender, &r.earlySender} {
		for _, text := range s.rejections {
			w.Errorf("rejected: %s", text)
		}
		r.checkOrder("the mailbox", r.reader.listing, s.accepted(true))
		r.checkOrder("the customer's server", w.Server(movedLogin).MessageNumbers(), s.accepted(false))
	}
	r.checkDownloads()
	for _, line := range w.journal.unexpectedErrors() {
		w.Errorf("unexpected log record: %s", line)
	}
	for _, n := range slices.Concat(w.cluster.nodes, r.destination.cluster.nodes) {
		n.Stop()
		n.verifyDisk()
	}
}

// checkOrder verifies that the wanted messages first appear among numbers in that order.
func (r *moveRun) checkOrder(place string, numbers, want []int) {
	var got []int
	for _, n := range numbers {
		if slices.Contains(want, n) && !slices.Contains(got, n) {
			got = append(got, n)
		}
	}
	if !slices.Equal(got, want) {
		r.source.reportViolation(4, "%s has messages %v, want %v", place, got, want)
	}
}

// checkDownloads verifies that the POP3 client has downloaded no message more often than it may have been accepted.
func (r *moveRun) checkDownloads() {
	counts := map[int]int{}
	for _, n := range r.reader.downloads {
		counts[n]++
	}
	for n, count := range counts {
		if m := r.source.checker.message(n); m == nil || count > len(m.Acceptances())+m.numUnknownOutcomes() {
			r.source.reportViolation(moveInvariant, "the POP3 client has downloaded message %d %d times", n, count)
		}
	}
}
