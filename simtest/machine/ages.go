package machine

import (
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The ages of a domain's mail. When something is old enough is told by the tests of spool; here it is that nothing else
// goes back, and that what does is accounted for.

// agedDomain is that of all recipients of a town.
const agedDomain mail.Domain = "example.com"

// aging gives the domain to an account, gives it ages, or names all that waits as old.
func (g *spoolGenerator) aging() proposal {
	if g.base.domains[agedDomain] == "" {
		return proposal{fields: directory.PutDomains{By: "op", Items: []directory.PutDomain{{IfVersion: directory.AnyVersion,
			Domain: directory.Domain{Name: agedDomain, Login: pick(g.rng, logins...)}}}}}
	}
	if g.spool.ages == (spool.Lifetimes{}) || g.rng.IntN(4) == 0 {
		return proposal{fields: spool.SetLifetimes{Domain: agedDomain, By: "op",
			Lifetimes: spool.Lifetimes{DelayAfter: pick(g.rng, 0, time.Hour), MaxAge: pick(g.rng, 0, time.Hour, 24*time.Hour, 24*time.Hour)}}}
	}
	all := items(g.spool.queues)
	all = all[:min(len(all), spool.MaxItems/3)]
	return proposal{fields: spool.EnforceLifetimes{Check: []spool.QueueName{pick(g.rng, queues...)}, Warn: all, Bounce: all}}
}

func (m *spoolModel) setAges(c spool.SetLifetimes, err error) {
	switch {
	case m.domains[c.Domain] == "":
		want(err, true, mail.NotFound)
	case c.Lifetimes.MaxAge == time.Hour:
		want(err, true, mail.Invalid)
	default:
		want(err, false, 0)
		m.ages = c.Lifetimes
	}
}

func (m *spoolModel) aged(r machine.Reply) {
	did := answer[spool.EnforceResult](r)
	old := func(it spool.Item, age time.Duration) *message {
		msg := m.queues[it]
		if msg == nil || age == 0 || it.Queue != spool.AccountQueue(m.domains[agedDomain]) || msg.arrived.Add(age) > m.now ||
			m.held(it.Queue) || m.suspended(it.Queue) || m.folders.lent(it.Queue) || m.live(it.Queue) {
			fail(0, "%v is taken for older than %s, and for being tried", it, age)
		}
		return msg
	}
	for _, it := range did.Bounced {
		msg := old(it, m.ages.MaxAge)
		msg.to = slices.DeleteFunc(msg.to, func(to mail.Recipient) bool {
			if to.Address.Domain() != agedDomain {
				return false
			}
			m.failed(it, msg, to)
			m.keep(it, msg, to)
			return true
		})
		if len(msg.to) == 0 {
			delete(m.queues, it)
		}
	}
	for _, it := range did.Delayed {
		msg := old(it, m.ages.DelayAfter)
		if msg.late || msg.null {
			fail(0, "the sender of %v got a notification that should have been suppressed", it)
		}
		msg.late = true
	}
}
