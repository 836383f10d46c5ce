package machine

import (
	"fmt"
	"maps"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The DNS of customers' domains is watched.

// watches are the versions of its rows, and how far its round is.
type watches struct {
	*baseModel
	spool *spoolModel

	written map[findings.Key]mail.Time
	round   findings.ScanProgress
	wrong   map[signer]listing // domains whose records are wrong, or were
}

func newWatches(base *baseModel, spoolState *spoolModel) *watches {
	return &watches{
		baseModel: base,
		spool:     spoolState,
		wrong:     map[signer]listing{},
		written:   map[findings.Key]mail.Time{},
	}
}

// reset drops the records that a downgrade deletes.
func (m *watches) reset() {
	clear(m.written)
	m.round = findings.ScanProgress{}
}

// leave drops the row of a domain.
func (m *watches) leave(login mail.Login, d mail.Domain) {
	delete(m.written, findings.Key{Login: login, Domain: d})
}

// forget drops the rows of an account.
func (m *watches) forget(login mail.Login) {
	maps.DeleteFunc(m.written, func(k findings.Key, _ mail.Time) bool { return k.Login == login })
}

// watchDNS is a command of the watch, now and then of a leader who is behind.
func (g *noticeGenerator) watchDNS() proposal {
	login := pick(g.rng, logins...)
	k := findings.Key{Login: login, Domain: mail.Domain(pick(g.rng, login, login, login, logins[0])) + ".example"}
	known := g.watches
	switch g.rng.IntN(10) {
	case 0:
		return proposal{fields: machine.RemoveWatchedDomain{Remove: directory.RemoveDomain{Name: k.Domain, By: "op"}}}
	case 1:
		return proposal{fields: findings.Decide{Action: pick(g.rng, findings.ActionSend, findings.ActionSkip, findings.ActionRescan, "burn"), By: "op"}}
	case 2:
		return proposal{fields: findings.AdvanceScan{From: pick(g.rng, known.round, known.round, findings.ScanProgress{}), To: findings.ScanProgress{Started: g.clock, Domains: 3, Cursor: k.Domain}}}
	}
	c := machine.RecordDNSCheck{Update: findings.Update{Status: findings.DomainStatus{Login: k.Login, Domain: k.Domain, Version: pick(g.rng, known.written[k], known.written[k], 0)}}}
	c.Update.Notice = pick(g.rng, findings.NoNotice, findings.NoticeChange, findings.NoticeChange, findings.NoticeFixed, findings.NoticeRemoval)
	if c.Update.Notice == findings.NoNotice || c.Update.Notice == findings.NoticeChange {
		c.Update.Status.Notified = findings.Findings{{Kind: pick(g.rng, findings.MX, findings.SPF), Name: string(k.Domain), Verdict: findings.NXDomain}}
	}
	if c.Update.Notice == findings.NoNotice {
		return proposal{fields: c}
	}
	body := []byte(fmt.Sprintf("about your domain %d", g.number))
	c.Update.CountsTowardLimit = c.Update.Notice != findings.NoticeFixed
	c.Notice = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: spool.MailboxQueue(login),
		To: []mail.Recipient{{Address: mail.Address(login) + "@provider.example"}}}}}
	return proposal{c, body}
}

func (m *model) watchedDNS(index uint64, p proposal, r machine.Reply) {
	w := m.watches
	switch c := p.fields.(type) {
	case machine.RecordDNSCheck:
		m.watches.looked(index, c, p.beside, r)
	case machine.RemoveWatchedDomain:
		k := findings.Key{Login: m.domains[c.Remove.Name], Domain: c.Remove.Name}
		if want(r.Err, k.Login == "", mail.NotFound); k.Login != "" {
			m.leaveDomain(k.Domain)
			delete(m.domains, k.Domain)
			w.written[k] = m.now
		}
	case findings.AdvanceScan:
		if want(r.Err, c.From != w.round, mail.Conflict); r.Err == nil {
			w.round = c.To
		}
	case findings.Decide:
		if want(r.Err, c.Action == "burn", mail.Invalid); c.Action == findings.ActionRescan {
			w.round = findings.ScanProgress{Domains: w.round.Domains}
		}
	}
}

// looked: of two who have read the same row one writes, and only about a domain that is the customer's, or
// that was and is nobody's.
func (m *watches) looked(index uint64, c machine.RecordDNSCheck, body []byte, r machine.Reply) {
	row, written := &c.Update.Status, m.written
	k, his := row.Key(), m.domains[row.Domain] == row.Login
	if row.Version != written[k] || m.domains[row.Domain] != "" && c.Update.Notice == findings.NoticeRemoval || !his && len(row.Notified) > 0 {
		want(r.Err, true, mail.Conflict)
		return
	}
	if written[k] = max(m.now, written[k]+1); len(row.Notified) == 0 {
		delete(written, k)
	}
	who := signer{k.Login, k.Domain} // who was told of his SPF record gets no letter about it alone
	switch was := m.wrong[who]; {
	case !his || (len(was.lists) > 0) == row.Notified.Has(findings.SPF):
	case len(was.lists) > 0:
		m.wrong[who] = listing{told: was.told}
	case was.told == 0 || m.now.Sub(was.told) >= 7*24*time.Hour:
		m.wrong[who] = listing{[]string{"wrong"}, m.now}
	default:
		m.wrong[who] = listing{[]string{"wrong"}, was.told}
	}
	if len(c.Notice.Targets) == 0 {
		want(r.Err, false, 0)
		return
	}
	m.spool.anyway = true
	m.spool.arrive(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.anyway = false
}
