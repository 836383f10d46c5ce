package machine

import (
	"fmt"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// unpublished says that the record of a customer's domain is wrong, or right again.
func (g *relayGenerator) unpublished() proposal {
	login := pick(g.rng, logins...)
	c := machine.RecordSPFStatus{Update: relay.RecordSPFStatus{Login: login, Domain: mail.Domain(pick(g.rng, login, login, logins[0])) + ".example", Failing: g.rng.IntN(2) == 0}}
	body := []byte(fmt.Sprintf("your record is wrong %d", g.number))
	c.Notice = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: spool.MailboxQueue(login),
		To: []mail.Recipient{{Address: mail.Address(login) + "@provider.example"}}}}}
	return proposal{c, body}
}

// publish: a customer hears that his record is wrong, and in a week not again.
func (m *watches) publish(index uint64, c machine.RecordSPFStatus, body []byte, r machine.Reply) {
	who := signer{c.Update.Login, c.Update.Domain}
	was := m.wrong[who]
	if m.domains[who.domain] != who.login || (len(was.lists) > 0) == c.Update.Failing {
		want(r.Err, true, mail.NotFound)
		return
	}
	if !c.Update.Failing {
		want(r.Err, false, 0)
		m.wrong[who] = listing{told: was.told}
		return
	}
	tell := was.told == 0 || m.now.Sub(was.told) >= 7*24*time.Hour
	if tell {
		was.told = m.now
	}
	m.wrong[who] = listing{[]string{"wrong"}, was.told}
	if !tell {
		want(r.Err, false, 0)
		return
	}
	m.spool.anyway = true
	m.spool.arrive(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.anyway = false
}
