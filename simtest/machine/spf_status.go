package machine

import (
	"fmt"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// recordSPFStatus generates a command that records a domain's SPF record as wrong or as fixed.
func (g *relayGenerator) recordSPFStatus() proposal {
	login := pick(g.rng, logins...)
	c := machine.RecordSPFStatus{Update: relay.RecordSPFStatus{Login: login, Domain: mail.Domain(pick(g.rng, login, login, logins[0])) + ".example", Failing: g.rng.IntN(2) == 0}}
	body := []byte(fmt.Sprintf("your record is wrong %d", g.seq))
	c.Notice = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: spool.MailboxQueue(login),
		To: []mail.Recipient{{Address: mail.Address(login) + "@provider.example"}}}}}
	return proposal{c, body}
}

// recordSPFStatus checks that a customer is notified of a wrong SPF record, at most once a week.
func (m *dnsWatchModel) recordSPFStatus(index uint64, c machine.RecordSPFStatus, body []byte, r machine.Reply) {
	key := domainKey{c.Update.Login, c.Update.Domain}
	prev := m.spfFailures[key]
	if m.domains[key.domain] != key.login || (len(prev.lists) > 0) == c.Update.Failing {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	if !c.Update.Failing {
		expectErr(r.Err, false, 0)
		m.spfFailures[key] = listing{notifiedAt: prev.notifiedAt}
		return
	}
	notify := prev.notifiedAt == 0 || m.now.Sub(prev.notifiedAt) >= 7*24*time.Hour
	if notify {
		prev.notifiedAt = m.now
	}
	m.spfFailures[key] = listing{[]string{"wrong"}, prev.notifiedAt}
	if !notify {
		expectErr(r.Err, false, 0)
		return
	}
	m.spool.ignoreQuota = true
	m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.ignoreQuota = false
}
