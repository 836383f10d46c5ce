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

// This file generates and models the DNS monitoring of customers' domains.

// dnsWatchModel predicts the versions of the domain status records and the progress of the DNS scan.
type dnsWatchModel struct {
	*baseModel
	spool *spoolModel

	versions    map[findings.Key]mail.Time
	scan        findings.ScanProgress
	spfFailures map[domainKey]listing // domains whose SPF record is or was wrong
}

func newDNSWatchModel(base *baseModel, spoolState *spoolModel) *dnsWatchModel {
	return &dnsWatchModel{
		baseModel:   base,
		spool:       spoolState,
		spfFailures: map[domainKey]listing{},
		versions:    map[findings.Key]mail.Time{},
	}
}

// removeDomain deletes a domain's status record.
func (m *dnsWatchModel) removeDomain(login mail.Login, d mail.Domain) {
	delete(m.versions, findings.Key{Login: login, Domain: d})
}

// removeAccount deletes the status records of an account's domains.
func (m *dnsWatchModel) removeAccount(login mail.Login) {
	maps.DeleteFunc(m.versions, func(k findings.Key, _ mail.Time) bool { return k.Login == login })
}

// dnsWatchCommand generates a DNS monitoring command, sometimes as from a leader with stale state.
func (g *noticeGenerator) dnsWatchCommand() proposal {
	login := pick(g.rng, logins...)
	k := findings.Key{Login: login, Domain: mail.Domain(pick(g.rng, login, login, login, logins[0])) + ".example"}
	state := g.dnsWatch
	switch g.rng.IntN(10) {
	case 0:
		return proposal{payload: machine.RemoveWatchedDomain{Remove: directory.RemoveDomain{Name: k.Domain, By: "op"}}}
	case 1:
		return proposal{payload: findings.Decide{Action: pick(g.rng, findings.ActionSend, findings.ActionSkip, findings.ActionRescan, "burn"), By: "op"}}
	case 2:
		return proposal{payload: findings.AdvanceScan{From: pick(g.rng, state.scan, state.scan, findings.ScanProgress{}), To: findings.ScanProgress{Started: g.clock, Domains: 3, Cursor: k.Domain}}}
	}
	c := machine.RecordDNSCheck{Update: findings.Update{Status: findings.DomainStatus{Login: k.Login, Domain: k.Domain, Version: pick(g.rng, state.versions[k], state.versions[k], 0)}}}
	c.Update.Notice = pick(g.rng, findings.NoNotice, findings.NoticeChange, findings.NoticeChange, findings.NoticeFixed, findings.NoticeRemoval)
	if c.Update.Notice == findings.NoNotice || c.Update.Notice == findings.NoticeChange {
		c.Update.Status.Notified = findings.Findings{{Kind: pick(g.rng, findings.MX, findings.SPF), Name: string(k.Domain), Verdict: findings.NXDomain}}
	}
	if c.Update.Notice == findings.NoNotice {
		return proposal{payload: c}
	}
	body := []byte(fmt.Sprintf("about your domain %d", g.seq))
	c.Update.CountsTowardLimit = c.Update.Notice != findings.NoticeFixed
	c.Notice = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: spool.MailboxQueue(login),
		To: []mail.Recipient{{Address: mail.Address(login) + "@provider.example"}}}}}
	return proposal{c, body}
}

func (m *model) applyDNSWatch(index uint64, p proposal, r machine.Reply) {
	w := m.dnsWatch
	switch c := p.payload.(type) {
	case machine.RecordDNSCheck:
		m.dnsWatch.recordCheck(index, c, p.body, r)
	case machine.RemoveWatchedDomain:
		k := findings.Key{Login: m.domains[c.Remove.Name], Domain: c.Remove.Name}
		if expectErr(r.Err, k.Login == "", mail.NotFound); k.Login != "" {
			m.ownership.recordRemoval(k.Domain)
			m.detachDomain(k.Domain)
			delete(m.domains, k.Domain)
			w.versions[k] = m.now
		}
	case findings.AdvanceScan:
		if expectErr(r.Err, c.From != w.scan, mail.Conflict); r.Err == nil {
			w.scan = c.To
		}
	case findings.Decide:
		if expectErr(r.Err, c.Action == "burn", mail.Invalid); c.Action == findings.ActionRescan {
			w.scan = findings.ScanProgress{Domains: w.scan.Domains}
		}
	}
}

// recordCheck checks that only one of two updates based on the same record version succeeds. Findings require that
// the account owns the domain, and a removal notice requires that no account does.
func (m *dnsWatchModel) recordCheck(index uint64, c machine.RecordDNSCheck, body []byte, r machine.Reply) {
	status, versions := &c.Update.Status, m.versions
	k, owned := status.Key(), m.domains[status.Domain] == status.Login
	if status.Version != versions[k] || m.domains[status.Domain] != "" && c.Update.Notice == findings.NoticeRemoval || !owned && len(status.Notified) > 0 {
		expectErr(r.Err, true, mail.Conflict)
		return
	}
	if versions[k] = max(m.now, versions[k]+1); len(status.Notified) == 0 {
		delete(versions, k)
	}
	key := domainKey{k.Login, k.Domain} // a notice that covers SPF suppresses the separate SPF notice
	switch prev := m.spfFailures[key]; {
	case !owned || (len(prev.lists) > 0) == status.Notified.Has(findings.SPF):
	case len(prev.lists) > 0:
		m.spfFailures[key] = listing{notifiedAt: prev.notifiedAt}
	case prev.notifiedAt == 0 || m.now.Sub(prev.notifiedAt) >= 7*24*time.Hour:
		m.spfFailures[key] = listing{[]string{"wrong"}, m.now}
	default:
		m.spfFailures[key] = listing{[]string{"wrong"}, prev.notifiedAt}
	}
	if len(c.Notice.Targets) == 0 {
		expectErr(r.Err, false, 0)
		return
	}
	m.spool.ignoreQuota = true
	m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.ignoreQuota = false
}
