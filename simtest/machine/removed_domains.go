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

// retainedDomain models the data that is kept of a domain for its former owner.
type retainedDomain struct {
	until      mail.Time
	keys       []signingKey
	forwards   map[mail.Address]relay.PutForward
	filter     policy.Settings
	recipients map[string]bool
	mirror     *reflection
}

// changeOwnership proposes a command about removed domains, or moves queued mail to the owner of agedDomain.
func (t *town) changeOwnership() {
	if !t.upgraded() {
		return
	}
	login := pick(t.rng, logins...)
	switch owner := t.model.domains[agedDomain]; t.rng.IntN(6) {
	case 0:
		t.submit(proposal{fields: directory.ExpireDomains{}})
	case 1:
		t.submit(proposal{fields: directory.PurgeDomain{Domain: directory.AccountDomain{Login: login, Name: pick(t.rng, domainsOf(logins)...)}, By: "op"}})
	case 2:
		t.submit(proposal{fields: directory.RemoveDomain{Name: mail.Domain(login) + ".example", By: "op"}}, t.putDomain(login))
	default:
		if owner == "" {
			t.submit(t.spoolGen.aging())
		}
		c := spool.Reassign{Domain: agedDomain, From: spool.AccountQueue(login), To: t.model.domains[agedDomain], By: "op"}
		for _, it := range items(t.model.spool.queues) {
			if it.Queue == c.From && len(c.IDs) < spool.MaxReassign {
				c.IDs = append(c.IDs, it.ID)
			}
		}
		t.submit(proposal{fields: screenedReassign{Command: machine.MirroredReassign{Reassign: c}, Rules: rulebook.Screening{LastID: math.MaxInt64}}})
	}
}

// ownershipModel predicts what happens to a domain's data and mail when the domain leaves its account.
type ownershipModel struct {
	*baseModel
	book     *book
	spool    *spoolModel
	history  *historyModel
	keys     *dkimModel
	filter   *recollection
	wishes   *wishes
	forwards *forwards
	mirrors  *reflections

	retained map[directory.AccountDomain]retainedDomain
}

func newOwnershipModel(base *baseModel, book *book, spoolState *spoolModel, history *historyModel,
	keys *dkimModel, filter *recollection, wishes *wishes, forwards *forwards, mirrors *reflections) *ownershipModel {
	return &ownershipModel{
		baseModel: base,
		book:      book,
		spool:     spoolState,
		history:   history,
		keys:      keys,
		filter:    filter,
		wishes:    wishes,
		forwards:  forwards,
		mirrors:   mirrors,
		retained:  map[directory.AccountDomain]retainedDomain{},
	}
}

// retain saves a domain's data before leaveDomain forgets it.
func (m *ownershipModel) retain(name mail.Domain) {
	login := m.domains[name]
	if login == "" || m.set.Spool.TrashRetention == 0 {
		return
	}
	r := retainedDomain{until: m.now.Add(m.set.Spool.TrashRetention), keys: m.keys.signing[signer{login, name}], forwards: maps.Clone(m.forwards.of[login]),
		filter: m.wishes.of[policy.Scope{Login: login, Domain: name}], recipients: m.filter.lists[name], mirror: m.mirrors.of[name]}
	maps.DeleteFunc(r.forwards, func(from mail.Address, _ relay.PutForward) bool { return from.Domain() != name })
	if r.mirror != nil || len(r.keys)+len(r.forwards)+len(r.filter)+len(r.recipients) > 0 {
		m.retained[directory.AccountDomain{Login: login, Name: name}] = r
		delete(m.mirrors.of, name)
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
		m.keys.signing[signer{d.Login, name}] = r.keys
	}
	maps.Copy(m.forwards.of[d.Login], r.forwards)
	m.wishes.of[policy.Scope{Login: d.Login, Domain: name}], m.filter.lists[name] = r.filter, r.recipients
	if r.mirror != nil {
		m.mirrors.of[name] = r.mirror
	}
}

func (m *ownershipModel) purgeRetained(match func(directory.AccountDomain) bool) (n int) {
	for d, r := range m.retained {
		if !match(d) {
			continue
		}
		if n++; r.mirror != nil {
			m.mirrors.doomed[r.mirror.ref] = true
		}
		delete(m.retained, d)
	}
	return n
}

func (m *ownershipModel) changedOwnership(index uint64, p proposal, r machine.Reply) {
	switch c := p.fields.(type) {
	case directory.ExpireDomains:
		n := m.purgeRetained(func(d directory.AccountDomain) bool { return m.retained[d].until <= m.now })
		if got := answer[int](r); got != n {
			fail(0, "%d removed domains expired; expected %d", got, n)
		}
	case directory.PurgeDomain:
		want(r.Err, m.purgeRetained(func(d directory.AccountDomain) bool { return d == c.Domain }) == 0, mail.NotFound)
	case screenedReassign:
		m.reassign(index, c.Command.Reassign, r)
	}
}

// reassign checks that moved mail fits the new owner's quota and keeps its hold, and that none moves during a delivery.
func (m *ownershipModel) reassign(index uint64, c spool.Reassign, r machine.Reply) {
	if c.From.Login() == c.To {
		want(r.Err, true, mail.Invalid)
		return
	}
	if want(r.Err, c.To == "" || m.domains[c.Domain] != c.To, mail.NotFound); r.Err != nil {
		return
	}
	out := answer[spool.ReassignResult](r)
	if out.Busy != m.spool.live(c.From) || out.Busy && out.Moved > 0 {
		fail(2, "%+v was answered with %+v", c, out)
	}
	outside := func(to mail.Recipient) bool { return to.Address.Domain() != c.Domain }
	for i, id := range out.NewIDs {
		if id == 0 {
			continue
		}
		from, to := spool.Item{Queue: c.From, ID: c.IDs[i]}, spool.Item{Queue: spool.AccountQueue(c.To), ID: id}
		msg := m.spool.queues[from]
		if msg == nil || m.spool.queues[to] != nil || uint64(id)>>16 != index || m.spool.charge(to.Queue, msg.size()) != spool.Accepted {
			fail(0, "%v must not move to %v", from, to)
		}
		moved := *msg
		moved.to, moved.arrived, moved.late = slices.DeleteFunc(slices.Clone(msg.to), outside), m.now, false
		if moved.held && moved.suspended { // the suspension stays with the former owner
			moved.held, moved.rule, moved.suspended = false, 0, false
		}
		m.spool.put(from, &moved, renamed)
		m.spool.put(to, &moved, queued)
		m.spool.queues[to] = &moved
		m.history.past.add(id, c.To, m.now)
		m.book.reopenRule(&moved)
		if msg.to = slices.DeleteFunc(slices.Clone(msg.to), func(to mail.Recipient) bool { return !outside(to) }); len(msg.to) == 0 {
			delete(m.spool.queues, from)
		}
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
