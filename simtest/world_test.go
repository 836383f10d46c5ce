package simtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/test/tier"
)

// TestWorld lets worlds live for some time with everything that can happen, by
// chance.
// The promises are checked all the time; then everything is healed, and all that
// waits must arrive.
//
// A world that failed says its seed; -seed N lets it live again.
func TestWorld(t *testing.T) {
	for _, s := range worldSeeds(orUnderRace(tier.Pick[uint64](3, 5, 20), tier.Pick[uint64](1, 1, 12))) {
		t.Run(fmt.Sprint(s), func(t *testing.T) {
			t.Parallel()
			StoryOf(t, s, worldsConfig(s), func(w *World) {
				town := newTown(w)
				kept := town.mirror()
				town.live(lifeSpan(s, orUnderRace(6*time.Hour, 3*time.Hour)))
				town.heal()
				town.rewritten()
				kept()
				if w.cluster.Metric("log_brought_home_bytes_total") > 0 {
					w.fault("mail comes home before the log is cut")
				}
				t.Log(w.Summary())
				t.Log(w.Coverage())
			})
		})
	}
}

// TestClusterWorld is TestWorld with three nodes, or five.
func TestClusterWorld(t *testing.T) {
	tier.NoRace(t)
	for _, s := range worldSeeds(tier.Pick[uint64](2, 5, 5)) {
		t.Run(fmt.Sprint(s), func(t *testing.T) {
			t.Parallel()
			ClusterOf(t, clusterSize(s), s, worldsConfig(s), func(w *World) {
				town := newTown(w)
				kept := town.mirror()
				town.live(lifeSpan(s, tier.Pick(20*time.Minute, 40*time.Minute, 90*time.Minute)))
				town.heal()
				town.rewritten()
				kept()
				for range w.journal.times("installed a snapshot from another node") {
					w.fault("a node is sent all rows")
				}
				t.Log(w.Summary())
				t.Log(w.Coverage())
			})
		})
	}
}

// clusterSize is how many nodes a world has.
func clusterSize(seed uint64) int {
	if seed%5 == 0 {
		return 5
	}
	return 3
}

// townConfig draws settings that change how pushes go. Every third world has the
// standard ones.
func townConfig(seed uint64) func(*config.Config) {
	return func(c *config.Config) {
		if seed%3 == 0 {
			return
		}
		rng := chance(seed).stream("config")
		d := &c.Delivery
		d.ConnectionsPerAccount = []int{1, 1, 3}[rng.IntN(3)]
		d.WindowMessages = []int{1, 3, 100}[rng.IntN(3)]
		d.ClaimTTL = []time.Duration{30 * time.Second, 10 * time.Minute}[rng.IntN(2)]
		d.Linger = []time.Duration{0, 200 * time.Millisecond, 20 * time.Second}[rng.IntN(3)]
		d.SessionLimit = []time.Duration{5 * time.Second, time.Hour}[rng.IntN(2)]
		d.ReportInterval = []time.Duration{time.Millisecond, 50 * time.Millisecond, 2 * time.Second}[rng.IntN(3)]
		d.SessionsPerNetwork = []int{2, 20}[rng.IntN(2)]
		c.SMTPD.SpillAt = 16 << 10
	}
}

// worldsConfig is townConfig with a log that a mirror cuts many times in a life.
func worldsConfig(seed uint64) func(*config.Config) {
	return func(c *config.Config) {
		townConfig(seed)(c)
		cheapPasswords(c)
		c.Node.Raft.Retention = 20 * time.Minute
		if isEncrypted(seed) {
			c.Node.Encryption.KeyFile = keyFile
		}
	}
}

// mirror gives a customer of every fourth world one. kept says at the end that its key has lived through all faults.
func (c *town) mirror() (kept func()) {
	if c.w.Seed%4 != 1 {
		return func() {}
	}
	c.w.setMirror(wire.SetMirror{Keep: "1h", Password: his})
	return func() {
		if m := c.w.mirror(); m.State != wire.MirrorOn {
			c.w.breaks(11, "the key of the mirror is lost: %+v", m)
		}
	}
}

// town is a random world's people.
type town struct {
	w     *World
	rng   *rand.Rand
	home  *Server // of those who write
	names []string
	mail  sync.WaitGroup
	ends  []func() // of faults, in the order in which they are to end
	at    []time.Time
	held  map[string]bool

	breaks  *disk // that is to fail
	healing bool  // nothing new goes wrong
}

func newTown(w *World) *town {
	c := &town{w: w, rng: w.chance.stream("town"), held: map[string]bool{}}
	w.journal.excuse("low disk space")
	w.journal.excuse("cannot record end of delivery session")
	c.home = w.Elsewhere(worldDomain)
	for _, name := range []string{"jansen", "pietersen", "devries", "bakker", "visser", "mulder"} {
		w.AccountWith(name, func(a *wire.Account) {
			if name == "mulder" {
				a.Quota = 20_000
			}
			a.Filtered = name == "pietersen" || name == "bakker" // their mail is greylisted, and their servers are asked who exists
		})
		c.names = append(c.names, name)
	}
	w.Net.SetLine(w.Server("visser").addr, Line{Latency: 300 * time.Millisecond, Rate: 4000})
	w.Net.SetLine(w.Server("bakker").addr, Line{Latency: 80 * time.Millisecond, Rate: 30_000})
	w.Server("devries").Behave(Manner{PIX: true})
	return c
}

func (c *town) someone() string { return c.names[c.rng.IntN(len(c.names))] }

func (c *town) server() *Server { return c.w.Server(c.someone()) }

// between draws a time.
func (c *town) between(least, most time.Duration) time.Duration {
	return least + time.Duration(c.rng.Int64N(int64(most-least)))
}

// live lets things happen for a time.
func (c *town) live(d time.Duration) {
	events := []event{
		{40, c.letters}, {20, c.line}, {8, c.manners}, {6, c.resets}, {4, c.oneWay}, {8, c.refusal}, {8, c.loginAgain},
		{6, c.crash}, {2, c.restart}, {3, c.fullDisk}, {4, c.removal}, {4, c.hold}, {3, c.retry}, {1, c.block}, {2, c.noDNS}, {3, c.awayFromHome},
		{5, c.vanishes}, {5, c.radius}, {1, c.accessRestarts}, {1, c.brokenDisk}, {2, c.clock}, {3, c.slowDisk},
	}
	events = append(events, c.clusterEvents()...)
	events = append(events, c.keyEvents()...)
	total := 0
	for _, e := range events {
		total += e.often
	}
	for end := time.Now().Add(d); time.Now().Before(end); {
		c.pass(time.Duration(c.rng.ExpFloat64() * float64(3*time.Minute)))
		n := c.rng.IntN(total)
		for _, e := range events {
			if n -= e.often; n < 0 {
				e.what()
				break
			}
		}
	}
}

// pass lets time pass, ends faults when their time has come, and brings a node
// back whose power failed.
func (c *town) pass(d time.Duration) {
	for end := time.Now().Add(d); ; {
		next := end
		for _, at := range c.at {
			if at.Before(next) {
				next = at
			}
		}
		c.w.Sleep(time.Until(next))
		for i := 0; i < len(c.at); {
			if c.at[i].After(time.Now()) {
				i++
				continue
			}
			over := c.ends[i]
			c.at, c.ends = append(c.at[:i:i], c.at[i+1:]...), append(c.ends[:i:i], c.ends[i+1:]...)
			over()
		}
		for _, n := range c.w.cluster.nodes {
			c.revive(n)
		}
		if !time.Now().Before(end) {
			return
		}
	}
}

// revive brings a node back whose power failed.
func (c *town) revive(n *Computer) {
	switch {
	case len(c.w.cluster.nodes) > 1:
		c.reviveLater(n)
	case n.crashed():
		n.bury()
		c.w.Sleep(c.between(0, 5*time.Minute))
		n.Restart()
	case n.life != nil && n.down() && n.life.disk.broken.Load() == nil:
		c.w.Fatalf("%s has ended by itself: %v", n.name, n.life.err)
	}
}

// node is any of the nodes.
func (c *town) node() *Computer {
	if len(c.w.cluster.nodes) == 1 {
		return c.w.cluster.nodes[0]
	}
	return c.w.cluster.nodes[c.rng.IntN(len(c.w.cluster.nodes))]
}

// until ends a fault after a time.
func (c *town) until(d time.Duration, over func()) {
	c.at, c.ends = append(c.at, time.Now().Add(d)), append(c.ends, over)
}

// letters are written and posted, again and again until they are taken or refused
// for good.
func (c *town) letters() {
	var letters []*Letter
	for range 1 + c.rng.IntN(6) {
		var to []string
		for range 1 + c.rng.IntN(2) {
			switch name := c.someone(); c.rng.IntN(12) {
			case 0:
				to = append(to, "nobody@"+name+".example")
			case 1:
				to = append(to, name+"@"+providerDomain)
			default:
				to = append(to, name)
			}
		}
		size := 300 + c.rng.IntN(3000)
		if c.rng.IntN(40) == 0 {
			size = 300_000
		}
		letters = append(letters, c.w.Write(size, unique(to)...))
	}
	c.post(letters, c.between(time.Minute, 10*time.Minute), c.between(5*time.Minute, 30*time.Minute), c.between(10*time.Minute, time.Hour))
}

// post hands letters over, and comes again after each of the waits with those that were put off.
func (c *town) post(letters []*Letter, waits ...time.Duration) {
	c.mail.Add(1)
	c.w.Go(func() {
		defer c.mail.Done()
		for _, wait := range waits {
			c.w.Post(letters...)
			var again []*Letter
			for _, l := range letters {
				if !l.Taken() && !strings.HasPrefix(l.Said(), "5") {
					again = append(again, l)
				}
			}
			if letters = again; len(letters) == 0 || !c.w.Pause(wait) {
				return
			}
		}
	})
}

func unique(in []string) (out []string) {
	seen := map[string]bool{}
	for _, s := range in {
		if !seen[s] {
			seen[s] = true
			out = append(out, s)
		}
	}
	return out
}

// line is a customer's line that goes down or comes up, mostly with RADIUS telling.
func (c *town) line() {
	name := c.someone()
	if c.w.isOffline(name) {
		c.w.Online(name)
		if c.rng.IntN(5) > 0 {
			c.w.nas.TryLogin(name, c.w.Server(name).addr)
		}
		return
	}
	c.w.fault("a customer's line goes down")
	c.w.Offline(name)
	if c.rng.IntN(2) == 0 {
		c.w.nas.tryLogout(name)
	}
}

func (c *town) loginAgain() {
	name := c.someone()
	c.w.nas.TryLogin(name, c.w.Server(name).addr)
}

// manners lets a server behave strangely for a while.
func (c *town) manners() {
	stages := []string{atConnect, atGreet, atHello, atMail, atRcpt, atData, atBody, atDot, atKept, atQuit}
	stage := stages[c.rng.IntN(len(stages))]
	chance := 0.05 + c.rng.Float64()/2
	m := []Manner{
		{Plain: true}, {Slow: true}, {PIX: true}, {PerConn: 1 + c.rng.IntN(4)}, {Grey: 5 * time.Minute}, {Delay: 500 * time.Millisecond},
		{Drop: stage, Chance: chance}, {Drop: stage, Chance: chance}, {Hang: stage, Chance: chance},
		{Say: map[string]string{stage: "451 4.3.0 not now"}, Chance: chance},
		{Say: map[string]string{stage: "nonsense"}, Chance: chance},
		{Say: map[string]string{stage: "421 4.3.2 going down"}, Chance: chance},
		{Say: map[string]string{atRcpt: "552 5.2.2 full"}, Chance: chance},
		{NoUsers: true},
	}[c.rng.IntN(14)]
	s := c.server()
	c.w.Note("server %s behaves: %+v", s.name, m)
	s.Behave(m)
	c.until(c.between(time.Minute, 2*time.Hour), func() { s.Behave(Manner{}) })
}

func (c *town) resets() {
	s := c.server()
	c.w.Note("connections of %s are reset", s.name)
	c.w.fault("connections are reset")
	c.w.Net.Reset(s.addr)
}

func (c *town) oneWay() {
	from, to := c.node().addr, c.server().addr
	if c.rng.IntN(2) == 0 {
		from, to = to, from
	}
	c.w.Note("nothing passes from %s to %s", from, to)
	c.w.fault("nothing passes in one direction")
	c.w.Net.Cut(from, to, true)
	c.until(c.between(time.Second, 40*time.Minute), func() { c.w.Net.Cut(from, to, false) })
}

func (c *town) refusal() {
	name := c.someone()
	c.w.fault("a server refuses connections")
	c.w.Refuses(name, true)
	c.until(c.between(time.Minute, 3*time.Hour), func() { c.w.Refuses(name, false) })
}

func (c *town) awayFromHome() {
	c.w.fault("the senders' server is not to be reached")
	c.w.Net.Silence(c.home.addr, true)
	c.until(c.between(time.Minute, 5*time.Hour), func() { c.w.Net.Silence(c.home.addr, false) })
}

func (c *town) noDNS() {
	c.w.fault("DNS is down")
	c.w.DNS.Down(true)
	c.until(c.between(time.Minute, time.Hour), func() { c.w.DNS.Down(false) })
}

// crash lets the power fail some changes of the disk from now; see pass.
func (c *town) crash() {
	n := c.node()
	if n.life == nil || n.life.disk.broken.Load() == nil { // one fault of the disk at a time
		n.CrashAfter(1 + c.rng.IntN(60))
	}
}

func (c *town) restart() {
	n := c.node()
	if n.down() {
		return
	}
	if c.quiet(n); n.down() {
		return // pass starts it
	}
	c.w.fault("the node is stopped and started")
	n.Stop()
	if len(c.w.cluster.nodes) > 1 {
		c.bootLater(n, 3*time.Minute)
		return
	}
	c.w.Sleep(c.between(0, 3*time.Minute))
	n.Start()
}

func (c *town) fullDisk() {
	low := c.w.Config.Node.LowSpace
	free := uint64(low.SoftBytes)
	if c.rng.IntN(3) == 0 {
		free = uint64(low.HardBytes)
	}
	n := c.node()
	c.w.fault("the disk is full")
	n.DiskFree(free - 1)
	c.w.checker.watch.off = true
	c.until(c.between(time.Minute, 20*time.Minute), func() {
		n.DiskFree(diskBytes / 2)
		c.w.checker.watch.off = false
	})
}

// removal takes some of what waits out of the queues.
func (c *town) removal() {
	if c.w.cluster.down() {
		return
	}
	var ids []mail.ID
	for m := range c.w.cluster.messages() {
		if c.rng.IntN(4) == 0 && !m.From.IsNull() && len(ids) < 5 {
			ids = append(ids, m.ID)
		}
	}
	if len(ids) > 0 {
		if err := c.w.TryRemove(ids...); err != nil {
			c.w.Note("not removed: %v", err)
		}
	}
}

func (c *town) hold() {
	name := c.someone()
	if c.held[name] {
		return
	}
	err := c.w.cluster.operate(func(ctx context.Context, a *client.Client) error {
		return a.HoldQueue(ctx, "account/"+name, wire.QueueHold{Reason: "by chance"})
	})
	c.w.Note("hold %s: %v", name, err)
	c.held[name] = true
	c.until(c.between(time.Minute, 2*time.Hour), func() { c.release(name) })
}

// release tries until it succeeds: a hold has no end of its own.
func (c *town) release(name string) {
	err := c.w.cluster.operate(func(ctx context.Context, a *client.Client) error { return a.ReleaseQueue(ctx, "account/"+name) })
	c.w.Note("release %s: %v", name, err)
	if err != nil && mail.KindOf(err) != mail.NotFound {
		c.until(time.Minute, func() { c.release(name) })
		return
	}
	delete(c.held, name)
}

func (c *town) retry() {
	name := c.someone()
	err := c.w.cluster.operate(func(ctx context.Context, a *client.Client) error {
		_, err := a.RetryQueue(ctx, "account/"+name)
		return err
	})
	c.w.Note("retry %s: %v", name, err)
}

// block is about somebody who never writes; the entry ends by itself.
func (c *town) block() {
	e := wire.ListEntry{Whom: "spammer@nowhere.example", Account: mail.Login(c.someone()), Reason: "by chance", Until: time.Now().Add(c.between(time.Minute, 2*time.Hour))}
	err := c.w.cluster.operate(func(ctx context.Context, a *client.Client) error {
		_, err := a.PutEntry(ctx, wire.ListPut{ListEntry: e})
		return err
	})
	c.w.Note("block %s for %s: %v", e.Whom, e.Account, err)
}

// heal ends everything that is wrong, and expects that all arrives.
func (c *town) heal() {
	w := c.w
	w.Note("everything is healed")
	c.healing = true
	for len(c.at) > 0 {
		over := c.ends[0]
		c.at, c.ends = c.at[1:], c.ends[1:]
		over()
		c.pass(0)
	}
	for _, n := range w.cluster.nodes {
		if n.life != nil {
			c.quiet(n)
		}
		if !n.crashed() {
			n.disk.fuse.Store(0)
		}
		n.wrong.Store(0)
	}
	c.pass(0)
	if len(w.cluster.nodes) > 1 {
		c.together()
	}
	w.Net.Heal()
	for _, s := range w.peers.servers {
		s.Behave(Manner{})
	}
	for _, name := range c.names { // a server that has taken nothing yet may have no users, and mail for nobody waits there
		c.post([]*Letter{w.Write(300, name)}, 10*time.Minute, 10*time.Minute)
	}
	c.mail.Wait()
	// Mail to the world may wait for four hours after so many failures.
	w.Retry("out/" + worldDomain)
	w.Drains(30 * time.Minute)
}
