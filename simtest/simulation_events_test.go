package simtest

import (
	"context"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// This file has the random events of senders, customers, operators and single nodes.

// sendRandomMail creates a few random messages and sends them in the background, retrying after temporary failures.
func (sim *simulation) sendRandomMail() {
	var messages []*Message
	for range 1 + sim.rng.IntN(6) {
		var to []string
		for range 1 + sim.rng.IntN(2) {
			switch name := sim.randomAccount(); sim.rng.IntN(12) {
			case 0:
				to = append(to, "nobody@"+name+".example")
			case 1:
				to = append(to, name+"@"+providerDomain)
			case 2:
				to = append(to, cloudAddress)
			case 3, 4, 5:
				to = append(to, "info@"+name+".example")
			default:
				to = append(to, name)
			}
		}
		size := 300 + sim.rng.IntN(3000)
		if sim.rng.IntN(40) == 0 {
			size = 300_000
		}
		messages = append(messages, sim.w.NewMessage(size, unique(to)...))
	}
	sim.sendWithRetries(messages, sim.randomDuration(time.Minute, 10*time.Minute), sim.randomDuration(5*time.Minute, 30*time.Minute), sim.randomDuration(10*time.Minute, time.Hour))
}

// sendWithRetries sends messages in the background. It makes at most one attempt per element of delays, and waits
// for that delay before it retries the deferred messages.
func (sim *simulation) sendWithRetries(messages []*Message, delays ...time.Duration) {
	sim.senders.Add(1)
	sim.w.Go(func() {
		defer sim.senders.Done()
		for _, wait := range delays {
			sim.w.Send(messages...)
			var deferred []*Message
			for _, msg := range messages {
				if !msg.IsAccepted() && !strings.HasPrefix(msg.LastReply(), "5") {
					deferred = append(deferred, msg)
				}
			}
			if messages = deferred; len(messages) == 0 || !sim.w.SleepUnlessDone(wait) {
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

// toggleCustomerLink takes a random customer offline or online, and usually reports that by RADIUS.
func (sim *simulation) toggleCustomerLink() {
	name := sim.randomAccount()
	if sim.w.isOffline(name) {
		sim.w.SetOnline(name)
		if sim.rng.IntN(5) > 0 {
			sim.w.nas.TryLogin(name, sim.w.Server(name).addr)
		}
		return
	}
	sim.w.countFault("a customer's line goes down")
	sim.w.SetOffline(name)
	if sim.rng.IntN(2) == 0 {
		sim.w.nas.tryLogout(name)
	}
}

func (sim *simulation) repeatLogin() {
	name := sim.randomAccount()
	sim.w.nas.TryLogin(name, sim.w.Server(name).addr)
}

// misbehaveServer temporarily gives a random customer's server an unusual or faulty Behavior.
func (sim *simulation) misbehaveServer() {
	stages := []string{stageConnect, stageGreeting, stageHello, stageMail, stageRcpt, stageData, stageBody, stageEndOfData, stageStored, stageQuit}
	stage := stages[sim.rng.IntN(len(stages))]
	probability := 0.05 + sim.rng.Float64()/2
	behavior := []Behavior{
		{HELOOnly: true}, {NoPipelining: true}, {PIX: true}, {MaxPerConn: 1 + sim.rng.IntN(4)}, {Greylist: 5 * time.Minute}, {Delay: 500 * time.Millisecond},
		{DropAt: stage, Probability: probability}, {DropAt: stage, Probability: probability}, {HangAt: stage, Probability: probability},
		{Replies: map[string]string{stage: "451 4.3.0 not now"}, Probability: probability},
		{Replies: map[string]string{stage: "nonsense"}, Probability: probability},
		{Replies: map[string]string{stage: "421 4.3.2 going down"}, Probability: probability},
		{Replies: map[string]string{stageRcpt: "552 5.2.2 full"}, Probability: probability},
		{NoUsers: true}, {MaxPerConn: 1, LimitReply: connectionLimit}, {MaxPerMinute: 2},
	}[sim.rng.IntN(16)]
	s := sim.randomServer()
	sim.w.Logf("server %s behaves: %+v", s.name, behavior)
	s.SetBehavior(behavior)
	sim.after(sim.randomDuration(time.Minute, 2*time.Hour), func() { s.SetBehavior(Behavior{}) })
}

func (sim *simulation) resetServerConns() {
	s := sim.randomServer()
	sim.w.Logf("connections of %s are reset", s.name)
	sim.w.countFault("connections are reset")
	sim.w.Net.Reset(s.addr)
}

func (sim *simulation) blockOneWay() {
	from, to := sim.randomNode().addr, sim.randomServer().addr
	if sim.rng.IntN(2) == 0 {
		from, to = to, from
	}
	sim.w.Logf("nothing passes from %s to %s", from, to)
	sim.w.countFault("nothing passes in one direction")
	sim.w.Net.SetBlocked(from, to, true)
	sim.after(sim.randomDuration(time.Second, 40*time.Minute), func() { sim.w.Net.SetBlocked(from, to, false) })
}

func (sim *simulation) refuseConns() {
	name := sim.randomAccount()
	sim.w.countFault("a server refuses connections")
	sim.w.SetRefusing(name, true)
	sim.after(sim.randomDuration(time.Minute, 3*time.Hour), func() { sim.w.SetRefusing(name, false) })
}

func (sim *simulation) blackholeSenderMX() {
	sim.w.countFault("the senders' server is not to be reached")
	sim.w.Net.SetBlackhole(sim.senderMX.addr, true)
	sim.after(sim.randomDuration(time.Minute, 5*time.Hour), func() { sim.w.Net.SetBlackhole(sim.senderMX.addr, false) })
}

func (sim *simulation) failDNS() {
	sim.w.countFault("DNS is down")
	sim.w.DNS.SetDown(true)
	sim.after(sim.randomDuration(time.Minute, time.Hour), func() { sim.w.DNS.SetDown(false) })
}

// crashNode schedules a power failure of a random node within its next few disk operations. advance restarts the
// node.
func (sim *simulation) crashNode() {
	n := sim.randomNode()
	if n.proc == nil || n.proc.disk.writeErr.Load() == nil { // only one disk fault at a time
		n.CrashAfter(1 + sim.rng.IntN(60))
	}
}

func (sim *simulation) restartNode() {
	n := sim.randomNode()
	if n.isDown() {
		return
	}
	if sim.clearDiskFault(n); n.isDown() {
		return // advance restarts it
	}
	sim.w.countFault("the node is stopped and started")
	n.Stop()
	if len(sim.w.cluster.nodes) > 1 {
		sim.startLater(n, 3*time.Minute)
		return
	}
	sim.w.Sleep(sim.randomDuration(0, 3*time.Minute))
	n.Start()
}

func (sim *simulation) fillDisk() {
	low := sim.w.Config.Node.LowSpace
	free := uint64(low.SoftBytes)
	if sim.rng.IntN(3) == 0 {
		free = uint64(low.HardBytes)
	}
	n := sim.randomNode()
	sim.w.countFault("the disk is full")
	n.SetDiskFree(free - 1)
	sim.w.checker.monitor.disabled = true
	sim.after(sim.randomDuration(time.Minute, 20*time.Minute), func() {
		n.SetDiskFree(diskBytes / 2)
		sim.w.checker.monitor.disabled = false
	})
}

// removeMessages removes up to five random messages from the queues.
func (sim *simulation) removeMessages() {
	if sim.w.cluster.isDown() {
		return
	}
	var ids []mail.ID
	for m := range sim.w.cluster.messages() {
		if sim.rng.IntN(4) == 0 && !m.From.IsNull() && len(ids) < 5 {
			ids = append(ids, m.ID)
		}
	}
	if len(ids) > 0 {
		if err := sim.w.TryRemove(ids...); err != nil {
			sim.w.Logf("not removed: %v", err)
		}
	}
}

func (sim *simulation) holdQueue() {
	name := sim.randomAccount()
	if sim.held[name] {
		return
	}
	err := sim.w.cluster.callAPI(func(ctx context.Context, a *client.Client) error {
		return a.HoldQueue(ctx, "account/"+name, wire.QueueHold{Reason: "by chance"})
	})
	sim.w.Logf("hold %s: %v", name, err)
	sim.held[name] = true
	sim.after(sim.randomDuration(time.Minute, 2*time.Hour), func() { sim.releaseQueue(name) })
}

// releaseQueue releases a queue. It retries until it succeeds, because the hold does not expire.
func (sim *simulation) releaseQueue(name string) {
	err := sim.w.cluster.callAPI(func(ctx context.Context, a *client.Client) error { return a.ReleaseQueue(ctx, "account/"+name) })
	sim.w.Logf("release %s: %v", name, err)
	if err != nil && mail.KindOf(err) != mail.NotFound {
		sim.after(time.Minute, func() { sim.releaseQueue(name) })
		return
	}
	delete(sim.held, name)
}

func (sim *simulation) retryQueue() {
	name := sim.randomAccount()
	err := sim.w.cluster.callAPI(func(ctx context.Context, a *client.Client) error {
		_, err := a.RetryQueue(ctx, "account/"+name)
		return err
	})
	sim.w.Logf("retry %s: %v", name, err)
}

// blockSender adds an expiring blocklist entry for an address that never sends mail.
func (sim *simulation) blockSender() {
	e := wire.ListEntry{Whom: "spammer@nowhere.example", Account: mail.Login(sim.randomAccount()), Reason: "by chance", Until: time.Now().Add(sim.randomDuration(time.Minute, 2*time.Hour))}
	err := sim.w.cluster.callAPI(func(ctx context.Context, a *client.Client) error {
		_, err := a.PutEntry(ctx, wire.ListPut{ListEntry: e})
		return err
	})
	sim.w.Logf("block %s for %s: %v", e.Whom, e.Account, err)
}
