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
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

func timeOf(e []byte) mail.Time { return mail.Time(binary.BigEndian.Uint64(e[1:])) }

func pick[T any](rng *rand.Rand, from ...T) T { return from[rng.IntN(len(from))] }

// settle makes the accounts that a town begins with.
func (t *town) settle() {
	t.submit(t.accountGen.putAccount("anna", 4000), t.accountGen.putAccount("bert", 0), t.accountGen.putAccount("carla", 1000))
	t.submit(t.putDomain("anna"), t.putDomain("bert"))
	if t.rng.IntN(2) == 0 { // else few live long enough to see mail go back for its age
		s := machine.DefaultSettings()
		s.Spool.OutboundLifetime = 30 * time.Hour
		t.submit(proposal{fields: s})
	}
}

func (g *accountGenerator) putAccount(login mail.Login, quota int64) proposal {
	addr := netip.AddrFrom4([4]byte{203, 0, 113, login[0]})
	version := directory.AnyVersion
	if g.rng.IntN(4) == 0 {
		version = 0
	}
	return proposal{fields: directory.PutAccounts{By: "op", Items: []directory.PutAccount{{IfVersion: version,
		Account: directory.Account{Login: login, Quota: quota, Addresses: []netip.Addr{addr}, Access: lines[login]}}}}}
}

func (t *town) putDomain(login mail.Login) proposal {
	d := directory.Domain{Name: mail.Domain(login) + ".example", Login: login, Kind: pick(t.rng, directory.KindPush, directory.KindMailbox, directory.KindCatchAll)}
	setter := directory.RouteUnstated
	if d.Kind == directory.KindPush {
		d.Route.Host = "mail." + string(d.Name)
		setter = directory.RouteSetter(len(t.log) % int(directory.RouteByPartner+1))
	}
	return proposal{fields: directory.PutDomains{By: "op", RouteBy: setter, Items: []directory.PutDomain{{IfVersion: directory.AnyVersion, Domain: d}}}}
}

// step lets one thing happen.
func (t *town) step() {
	kinds := []struct {
		often int
		what  func()
	}{
		{60, t.delivery.pushOne}, {25, t.delivery.turn}, {20, t.proposeOne}, {12, t.proposeMany}, {14, t.pass}, {4, t.expire}, {4, func() { t.submit(t.spoolGen.chronicle()...) }}, {3, t.again}, {11, t.collect}, {10, t.reflect},
		{2, t.guard},
		{4, t.changeOwnership},
		{8, t.rule},
		{3, t.feed},
		{6, func() { t.follow(false) }}, {2, func() { t.follow(true) }}, {3, t.node.flush}, {1, t.powerFails}, {1, t.delivery.sessionDies}, {1, t.restore}, {1, t.jump}, {1, t.stepBack},
	}
	total := 0
	for _, k := range kinds {
		total += k.often
	}
	n := t.rng.IntN(total)
	for _, k := range kinds {
		if n -= k.often; n < 0 {
			k.what()
			return
		}
	}
}

func (t *town) powerFails() {
	t.fault("power fails while nothing happens")
	t.crash()
}

// pass lets time pass.
func (t *town) pass() {
	d := pick(t.rng, time.Second, time.Minute, 5*time.Minute, 20*time.Minute, 4*time.Hour, 30*time.Hour)
	t.clock += mail.Time(t.rng.Int64N(d.Microseconds()))
}

// jump lets an entry come from a node whose clock is wrong.
func (t *town) jump() {
	t.fault("an entry is from another time")
	t.skew = mail.Time(t.rng.Int64N(48*3600*1_000_000) - 24*3600*1_000_000)
}

func (t *town) expire() {
	c := spool.Expire{Limit: wholeExpiry, SkipHeld: t.rng.IntN(2) == 0, ReportBounces: t.rng.IntN(2) == 0}
	if t.rng.IntN(3) == 0 {
		a := c // of the same node: one that spares nothing would return what the model keeps
		a.Limit = t.rng.IntN(3)
		t.submit(proposal{fields: a}, proposal{fields: c})
		return
	}
	t.submit(proposal{fields: c})
}

// again proposes something a second time, as whoever was not answered does.
func (t *town) again() {
	if len(t.before) == 0 {
		return
	}
	p := pick(t.rng, t.before...)
	switch c := p.fields.(type) {
	case spool.Expire, spool.ExpireWithGrace, history.Expire, machine.Downgrade:
		return // what a small expiry leaves, only the whole one behind it tells
	case spool.Claim, spool.TakeOver:
		return // each session has a number of its own
	case spool.HoldQueue:
		if t.older && c.Until != 0 && c.Until <= t.latest() {
			return // see maybe
		}
	}
	t.fault("a command is repeated")
	t.submit(p)
}

func (t *town) proposeOne() { t.submit(t.draw()) }

func (t *town) proposeMany() {
	var all []proposal
	for range 2 + t.rng.IntN(6) {
		all = append(all, t.draw())
	}
	t.submit(all...)
}

// draw makes a command. Those of sessions are made where sessions are, Expire above.
func (t *town) draw() proposal {
	switch n := t.rng.IntN(200); {
	case n > 145:
		return t.relaying()
	case n > 139:
		return t.filterGen.listing()
	case n > 133:
		return t.filterGen.wish()
	case n > 121:
		return t.filterGen.remember()
	case n < 2 && t.upgraded():
		return t.noticeGen.digest()
	case n < 12 && t.upgraded():
		return t.spoolGen.sifted()
	case n < 40:
		return t.spoolGen.letter()
	case n < 48:
		return t.spoolGen.stage()
	case n < 60:
		return t.accountGen.login()
	case n < 72:
		return t.spoolGen.act()
	case n < 76:
		return proposal{fields: spool.HoldQueue{Queue: pick(t.rng, slices.Concat(queues, quarantines[:1])...), Release: t.rng.IntN(3) > 0, By: "op", Until: t.maybe(3 * time.Hour)}}
	case n < 79:
		return proposal{fields: spool.Suspend{Scope: pick(t.rng, spool.ScopeAll, "account/anna", "out/x.example"), Resume: t.rng.IntN(3) > 0, By: "op",
			Until: t.maybe(3 * time.Hour)}}
	case n < 82:
		return proposal{fields: spool.Trigger{Queue: pick(t.rng, queues...), Cause: pick(t.rng, spool.CauseOperator, spool.CauseETRN), By: pick(t.rng, "", "op")}}
	case n < 85:
		return proposal{fields: spool.Sweep{Limit: t.rng.IntN(9), RepairOnly: t.rng.IntN(2) == 0, After: pick(t.rng, "", queues[t.rng.IntN(len(queues))])}}
	case n < 88:
		return t.spoolGen.waive()
	case n < 92:
		return t.accountGen.putAccount(pick(t.rng, logins[:3]...), pick[int64](t.rng, 0, 1000, 4000))
	case n < 94:
		return t.putDomain(pick(t.rng, logins...))
	case n < 96:
		return proposal{fields: directory.RemoveDomain{Name: mail.Domain(pick(t.rng, logins...)) + ".example", By: "op"}}
	case n < 99:
		c := directory.RemoveAccount{Login: pick(t.rng, logins...), By: "op"}
		c.KeepUsage = t.upgraded() && t.rng.IntN(4) > 0
		return proposal{fields: c}
	case n > 116 && t.upgraded():
		if t.rng.IntN(2) == 0 {
			return t.spoolGen.sendOn()
		}
		return t.spoolGen.letOut()
	case n == 114 && t.upgraded():
		return t.ruleGen.requeue()
	case n > 113:
		return proposal{fields: pick[any](t.rng, machine.Compare{}, machine.AuditTrace{By: "op", Account: "anna", Description: "account anna"})}
	case n > 106:
		return t.noticeGen.trouble()
	case n > 99:
		return t.memberGen.membership()
	}
	s := machine.DefaultSettings()
	s.Spool.Retry = pick(t.rng, 0, time.Minute, 20*time.Minute)
	s.Spool.LoginWindow = pick(t.rng, 0, 20*time.Minute)
	s.Spool.OutboundLifetime = pick(t.rng, s.Spool.OutboundLifetime, 30*time.Hour, time.Hour)
	s.Limits.Quota = pick[int64](t.rng, 2000, 20<<20)
	return proposal{fields: s}
}

// maybe is a time ahead, or none. A hold may be over when it comes, by the clock of a node that is behind. In the place
// of a longer one, those of older builds leave the queue's next attempt where the longer one would have ended.
func (e *environment) maybe(within time.Duration) mail.Time {
	n := mail.Time(e.rng.Int64N(within.Microseconds()))
	switch k := e.rng.IntN(8); {
	case k < 4:
		return 0
	case k == 4 && !e.older:
		return e.clock - n
	}
	return e.latest() + n
}

// latest is after the time of the next entry: see submit.
func (e *environment) latest() mail.Time { return e.clock + max(e.skew, 0) + 2_000_000 }

// spoolGenerator generates commands that store messages or act on queued messages.
type spoolGenerator struct {
	*environment
	base     *baseModel
	spool    *spoolModel
	node     *replica
	relayGen *relayGenerator
}

// letter is what somebody writes, proposed as members do that know no filter, or have none.
func (g *spoolGenerator) letter() proposal {
	c, body := g.write()
	if g.upgraded() && c.SettlesDSN == nil {
		return g.relayGen.carried(spool.EnqueueFiltered{Enqueue: c}, body)
	}
	return proposal{c, body}
}

// write makes mail, a notification that is owed, or mail that cannot be.
func (g *spoolGenerator) write() (spool.Enqueue, []byte) {
	g.number++
	body := []byte(fmt.Sprintf("letter %d %s", g.number, strings.Repeat("x", g.rng.IntN(400))))
	c := spool.Enqueue{Envelope: mail.Envelope{From: "sender@world.example"}, Size: int64(len(body))}
	if g.rng.IntN(8) == 0 {
		c.Envelope.From = ""
	}
	perm := g.rng.Perm(len(queues))
	for i := range 1 + g.rng.IntN(3) {
		target := spool.Target{Queue: queues[perm[i]]}
		for j := range 1 + g.rng.IntN(3) {
			target.To = append(target.To, mail.Recipient{Address: mail.Address(fmt.Sprintf("r%d.%d.%d@example.com", g.number, i, j)),
				Notify: pick(g.rng, 0, 0, mail.NotifyNever, mail.NotifyFailure|mail.NotifySuccess)})
		}
		c.Targets = append(c.Targets, target)
	}
	switch g.rng.IntN(8) {
	case 0:
		c.Size += int64(g.rng.IntN(2)) // not the body's, perhaps
	case 1, 2:
		if o, ok := g.owedOne(); ok {
			c.Envelope.From, c.SettlesDSN = "", &o.Key
		}
	case 3, 4:
		if id, s := g.stagedOne(); s != nil {
			c.Staged, c.Size, body = id, int64(len(s.content)), nil
		}
	}
	return c, body
}

// owedOne reads a bounce that is owed, as bounce does.
func (g *spoolGenerator) owedOne() (spool.PendingDSN, bool) {
	all, err := g.node.spool().PendingDSNs(spool.DSNKey{}, 10)
	must(err)
	if len(all) == 0 {
		return spool.PendingDSN{}, false
	}
	o := pick(g.rng, all...)
	g.spool.knows(o)
	return o, true
}

func (g *spoolGenerator) waive() proposal {
	o, ok := g.owedOne()
	if !ok {
		o.Key = spool.DSNKey{ID: 1, Queue: "account/anna", Seq: 1}
	}
	return proposal{fields: spool.DiscardDSN{Key: o.Key, Reason: "nobody listens"}}
}

func (g *spoolGenerator) stagedOne() (spool.BodyID, *stagedBody) {
	var least spool.BodyID
	for id := range g.spool.staged {
		if least == 0 || id < least {
			least = id
		}
	}
	return least, g.spool.staged[least]
}

func (g *spoolGenerator) stage() proposal {
	g.number++
	c, chunk := spool.Stage{}, []byte(fmt.Sprintf("chunk %d", g.number))
	if id, s := g.stagedOne(); s != nil && g.rng.IntN(2) == 0 {
		c.Body, c.N = id, max(0, s.chunks+pick(g.rng, 0, 0, 0, -1, 1))
	} else if g.rng.IntN(6) == 0 {
		c.Body, c.N = pick(g.rng, 0, mail.ID(77)), g.rng.IntN(2)
	}
	return proposal{c, chunk}
}

func (g *accountGenerator) login() proposal {
	e := directory.Event{Kind: pick(g.rng, directory.EventStart, directory.EventStart, directory.EventStop, directory.EventInterim),
		Login: pick(g.rng, logins...), NAS: pick(g.rng, "nas1", "nas2"), Session: fmt.Sprintf("s%d", g.number-g.rng.IntN(min(4, g.number+1))), Source: "radius"}
	switch g.rng.IntN(12) {
	case 0:
		e = directory.Event{Kind: directory.EventOn, NAS: e.NAS, Session: e.Session, Source: "radius"}
	case 1:
		e.NAS, e.Session, e.Source, e.Kind = "", "", "http", directory.EventStart
	case 2:
		e.Login = ""
	}
	if g.number%2 == 0 { // newer builds
		e.At, e.MultiSessionID = mail.Time(g.number)*mail.Time(time.Second/time.Microsecond), fmt.Sprint("line", g.number%3)
		return proposal{fields: e.Timed()}
	}
	return proposal{fields: e}
}

func (g *spoolGenerator) act() proposal {
	c := spool.Act{Action: spool.Action(1 + g.rng.IntN(7)), By: "op", Reason: "a step"}
	from := items(g.spool.queues)
	if c.Action.AppliesToTrash() {
		from = items(g.spool.trash)
		if deleted := slices.DeleteFunc(slices.Clone(from), func(it spool.Item) bool { return !it.Queue.IsDeleted() }); len(deleted) > 0 && g.rng.IntN(2) == 0 {
			from = deleted
		}
	}
	for _, i := range g.rng.Perm(len(from))[:min(len(from), g.rng.IntN(4))] {
		c.Items = append(c.Items, from[i])
	}
	if g.rng.IntN(6) == 0 {
		c.Items = append(c.Items, spool.Item{Queue: pick(g.rng, queues...), ID: 77})
	}
	if g.upgraded() && (c.Action == spool.ActRemove || c.Action == spool.ActBounce) {
		return proposal{fields: spool.ActWithTrash(c)}
	}
	if g.upgraded() && c.Action == spool.ActRelease {
		return proposal{fields: spool.Release(c)}
	}
	return proposal{fields: c}
}

// trouble is a server that takes nothing, or something again, or a letter that tells of it.
func (g *noticeGenerator) trouble() proposal {
	g.number++
	c := spool.SetProblem{Queue: pick(g.rng, queues...)}
	switch g.rng.IntN(4) {
	case 0:
		return g.warning()
	case 1:
		if g.rng.IntN(2) == 0 {
			return proposal{fields: c}
		}
		fallthrough
	case 2:
		c.Rejection = &spool.Rejection{Category: 14, Reply: mail.Reply{Code: 554, Text: "Relay access denied"}}
		return proposal{fields: c}
	}
	body := []byte(fmt.Sprintf("the server takes nothing %d", g.number))
	return proposal{spool.NotifyProblems{Queues: []spool.QueueName{c.Queue, pick(g.rng, queues...)}, Notice: spool.Enqueue{Size: int64(len(body)),
		Targets: []spool.Target{{Queue: "mailbox/anna", To: []mail.Recipient{{Address: "anna@provider.example"}}}}}}, body}
}

// warning tells somebody that his quota fills up: mostly who must hear of it, if there is one.
func (g *noticeGenerator) warning() proposal {
	c := machine.SendQuotaWarning{Login: pick(g.rng, logins...), Threshold: pick(g.rng, 0, quota.WarnPercent, quota.CriticalPercent)}
	for _, login := range logins {
		if _, there := g.base.accounts[login]; there && g.notices.mark(login) != g.notices.warned[login] && g.rng.IntN(4) > 0 {
			c.Login, c.Threshold = login, g.notices.mark(login)
		}
	}
	body := []byte(fmt.Sprintf("your mail fills up %d", g.number))
	c.Notice = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: spool.MailboxQueue(c.Login), To: []mail.Recipient{{Address: mail.Address(c.Login) + "@provider.example"}}}}}
	return proposal{c, body}
}

// upgraded: all members know the commands that keep what is returned. Before, nobody
// proposes them, and afterwards nobody their forerunners.
func (e *environment) upgraded() bool { return e.number > 20 }

// release ends all holds and suspensions, and brings no removed mail back.
func (t *town) release() {
	for _, s := range []spool.Scope{spool.ScopeAll, "account/anna", "out/x.example"} {
		t.submit(proposal{fields: spool.Suspend{Scope: s, Resume: true, By: "op"}})
	}
	for _, q := range queues {
		t.submit(proposal{fields: spool.HoldQueue{Queue: q, Release: true, By: "op"}})
	}
	if all := items(t.model.spool.queues); len(all) > 0 {
		t.submit(proposal{fields: spool.Act{Action: spool.ActRelease, Items: all, By: "op"}})
	}
}
