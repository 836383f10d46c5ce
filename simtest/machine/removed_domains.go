package machine

import (
	"maps"
	"math"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

type screenedReassign = machine.Screened[machine.MirroredReassign]

// retainedDomain models the data of a removed domain that is kept for its former owner.
type retainedDomain struct {
	until      mail.Time
	keys       []signingKey
	forwards   map[mail.Address]relay.PutForward
	filter     policy.Settings
	recipients map[string]bool
	ldap       *ldapSource
	mirror     *mirrorState
}

// stepOwnership proposes a command about removed domains, or moves queued mail to the owner of recipientDomain.
func (sim *simulation) stepOwnership() {
	if !sim.isUpgraded() {
		return
	}
	login := pick(sim.rng, logins...)
	switch owner := sim.model.domains[recipientDomain]; sim.rng.IntN(6) {
	case 0:
		sim.submit(proposal{payload: directory.ExpireDomains{}})
	case 1:
		own := mail.Domain(login) + ".example"
		purge := proposal{payload: directory.PurgeDomain{Domain: directory.AccountDomain{Login: login, Name: pick(sim.rng, own, pick(sim.rng, domainsOf(logins)...))}, By: "op"}}
		sim.submit(sim.putDomain(login), proposal{payload: directory.RemoveDomain{Name: own, By: "op"}}, purge, sim.putDomain(login))
	case 2:
		sim.submit(proposal{payload: directory.RemoveDomain{Name: mail.Domain(login) + ".example", By: "op"}}, sim.putDomain(login))
	default:
		if owner == "" {
			sim.submit(sim.spoolGen.lifetimeCommand())
		}
		c := spool.Reassign{Domain: recipientDomain, From: spool.AccountQueue(login), To: sim.model.domains[recipientDomain], By: "op"}
		for _, it := range sortedItems(sim.model.spool.queues) {
			if it.Queue == c.From && len(c.IDs) < spool.MaxReassign {
				c.IDs = append(c.IDs, it.ID)
			}
		}
		sim.submit(proposal{payload: screenedReassign{Command: machine.MirroredReassign{Reassign: c}, Rules: rulebook.Screening{LastID: math.MaxInt64}}})
	}
}

// ownershipModel predicts what happens to a domain's data and mail when the domain leaves its account.
type ownershipModel struct {
	*baseModel
	rules    *ruleModel
	spool    *spoolModel
	history  *historyModel
	dkim     *dkimModel
	learned  *learnedModel
	policies *policyModel
	forwards *forwardModel
	mirrors  *mirrorModel

	retained map[directory.AccountDomain]retainedDomain
}

func newOwnershipModel(base *baseModel, rules *ruleModel, spoolState *spoolModel, history *historyModel,
	keys *dkimModel, filter *learnedModel, policies *policyModel, forwards *forwardModel, mirrors *mirrorModel) *ownershipModel {
	return &ownershipModel{
		baseModel: base,
		rules:     rules,
		spool:     spoolState,
		history:   history,
		dkim:      keys,
		learned:   filter,
		policies:  policies,
		forwards:  forwards,
		mirrors:   mirrors,
		retained:  map[directory.AccountDomain]retainedDomain{},
	}
}

// recordRemoval starts the period in which the mail for a domain that is about to be removed is deferred.
func (m *ownershipModel) recordRemoval(name mail.Domain) {
	if m.domains[name] != "" && m.spool.protocol >= directory.DeferralVersion {
		m.retained[directory.AccountDomain{Name: name}] = retainedDomain{until: m.now.Add(m.settings.Spool.TrashRetention)}
	}
}

// retain saves a domain's data before detachDomain deletes it.
func (m *ownershipModel) retain(name mail.Domain) {
	login := m.domains[name]
	if login == "" || m.settings.Spool.TrashRetention == 0 {
		return
	}
	r := retainedDomain{until: m.now.Add(m.settings.Spool.TrashRetention), keys: m.dkim.byDomain[domainKey{login, name}], forwards: maps.Clone(m.forwards.byAccount[login]),
		filter: m.policies.byScope[policy.Scope{Login: login, Domain: name}], recipients: m.learned.recipientLists[name], ldap: m.learned.ldap[name], mirror: m.mirrors.byDomain[name]}
	maps.DeleteFunc(r.forwards, func(from mail.Address, _ relay.PutForward) bool { return from.Domain() != name })
	if r.mirror != nil || r.ldap != nil || len(r.keys)+len(r.forwards)+len(r.filter)+len(r.recipients) > 0 {
		m.retained[directory.AccountDomain{Login: login, Name: name}] = r
		delete(m.mirrors.byDomain, name)
	}
}

// restore returns a domain's data to the account that owns the domain now, if it was kept for that account.
func (m *ownershipModel) restore(name mail.Domain) {
	d := directory.AccountDomain{Login: m.domains[name], Name: name}
	r, ok := m.retained[d]
	if !ok || r.until <= m.now {
		m.purgeRetained(func(other directory.AccountDomain) bool { return other == d })
		return
	}
	delete(m.retained, d)
	if len(r.keys) > 0 {
		m.dkim.byDomain[domainKey{d.Login, name}] = r.keys
	}
	maps.Copy(m.forwards.byAccount[d.Login], r.forwards)
	m.policies.byScope[policy.Scope{Login: d.Login, Domain: name}], m.learned.recipientLists[name] = r.filter, r.recipients
	if r.ldap != nil {
		m.learned.ldap[name] = r.ldap
	}
	if r.mirror != nil {
		m.mirrors.byDomain[name] = r.mirror
	}
}

func (m *ownershipModel) purgeRetained(match func(directory.AccountDomain) bool) (n int) {
	for d, r := range m.retained {
		if !match(d) {
			continue
		}
		if n++; r.mirror != nil {
			m.mirrors.revoked[r.mirror.ref] = true
		}
		delete(m.retained, d)
	}
	return n
}

func (m *ownershipModel) apply(index uint64, p proposal, r machine.Reply) {
	switch c := p.payload.(type) {
	case directory.ExpireDomains:
		n := m.purgeRetained(func(d directory.AccountDomain) bool { return m.retained[d].until <= m.now })
		if got := mustResult[int](r); got != n {
			fail(0, "%d removed domains expired; expected %d", got, n)
		}
	case directory.PurgeDomain:
		expectErr(r.Err, m.purgeRetained(func(d directory.AccountDomain) bool { return d == c.Domain }) == 0, mail.NotFound)
	case screenedReassign:
		m.reassign(index, c.Command.Reassign, r)
	}
}

// reassign checks that moved mail fits the new owner's quota and keeps its hold, and that none moves during a delivery.
func (m *ownershipModel) reassign(index uint64, c spool.Reassign, r machine.Reply) {
	if c.From.Login() == c.To {
		expectErr(r.Err, true, mail.Invalid)
		return
	}
	if expectErr(r.Err, c.To == "" || m.domains[c.Domain] != c.To, mail.NotFound); r.Err != nil {
		return
	}
	out := mustResult[spool.ReassignResult](r)
	if out.Busy != m.spool.isClaimed(c.From) || out.Busy && out.Moved > 0 {
		fail(2, "%+v was answered with %+v", c, out)
	}
	inOtherDomain := func(to mail.Recipient) bool { return to.Address.Domain() != c.Domain }
	for i, id := range out.NewIDs {
		if id == 0 {
			continue
		}
		from, to := spool.Item{Queue: c.From, ID: c.IDs[i]}, spool.Item{Queue: spool.AccountQueue(c.To), ID: id}
		msg := m.spool.queues[from]
		if msg == nil || m.spool.queues[to] != nil || uint64(id)>>16 != index || m.spool.checkQuota(to.Queue, msg.size()) != spool.Accepted {
			fail(0, "%v must not move to %v", from, to)
		}
		moved := *msg
		moved.to, moved.arrivedAt, moved.delayWarned = slices.DeleteFunc(slices.Clone(msg.to), inOtherDomain), m.now, false
		if moved.held && moved.suspended { // the suspension stays with the former owner
			moved.held, moved.rule, moved.suspended = false, 0, false
		}
		m.spool.setState(from, &moved, stateMoved)
		m.spool.setState(to, &moved, stateQueued)
		m.spool.queues[to] = &moved
		m.history.attempts.add(id, c.To, m.now)
		m.rules.reopenRule(&moved)
		if msg.to = slices.DeleteFunc(slices.Clone(msg.to), func(to mail.Recipient) bool { return !inOtherDomain(to) }); len(msg.to) == 0 {
			m.spool.dequeue(from)
		}
	}
	if out.OverQuota > 0 { // a refused message updates the account's warnings too
		m.spool.checkQuota(spool.AccountQueue(c.To), m.spool.quotaOf(c.To))
	}
}

// checkRetained compares the removed domains in the store with the model.
func (m *ownershipModel) checkRetained(node *replica) {
	var err error
	n := 0
	for d := range (directory.Reader{R: node.store}).RemovedDomains("", nil, &err) {
		r := m.retained[d.AccountDomain]
		if d.Until != r.until || d.DKIMKeys != len(r.keys) || d.Forwards != len(r.forwards) || d.Recipients != len(r.recipients) || d.Mirror != (r.mirror != nil) {
			fail(0, "%+v is retained; expected %+v", d, r)
		}
		n++
	}
	if must(err); n != len(m.retained) {
		fail(0, "%d removed domains are retained; expected %d", n, len(m.retained))
	}
}
