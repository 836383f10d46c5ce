package machine

import (
	"fmt"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// What customers are told of their quarantines.

// digest writes to somebody what is kept from him, as the leader does; or it comes too late, or
// with nonsense.
func (t *town) digest() proposal {
	t.number++
	login := pick(t, logins...)
	for _, it := range items(t.model.queues) { // mostly somebody who does not know all
		if it.Queue.IsQuarantine() && it.ID > t.model.digested[it.Queue.Login()] && t.rng.IntN(4) > 0 {
			login = it.Queue.Login()
		}
	}
	c := spool.Digest{Queue: spool.QuarantineQueue(login), After: t.model.digested[login], Upto: t.model.digested[login]}
	for _, it := range items(t.model.queues) {
		if it.Queue == c.Queue {
			c.Upto = max(c.Upto, it.ID)
		}
	}
	switch t.rng.IntN(8) {
	case 0:
		c.After /= 2 // written before somebody else's
	case 1:
		c.Queue = pick(t, c.Queue, spool.AccountQueue(login))
	}
	body := []byte(fmt.Sprintf("this is kept from you %d", t.number))
	c.Letter = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: pick(t, spool.MailboxQueue(login), "out/x.example"),
		To: []mail.Recipient{{Address: mail.Address(login) + "@provider.example", Notify: mail.NotifyNever}}}}}
	if t.rng.IntN(8) == 0 { // nothing is worth a letter
		c.Letter, body = spool.Enqueue{}, nil
	}
	return proposal{c, body}
}

// digest: every customer is told once of each message.
func (m *model) digest(index uint64, c spool.Digest, body []byte, r machine.Reply) {
	login := c.Queue.Login()
	_, there := m.accounts[login]
	switch {
	case !there:
		want(r.Err, true, mail.NotFound)
	case !c.Queue.IsQuarantine() || c.Upto <= c.After:
		want(r.Err, true, mail.Invalid)
	case c.After != m.digested[login]:
		want(r.Err, true, mail.NotFound)
	case len(c.Letter.Targets) == 0:
		want(r.Err, false, 0)
		m.digested[login] = c.Upto
	default:
		m.anyway = true
		m.arrive(index, spool.Arrive{Enqueue: c.Letter}, body, r)
		m.anyway = false
		m.digested[login] = c.Upto
	}
}

// checkDigests: what customers were told is noted, and nothing of those who have gone.
func (t *town) checkDigests() {
	for _, login := range logins {
		d, err := t.node.spool().Digested(spool.QuarantineQueue(login))
		must(err)
		if d.Upto != t.model.digested[login] {
			fail(0, "%s got quarantine digests up to %s, but the state says %s", login, t.model.digested[login], d.Upto)
		}
	}
}
