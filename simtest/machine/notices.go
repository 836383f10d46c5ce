package machine

import (
	"fmt"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file generates and models quarantine digests, and models quota warnings.

// digest generates a quarantine digest, as the leader does. Some are stale or invalid.
func (g *noticeGenerator) digest() proposal {
	g.seq++
	login := pick(g.rng, logins...)
	for _, it := range sortedItems(g.spool.queues) { // prefer an account with unreported messages
		if it.Queue.IsQuarantine() && it.ID > g.notices.digestCursor[it.Queue.Login()] && g.rng.IntN(4) > 0 {
			login = it.Queue.Login()
		}
	}
	c := spool.Digest{Queue: spool.QuarantineQueue(login), After: g.notices.digestCursor[login], UpTo: g.notices.digestCursor[login]}
	for _, it := range sortedItems(g.spool.queues) {
		if it.Queue == c.Queue {
			c.UpTo = max(c.UpTo, it.ID)
		}
	}
	switch g.rng.IntN(8) {
	case 0:
		c.After /= 2 // stale: composed before another digest was applied
	case 1:
		c.Queue = pick(g.rng, c.Queue, spool.AccountQueue(login))
	}
	body := []byte(fmt.Sprintf("this is kept from you %d", g.seq))
	c.Notice = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: pick(g.rng, spool.MailboxQueue(login), "out/x.example"),
		To: []mail.Recipient{{Address: mail.Address(login) + "@provider.example", Notify: mail.NotifyNever}}}}}
	if g.rng.IntN(8) == 0 { // nothing to report
		c.Notice, body = spool.Enqueue{}, nil
	}
	return proposal{c, body}
}

// noticeModel predicts quota warnings and quarantine digests.
type noticeModel struct {
	*baseModel
	spool *spoolModel

	digestCursor map[mail.Login]mail.ID // the last quarantined message reported to each account
}

func newNoticeModel(base *baseModel, spoolState *spoolModel) *noticeModel {
	return &noticeModel{
		baseModel:    base,
		spool:        spoolState,
		digestCursor: map[mail.Login]mail.ID{},
	}
}

// digest checks that each quarantined message is reported to its account only once.
func (m *noticeModel) digest(index uint64, c spool.Digest, body []byte, r machine.Reply) {
	login := c.Queue.Login()
	_, exists := m.accounts[login]
	switch {
	case !exists:
		expectErr(r.Err, true, mail.NotFound)
	case !c.Queue.IsQuarantine() || c.UpTo <= c.After:
		expectErr(r.Err, true, mail.Invalid)
	case c.After != m.digestCursor[login]:
		expectErr(r.Err, true, mail.NotFound)
	case len(c.Notice.Targets) == 0:
		expectErr(r.Err, false, 0)
		m.digestCursor[login] = c.UpTo
	default:
		m.spool.ignoreQuota = true
		m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
		m.spool.ignoreQuota = false
		m.digestCursor[login] = c.UpTo
	}
}

// checkDigests compares the digest positions with the model, in which a removed account has none.
func (m *noticeModel) checkDigests(node *replica) {
	for _, login := range logins {
		d, err := node.spool().DigestPosition(spool.QuarantineQueue(login))
		must(err)
		if d.UpTo != m.digestCursor[login] {
			fail(0, "%s got quarantine digests up to %s, but the state says %s", login, m.digestCursor[login], d.UpTo)
		}
	}
}

// sendQuotaWarning checks that a customer is warned once for each threshold that they reach.
func (m *noticeModel) sendQuotaWarning(index uint64, c machine.SendQuotaWarning, body []byte, r machine.Reply) {
	_, exists := m.accounts[c.Login]
	threshold, prev, ofMailbox := m.spool.nextWarning(c.Login)
	if !exists || threshold != c.Threshold || threshold == prev {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	m.spool.warnings[c.Login] = warningState{warned: threshold, ofMailbox: ofMailbox, at: m.now}
	if threshold < prev {
		expectErr(r.Err, false, 0)
		return
	}
	m.spool.ignoreQuota = true
	m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.ignoreQuota = false
}
