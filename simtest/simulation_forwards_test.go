package simtest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// This file has the accounts and the random events of the runs with forwards.

const (
	homeDomain            = "home.example"  // its server accepts all addresses that do not start with "nobody"
	deferringDomain       = "busy.example"  // its server defers all mail
	unauthenticatedDomain = "nospf.example" // of the senders that may be forged
	frequentSender        = "news@" + senderDomain

	smallQuota = 8_000
	largeQuota = 10 << 20
)

// A round has faults, and then a quiet period. Outbound mail outlives a round, so only deferringDomain makes it expire.
const (
	roundFaultTime  = 15 * time.Minute
	roundQuietTime  = 6 * time.Minute
	forwardLifetime = 45 * time.Minute
)

// forwardConfig extends simulationConfig with a short queue lifetime and a low limit on DSNs.
func forwardConfig(seed uint64) func(*config.Config) {
	return func(c *config.Config) {
		simulationConfig(seed)(c)
		c.Delivery.ClaimTTL = 30 * time.Second
		c.Spool.OutboundLifetime = forwardLifetime
		c.Spool.OutboundRetryMin = 3 * time.Minute
		c.Spool.OutboundRetryMax = 3 * time.Minute
		c.Bounce.PerSender = 2
	}
}

func atSchool(name string) string { return name + "@school.example" }

// newForwardSimulation sets up a school with user mailboxes and groups, and a customer with a forward and a small quota.
func newForwardSimulation(w *World) *simulation {
	sim := &simulation{w: w, rng: w.random.stream("forwards"), accounts: []string{"jansen"}}
	w.journal.allowError("this node cannot catch up; retrying")
	w.journal.allowError("cannot record end of delivery session")
	sim.senderMX = w.AddRemoteMX(senderDomain)
	w.DNS.SetTXT(senderDomain, "v=spf1 ip4:"+senderAddr.String()+" -all")
	w.AddRemoteMX(unauthenticatedDomain)
	w.AddRemoteMX(homeDomain)
	sim.deferringMX = w.AddRemoteMX(deferringDomain)
	sim.deferringMX.SetBehavior(Behavior{Replies: map[string]string{stageRcpt: "451 4.3.0 " + deferringDomain + " is busy"}})
	w.AddAccount("jansen")
	w.AddAccount("school")
	w.AddAccountWith("mulder", func(a *wire.Account) { a.Quota = smallQuota })
	w.checker.forwards = map[string][]finalCopy{}
	w.addForwardingUsers()
	w.addGroups()
	if w.Store != nil {
		w.Objects("enable")
	}
	return sim
}

func (w *World) addUser(name string, quota int64) {
	w.mustCallAPI("mailbox add "+name, func(ctx context.Context, c *client.Client) error {
		m, err := c.AddUserMailbox(ctx, "school", wire.AddUserMailbox{Address: mail.Address(atSchool(name)), Quota: quota})
		w.peers.users = append(w.peers.users, m.Login)
		return err
	})
}

// addForward sets a forward, and declares its final recipients to the checker.
func (w *World) addForward(from string, f wire.PutForward, copies ...finalCopy) {
	w.mustCallAPI("forward add "+from, func(ctx context.Context, c *client.Client) error { return c.PutForward(ctx, from, f) })
	w.checker.forwards[from] = copies
}

func (w *World) addForwardingUsers() {
	for _, u := range []struct {
		name, to    string
		quota       int64
		keep, fails bool
	}{
		{name: "anna", to: "anna@" + homeDomain, quota: largeQuota, keep: true},
		{name: "bert", to: "bert@" + homeDomain, quota: smallQuota, keep: true},
		{name: "carla", to: "carla@" + homeDomain, quota: smallQuota},
		{name: "dirk", to: "nobody.dirk@" + homeDomain, quota: largeQuota, fails: true},
		{name: "eva", to: "nobody.eva@" + homeDomain, quota: smallQuota, fails: true},
		{name: "frits", to: "nobody.frits@" + homeDomain, quota: smallQuota, keep: true, fails: true},
		{name: "greet", to: "greet@" + deferringDomain, quota: smallQuota, fails: true},
		{name: "hans", to: "hans@" + deferringDomain, quota: smallQuota, keep: true, fails: true},
	} {
		w.addUser(u.name, u.quota)
		copies := []finalCopy{{to: u.to}}
		if u.fails {
			copies[0].returnTo = []string{atSchool(u.name)}
		}
		if u.keep {
			copies = append(copies, finalCopy{to: atSchool(u.name), isOptional: u.quota == smallQuota})
		}
		w.addForward(atSchool(u.name), wire.PutForward{Kind: wire.ForwardUser, To: []mail.Address{mail.Address(u.to)}, Keep: u.keep}, copies...)
	}
}

// addGroups adds two users without forwards, the groups, and the operator's forwards.
func (w *World) addGroups() {
	w.addUser("ida", largeQuota)
	w.addUser("joop", smallQuota)
	school := []string{"school@" + providerDomain}
	add := func(kind, from string, members ...finalCopy) {
		f := wire.PutForward{Kind: kind}
		var copies []finalCopy
		for _, member := range members {
			f.To = append(f.To, mail.Address(member.to))
			if w.checker.forwards[member.to] == nil {
				copies = append(copies, member)
			}
			for _, c := range w.checker.forwards[member.to] {
				c.returnTo = slices.Concat(c.returnTo, member.returnTo)
				copies = append(copies, c)
			}
		}
		w.addForward(from, f, copies...)
	}
	member := func(name string) finalCopy { return finalCopy{to: atSchool(name)} }
	fullMember := func(name string) finalCopy { return finalCopy{to: atSchool(name), returnTo: school} } // or one with a paused forward
	add(wire.ForwardGroup, atSchool("board"), member("anna"), member("bert"), member("ida"))
	add(wire.ForwardGroup, atSchool("staff"), member("carla"), fullMember("joop"))
	add(wire.ForwardGroup, atSchool("team"), member("ida"), fullMember("eva"))
	add(wire.ForwardGroup, atSchool("all"), member("board"), member("dirk"), fullMember("greet"))
	add(wire.ForwardProvider, atSchool("sales"), finalCopy{to: "info@jansen.example"}, finalCopy{to: "agent@" + deferringDomain, returnTo: school})
	add(wire.ForwardProvider, "shop@mulder.example", finalCopy{to: "nobody.shop@" + homeDomain, returnTo: []string{"mulder@" + providerDomain}})
}

// sendForwardedMail sends a few messages from random kinds of senders, mostly to forwarded addresses.
func (sim *simulation) sendForwardedMail() {
	addresses := append(slices.Sorted(maps.Keys(sim.w.checker.forwards)), atSchool("ida"), atSchool("joop"))
	var messages []*Message
	for range 1 + sim.rng.IntN(6) {
		var to []string
		for _, i := range sim.rng.Perm(len(addresses))[:1+sim.rng.IntN(3)] {
			to = append(to, addresses[i])
		}
		size := 300 + sim.rng.IntN(3000)
		if sim.rng.IntN(40) == 0 {
			size = 100_000
		}
		msg := sim.w.NewMessage(size, to...)
		switch sim.rng.IntN(8) {
		case 0, 1:
			msg.From = mail.Address(msg.From).Local() + "@" + unauthenticatedDomain
		case 2:
			msg.From = ""
		case 3:
			msg.NotifyNever = true
		case 4:
			msg.From = frequentSender
		}
		if sim.rng.IntN(2) == 0 {
			msg.Params = fmt.Sprintf(" SIZE=%d RET=FULL", size)
		}
		messages = append(messages, msg)
	}
	sim.sendWithRetries(messages, time.Minute, 0)
}

// runForwards runs rounds of forwarded mail and faults, and then waits until every message has its final outcome.
func (sim *simulation) runForwards(rounds int) {
	events := []weightedEvent{{250, sim.sendForwardedMail}, {20, sim.crashNode}, {5, sim.restartNode}, {5, sim.removeMessages}}
	if len(sim.w.cluster.nodes) > 1 {
		events = append(events, []weightedEvent{{10, sim.isolateLeader}, {10, sim.transferLeadership}, {3, sim.crashAllNodes}}...)
	}
	if sim.w.Store != nil {
		events = append(events, weightedEvent{3, sim.stopStore})
	}
	for range rounds {
		sim.healing = false
		sim.runEvents(roundFaultTime, time.Minute, events)
		sim.endFaults()
		sim.w.Sleep(roundQuietTime)
	}
	sim.senders.Wait()
	sim.w.Sleep(roundFaultTime)
	sim.deferringMX.SetBehavior(Behavior{}) // recent mail has not expired, and a store outage extends the lifetime
	sim.w.WaitDrained(roundFaultTime)
	sim.w.flushDSNs()
	sim.w.WaitDrained(roundQuietTime)
}

// flushDSNs waits until no DSN is pending. It restarts the nodes, which resets the hourly limits.
func (w *World) flushDSNs() {
	for pending := w.checker.pendingDSNs(); len(pending) > 0; {
		w.countFault("a DSN waits for the limit")
		for _, n := range w.cluster.nodes {
			n.Stop()
			n.Start()
		}
		w.Sleep(2 * time.Minute)
		before := len(pending)
		if pending = w.checker.pendingDSNs(); len(pending) >= before {
			w.reportViolation(8, "%d DSNs remain pending, such as %+v", len(pending), pending[0])
			return
		}
	}
}
