package machine

import (
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file generates and models per-domain queue lifetimes. The tests of package spool cover exactly when mail
// expires. The simulation checks that no other mail bounces, and that bounced mail is accounted for.

// recipientDomain is the domain of the recipients of generated mail.
const recipientDomain mail.Domain = "example.com"

// lifetimeCommand generates a command that assigns recipientDomain to an account, sets its lifetimes, or submits
// all queued mail to EnforceLifetimes.
func (g *spoolGenerator) lifetimeCommand() proposal {
	if g.base.domains[recipientDomain] == "" {
		return proposal{payload: directory.PutDomains{By: "op", Items: []directory.PutDomain{{IfVersion: directory.AnyVersion,
			Domain: directory.Domain{Name: recipientDomain, Login: pick(g.rng, logins...)}}}}}
	}
	if g.spool.lifetimes == (spool.Lifetimes{}) || g.rng.IntN(4) == 0 {
		return proposal{payload: spool.SetLifetimes{Domain: recipientDomain, By: "op",
			Lifetimes: spool.Lifetimes{DelayAfter: pick(g.rng, 0, time.Hour), MaxAge: pick(g.rng, 0, time.Hour, 24*time.Hour, 24*time.Hour)}}}
	}
	all := sortedItems(g.spool.queues)
	all = all[:min(len(all), spool.MaxItems/3)]
	return proposal{payload: spool.EnforceLifetimes{Check: []spool.QueueName{pick(g.rng, queues...)}, Warn: all, Bounce: all}}
}

func (m *spoolModel) setLifetimes(c spool.SetLifetimes, err error) {
	switch {
	case m.domains[c.Domain] == "":
		expectErr(err, true, mail.NotFound)
	case c.Lifetimes.MaxAge == time.Hour:
		expectErr(err, true, mail.Invalid)
	default:
		expectErr(err, false, 0)
		m.lifetimes = c.Lifetimes
	}
}

func (m *spoolModel) enforceLifetimes(r machine.Reply) {
	result := mustResult[spool.EnforceResult](r)
	requireOlder := func(it spool.Item, age time.Duration) *message {
		msg := m.queues[it]
		if msg == nil || age == 0 || it.Queue != spool.AccountQueue(m.domains[recipientDomain]) || msg.arrivedAt.Add(age) > m.now ||
			m.isHeld(it.Queue) || m.isSuspended(it.Queue) || m.folders.isLeased(it.Queue) || m.isClaimed(it.Queue) {
			fail(0, "%v is taken for older than %s, and for being tried", it, age)
		}
		return msg
	}
	for _, it := range result.Bounced {
		msg := requireOlder(it, m.lifetimes.MaxAge)
		msg.to = slices.DeleteFunc(msg.to, func(to mail.Recipient) bool {
			if to.Address.Domain() != recipientDomain {
				return false
			}
			m.failRecipients(it, msg, []mail.Recipient{to}, failureMode{toTrash: true})
			return true
		})
		if len(msg.to) == 0 {
			delete(m.queues, it)
		}
	}
	for _, it := range result.Delayed {
		msg := requireOlder(it, m.lifetimes.DelayAfter)
		if msg.delayWarned || msg.nullSender {
			fail(0, "the sender of %v got a notification that should have been suppressed", it)
		}
		msg.delayWarned = true
	}
}
