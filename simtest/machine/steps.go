package machine

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/quota"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

func entryTime(e []byte) mail.Time { return mail.Time(binary.BigEndian.Uint64(e[1:])) }

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// setUp creates the initial accounts and domains.
func (sim *simulation) setUp() {
	sim.submit(sim.accountGen.putAccount("anna", 4000), sim.accountGen.putAccount("bert", 0), sim.accountGen.putAccount("carla", 1000))
	sim.submit(sim.putDomain("anna"), sim.putDomain("bert"))
	if sim.rng.IntN(2) == 0 { // with the default lifetime, few runs last long enough for mail to expire
		s := machine.DefaultSettings()
		s.Spool.OutboundLifetime = 30 * time.Hour
		sim.submit(proposal{payload: s})
	}
}

func (g *accountGenerator) putAccount(login mail.Login, quota int64) proposal {
	addr := netip.AddrFrom4([4]byte{203, 0, 113, login[0]})
	version := directory.AnyVersion
	if g.rng.IntN(4) == 0 {
		version = 0
	}
	a := directory.Account{Login: login, Quota: quota, Addresses: []netip.Addr{addr}, Access: accessTypes[login]}
	if g.rng.IntN(6) == 0 {
		a.FallbackRoute.Host = "backup.example"
		a.RelayNetworks = []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{10, login[0], 0, 0}), pick(g.rng, 16, 24))}
		if a.RelayNetworks[0].Bits() == 24 {
			a.RADIUSNames = []string{string(login) + "@dsl.example"}
			a.FallbackRoute.User, a.FallbackRoute.Password = "gateway", []string{"", "one", "two"}[quota%3]
		}
	}
	return proposal{payload: directory.PutAccounts{By: "op", Items: []directory.PutAccount{{IfVersion: version, Account: a}}}}
}

func (sim *simulation) putDomain(login mail.Login) proposal {
	d := directory.Domain{Name: mail.Domain(login) + ".example", Login: login, Kind: pick(sim.rng, directory.KindPush, directory.KindMailbox, directory.KindCatchAll)}
	if sim.rng.IntN(6) == 0 {
		d.Subdomains, d.FallbackRoute.Host = true, "backup."+string(d.Name)
		d.BackupMX, d.FallbackRoute.LMTP = len(sim.log)%2 == 0, len(sim.log)%3 == 0
	}
	setter := directory.RouteUnstated
	if d.Kind == directory.KindPush {
		d.Route.Host = "mail." + string(d.Name)
		setter = directory.RouteSetter(len(sim.log) % int(directory.RouteByPartner+1))
	}
	return proposal{payload: directory.PutDomains{By: "op", RouteBy: setter, Items: []directory.PutDomain{{IfVersion: directory.AnyVersion, Domain: d}}}}
}

// step performs one action, chosen at random by weight.
func (sim *simulation) step() {
	actions := []struct {
		weight int
		run    func()
	}{
		{60, sim.delivery.stepRandomSession}, {25, sim.delivery.schedule}, {20, sim.proposeOne}, {12, sim.proposeMany}, {14, sim.advanceClock}, {4, sim.stepExpire}, {4, func() { sim.submit(sim.spoolGen.historyCommands()...) }}, {3, sim.repeatCommand}, {11, sim.stepMailbox}, {10, sim.stepMirror},
		{2, sim.stepPort25},
		{4, sim.stepOwnership},
		{8, sim.stepRules},
		{3, sim.stepWebhooks},
		{sim.objectWeight, sim.objectGen.step},
		{sim.restoreWeight, sim.stepRestore},
		{sim.forwardWeight, sim.stepForward},
		{sim.inboxWeight, sim.stepInbox},
		{sim.outageWeight, sim.stepOutage},
		{sim.rescanWeight, sim.stepRescan},
		{6, func() { sim.advanceFollower(false) }}, {2, func() { sim.advanceFollower(true) }}, {3, sim.node.flush}, {1, sim.stepPowerFailure}, {1, sim.delivery.killRandomSession}, {1, sim.restoreFollower}, {1, sim.skewClock},
	}
	total := 0
	for _, k := range actions {
		total += k.weight
	}
	n := sim.rng.IntN(total)
	for _, k := range actions {
		if n -= k.weight; n < 0 {
			k.run()
			return
		}
	}
}

func (sim *simulation) stepPowerFailure() {
	sim.countFault("power fails while nothing happens")
	sim.crash()
}

// advanceClock moves the clock forward by a random amount.
func (sim *simulation) advanceClock() {
	d := pick(sim.rng, time.Second, time.Minute, 5*time.Minute, 20*time.Minute, 4*time.Hour, 30*time.Hour)
	sim.clock += mail.Time(sim.rng.Int64N(d.Microseconds()))
}

// skewClock makes the next entry come from a node whose clock is wrong by up to a day.
func (sim *simulation) skewClock() {
	sim.countFault("an entry is from another time")
	sim.skew = mail.Time(sim.rng.Int64N(48*3600*1_000_000) - 24*3600*1_000_000)
}

func (sim *simulation) stepExpire() {
	c := spool.Expire{Limit: fullExpiryLimit, SkipHeld: sim.rng.IntN(2) == 0, ReportBounces: sim.rng.IntN(2) == 0}
	if sim.rng.IntN(3) == 0 {
		a := c // same flags as c, or it could bounce mail that the model keeps
		a.Limit = sim.rng.IntN(3)
		sim.submit(proposal{payload: a}, proposal{payload: c})
		return
	}
	sim.submit(proposal{payload: c})
}

// repeatCommand proposes a recent command again, as a proposer does after a lost reply.
func (sim *simulation) repeatCommand() {
	if len(sim.recent) == 0 {
		return
	}
	p := pick(sim.rng, sim.recent...)
	switch c := p.payload.(type) {
	case spool.Expire, spool.ExpireWithGrace, history.Expire:
		return // the model can check a partial expiry only if a full one follows
	case spool.Claim, spool.TakeOver:
		return // a repeat would create another session
	case catalog.Configure:
		if c.Key != nil && sim.model.mirrors.revoked[catalog.KeyRef{Login: c.Login, Key: c.Key.ID}] {
			return // each request generates a new key, so a revoked one is never proposed
		}
	case spool.HoldQueue:
		if sim.hasOldMember && c.Until != 0 && c.Until <= sim.maxEntryTime() {
			return // see randomDeadline
		}
	}
	sim.countFault("a command is repeated")
	sim.submit(p)
}

func (sim *simulation) proposeOne() { sim.submit(sim.randomCommand()) }

func (sim *simulation) proposeMany() {
	var batch []proposal
	for range 2 + sim.rng.IntN(6) {
		batch = append(batch, sim.randomCommand())
	}
	sim.submit(batch...)
}

// randomCommand generates a random command. Delivery commands come from deliverySimulator instead, and spool.Expire
// from stepExpire.
func (sim *simulation) randomCommand() proposal {
	switch n := sim.rng.IntN(200); {
	case n > 145:
		return sim.miscCommand()
	case n > 139:
		return sim.filterGen.listCommand()
	case n > 133:
		return sim.filterGen.policyCommand()
	case n > 121:
		return sim.filterGen.learnedCommand()
	case n < 2 && sim.isUpgraded():
		return sim.noticeGen.digest()
	case n < 12 && sim.isUpgraded():
		return sim.spoolGen.filteredMessage()
	case n < 40:
		return sim.spoolGen.plainMessage()
	case n < 48:
		return sim.spoolGen.stage()
	case n < 60:
		return sim.accountGen.login()
	case n < 72:
		return sim.spoolGen.act()
	case n < 76:
		return proposal{payload: spool.HoldQueue{Queue: pick(sim.rng, slices.Concat(queues, quarantines[:1])...), Release: sim.rng.IntN(3) > 0, By: "op", Until: sim.randomDeadline(3 * time.Hour)}}
	case n < 79:
		return proposal{payload: spool.Suspend{Scope: pick(sim.rng, spool.ScopeAll, "account/anna", "out/x.example"), Resume: sim.rng.IntN(3) > 0, By: "op",
			Until: sim.randomDeadline(3 * time.Hour)}}
	case n < 82:
		return proposal{payload: spool.Trigger{Queue: pick(sim.rng, queues...), Cause: pick(sim.rng, spool.CauseOperator, spool.CauseETRN), By: pick(sim.rng, "", "op")}}
	case n < 85:
		return proposal{payload: spool.Sweep{Limit: sim.rng.IntN(9), RepairOnly: sim.rng.IntN(2) == 0, After: pick(sim.rng, "", queues[sim.rng.IntN(len(queues))])}}
	case n < 88:
		return sim.spoolGen.discardDSN()
	case n < 92:
		return sim.accountGen.putAccount(pick(sim.rng, logins[:3]...), pick[int64](sim.rng, 0, 1000, 4000))
	case n < 94:
		return sim.putDomain(pick(sim.rng, logins...))
	case n < 96:
		return proposal{payload: directory.RemoveDomain{Name: mail.Domain(pick(sim.rng, logins...)) + ".example", By: "op"}}
	case n < 99:
		c := directory.RemoveAccount{Login: pick(sim.rng, logins...), By: "op"}
		c.KeepUsage = sim.isUpgraded() && sim.rng.IntN(4) > 0
		return proposal{payload: c}
	case n > 116 && sim.isUpgraded():
		if sim.rng.IntN(2) == 0 {
			return sim.spoolGen.forwardQuarantined()
		}
		return sim.spoolGen.releaseQuarantine()
	case n == 114 && sim.isUpgraded():
		return sim.ruleGen.requeue()
	case n > 113:
		return proposal{payload: pick[any](sim.rng, machine.Compare{}, machine.AuditTrace{By: "op", Account: "anna", Description: "account anna"},
			machine.Finalize{Protocol: sim.oldProtocol + 1, By: "op"})}
	case n > 106:
		return sim.noticeGen.problemCommand()
	case n > 99:
		return sim.memberGen.next()
	}
	s := machine.DefaultSettings()
	s.Spool.Retry = pick(sim.rng, 0, time.Minute, 20*time.Minute)
	s.Spool.LoginWindow = pick(sim.rng, 0, 20*time.Minute)
	s.Spool.OutboundLifetime = pick(sim.rng, s.Spool.OutboundLifetime, 30*time.Hour, time.Hour)
	s.Limits.Quota = pick[int64](sim.rng, 2000, 20<<20)
	return proposal{payload: s}
}

// randomDeadline returns the expiry for a hold: 0, a future time, or a past time as from a node whose clock is
// behind. It returns no past time while an older node is a member, because such a hold from an older build leaves
// the next attempt at the end of the longer hold that it replaces.
func (e *environment) randomDeadline(within time.Duration) mail.Time {
	n := mail.Time(e.rng.Int64N(within.Microseconds()))
	switch k := e.rng.IntN(8); {
	case k < 4:
		return 0
	case k == 4 && !e.hasOldMember:
		return e.clock - n
	}
	return e.maxEntryTime() + n
}

// maxEntryTime returns an upper bound for the time of the next entry; see submit.
func (e *environment) maxEntryTime() mail.Time { return e.clock + max(e.skew, 0) + 2_000_000 }

// spoolGenerator generates commands that store messages or act on queued messages.
type spoolGenerator struct {
	*environment
	base     *baseModel
	spool    *spoolModel
	node     *replica
	relayGen *relayGenerator
}

// plainMessage generates an unfiltered message, as proposed by a node that does not support or use the filter.
func (g *spoolGenerator) plainMessage() proposal {
	c, body := g.newEnqueue()
	if g.isUpgraded() && c.SettlesDSN == nil {
		return g.relayGen.enqueueCommand(spool.EnqueueFiltered{Enqueue: c}, body)
	}
	return g.messageProposal(intake.Message{Source: intake.Notice, Mail: spool.EnqueueFiltered{Enqueue: c}}, body)
}

// newEnqueue generates an Enqueue and its body: ordinary mail, the notification for a pending DSN, or an invalid
// message.
func (g *spoolGenerator) newEnqueue() (spool.Enqueue, []byte) {
	g.seq++
	body := []byte(fmt.Sprintf("letter %d %s", g.seq, strings.Repeat("x", g.rng.IntN(400))))
	c := spool.Enqueue{Envelope: mail.Envelope{From: "sender@world.example"}, Size: int64(len(body))}
	if g.rng.IntN(8) == 0 {
		c.Envelope.From = ""
	}
	perm := g.rng.Perm(len(queues))
	for i := range 1 + g.rng.IntN(3) {
		target := spool.Target{Queue: queues[perm[i]]}
		for j := range 1 + g.rng.IntN(3) {
			target.To = append(target.To, mail.Recipient{Address: mail.Address(fmt.Sprintf("r%d.%d.%d@example.com", g.seq, i, j)),
				Notify: pick(g.rng, 0, 0, mail.NotifyNever, mail.NotifyFailure|mail.NotifySuccess)})
		}
		c.Targets = append(c.Targets, target)
	}
	switch g.rng.IntN(8) {
	case 0:
		c.Size += int64(g.rng.IntN(2)) // sometimes the wrong size
	case 1, 2:
		if dsn, ok := g.pickPendingDSN(); ok && !dsn.IsReturn() { // see report
			c.Envelope.From, c.SettlesDSN = "", &dsn.Key
		}
	case 3, 4:
		if id, s := g.oldestStaged(); s != nil {
			c.Staged, c.Size, body = id, int64(len(s.content)), nil
		}
	}
	return c, body
}

// pickPendingDSN reads a random pending DSN, as the DSN generator does, and reports whether there is one.
func (g *spoolGenerator) pickPendingDSN() (spool.PendingDSN, bool) {
	all, err := g.node.spool().PendingDSNs(spool.DSNKey{}, 10)
	must(err)
	if len(all) == 0 {
		return spool.PendingDSN{}, false
	}
	dsn := pick(g.rng, all...)
	g.spool.trackDSN(dsn)
	return dsn, true
}

func (g *spoolGenerator) discardDSN() proposal {
	dsn, ok := g.pickPendingDSN()
	if !ok {
		dsn.Key = spool.DSNKey{ID: 1, Queue: "account/anna", Seq: 1}
	}
	if g.spool.protocol >= spool.WithholdVersion && dsn.Report == nil && g.rng.IntN(3) == 0 {
		return proposal{payload: spool.WithholdDSN{Key: dsn.Key}}
	}
	reported := dsn.HasForwarding() && g.rng.IntN(3) == 0
	return proposal{payload: spool.DiscardDSN{Key: dsn.Key, Reason: "nobody listens", Reported: reported}}
}

func (g *spoolGenerator) oldestStaged() (spool.BodyID, *stagedBody) {
	var oldest spool.BodyID
	for id := range g.spool.staged {
		if oldest == 0 || id < oldest {
			oldest = id
		}
	}
	return oldest, g.spool.staged[oldest]
}

func (g *spoolGenerator) stage() proposal {
	g.seq++
	c, chunk := spool.Stage{}, []byte(fmt.Sprintf("chunk %d", g.seq))
	if id, s := g.oldestStaged(); s != nil && g.rng.IntN(2) == 0 {
		c.Body, c.N = id, max(0, s.chunks+pick(g.rng, 0, 0, 0, -1, 1))
	} else if g.rng.IntN(6) == 0 {
		c.Body, c.N = pick(g.rng, 0, mail.ID(77)), g.rng.IntN(2)
	}
	return proposal{c, chunk}
}

func (g *accountGenerator) login() proposal {
	e := directory.Event{Kind: pick(g.rng, directory.EventStart, directory.EventStart, directory.EventStop, directory.EventInterim),
		Login: pick(g.rng, logins...), NAS: pick(g.rng, "nas1", "nas2"), Session: fmt.Sprintf("s%d", g.seq-g.rng.IntN(min(4, g.seq+1))), Source: "radius"}
	switch g.rng.IntN(12) {
	case 0:
		e = directory.Event{Kind: directory.EventOn, NAS: e.NAS, Session: e.Session, Source: "radius"}
	case 1:
		e.NAS, e.Session, e.Source, e.Kind = "", "", "http", directory.EventStart
	case 2:
		e.Login = ""
	}
	if g.seq%2 == 0 { // as proposed by newer builds
		e.At, e.MultiSessionID = mail.Time(g.seq)*mail.Time(time.Second/time.Microsecond), fmt.Sprint("line", g.seq%3)
		e.Address = netip.AddrFrom4([4]byte{198, 51, 100, byte(g.seq % 5)})
		e.Details = directory.EventDetails{Line: fmt.Sprint("mac", g.seq%7%2), SelfReported: g.seq%22 == 0}
		if g.seq%6 == 0 {
			e.Details.Parent = fmt.Sprintf("s%d", g.seq-2)
		}
		if g.seq%8 == 0 {
			e.Details.Tunnel, e.Details.Networks = "tunnel", []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
		}
		if g.seq%8 == 4 && g.seq%10 != 0 && e.Kind == directory.EventStop {
			e.Login, e.Details.Unnamed = "", true
		}
		timed := e.Timed()
		if g.seq%10 == 0 { // as proposed while a member is older
			timed.Details = nil
		}
		return proposal{payload: timed}
	}
	return proposal{payload: e}
}

func (g *spoolGenerator) act() proposal {
	c := spool.Act{Action: spool.Action(1 + g.rng.IntN(7)), By: "op", Reason: "a step"}
	candidates := sortedItems(g.spool.queues)
	if c.Action.AppliesToTrash() {
		candidates = sortedItems(g.spool.trash)
		if deleted := slices.DeleteFunc(slices.Clone(candidates), func(it spool.Item) bool { return !it.Queue.IsDeleted() }); len(deleted) > 0 && g.rng.IntN(2) == 0 {
			candidates = deleted
		}
	}
	for _, i := range g.rng.Perm(len(candidates))[:min(len(candidates), g.rng.IntN(4))] {
		c.Items = append(c.Items, candidates[i])
	}
	if g.rng.IntN(6) == 0 {
		c.Items = append(c.Items, spool.Item{Queue: pick(g.rng, queues...), ID: 77})
	}
	if g.isUpgraded() && (c.Action == spool.ActRemove || c.Action == spool.ActBounce) {
		return proposal{payload: spool.ActWithTrash(c)}
	}
	if g.isUpgraded() && c.Action == spool.ActRelease {
		return proposal{payload: spool.Release(c)}
	}
	return proposal{payload: c}
}

// problemCommand generates a command that sets, clears or notifies a delivery problem, or a quota warning.
func (g *noticeGenerator) problemCommand() proposal {
	g.seq++
	c := spool.SetProblem{Queue: pick(g.rng, queues...)}
	switch g.rng.IntN(4) {
	case 0:
		return g.quotaWarning()
	case 1:
		if g.rng.IntN(2) == 0 {
			return proposal{payload: c}
		}
		fallthrough
	case 2:
		c.Rejection = &spool.Rejection{Category: 14, Reply: mail.Reply{Code: 554, Text: "Relay access denied"}}
		c.Rejection.Info = rotate(mail.Time(g.seq), fault.Info{}, fault.OfReply(fault.Other, c.Rejection.Reply))
		return proposal{payload: c}
	}
	body := []byte(fmt.Sprintf("the server takes nothing %d", g.seq))
	return proposal{spool.NotifyProblems{Queues: []spool.QueueName{c.Queue, pick(g.rng, queues...)}, Notice: spool.Enqueue{Size: int64(len(body)),
		Targets: []spool.Target{{Queue: "mailbox/anna", To: []mail.Recipient{{Address: "anna@provider.example"}}}}}}, body}
}

// quotaWarning generates a quota warning, usually for an account whose threshold has changed, if there is one.
func (g *noticeGenerator) quotaWarning() proposal {
	c := machine.SendQuotaWarning{Login: pick(g.rng, logins...), Threshold: pick(g.rng, 0, quota.WarnPercent, quota.CriticalPercent)}
	for _, login := range logins {
		_, exists := g.base.accounts[login]
		threshold, prev, _ := g.notices.spool.nextWarning(login)
		if exists && threshold != prev && g.rng.IntN(4) > 0 {
			c.Login, c.Threshold = login, threshold
		}
	}
	body := []byte(fmt.Sprintf("your mail fills up %d", g.seq))
	c.Notice = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: spool.MailboxQueue(c.Login), To: []mail.Recipient{{Address: mail.Address(c.Login) + "@provider.example"}}}}}
	return proposal{c, body}
}

// isUpgraded reports whether the run has passed its simulated upgrade, after which all members support newer
// commands, such as those for keeping bounced mail. Those are proposed only after the upgrade, and replace their
// predecessors.
func (e *environment) isUpgraded() bool { return e.seq > 20 }

// releaseAll lifts all holds and suspensions. It does not requeue removed mail.
func (sim *simulation) releaseAll() {
	for _, s := range []spool.SuspensionScope{spool.ScopeAll, "account/anna", "out/x.example"} {
		sim.submit(proposal{payload: spool.Suspend{Scope: s, Resume: true, By: "op"}})
	}
	for _, q := range queues {
		sim.submit(proposal{payload: spool.HoldQueue{Queue: q, Release: true, By: "op"}})
	}
	if all := sortedItems(sim.model.spool.queues); len(all) > 0 {
		sim.submit(proposal{payload: spool.Act{Action: spool.ActRelease, Items: all, By: "op"}})
	}
}
