package machine

import (
	"cmp"
	"encoding/binary"
	"io"
	"maps"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// This file compares a replica's state with the model. The numbered invariants are listed in
// doc/reference/guarantees.md.

// check verifies the conditions that must hold after every log entry.
func (sim *simulation) check() {
	sim.model.spool.checkCopies(sim.node)
	sim.model.folders.checkDeleted(sim.node)
	sim.model.spool.checkUsage(sim.node)
	sim.model.spool.checkSchedule(sim.node)
	sim.model.spool.checkOverflows(sim.node)
	sim.checkRoutes()
	hasOnlyOldEntries := len(sim.log) <= sim.unfinalizedEntries && sim.oldProtocol == sharedScheduleProtocol
	if hasOnlyOldEntries && sim.node.m.Protocol() <= sharedScheduleProtocol {
		sim.node.checkNoRouteSchedules()
	}
	sim.checkAcknowledged()
	sim.checkProblems()
	sim.model.notices.checkDigests(sim.node)
	sim.model.outages.checkOutages(sim.node)
	sim.model.learned.checkLearned(sim.node)
	sim.model.votes.checkVotes(sim.node)
	sim.model.lists.checkLists(sim.node)
	sim.model.history.checkHistory(sim.node)
	sim.model.policies.checkPolicies(sim.node)
	sim.model.forwards.checkForwards(sim.node)
	sim.model.clients.checkSecrets(sim.node)
	sim.model.users.checkSessions(sim.node)
	sim.model.limits.checkLimits(sim.node)
	sim.model.inbox.checkLinks(sim.node)
	sim.checkPort25()
	sim.model.folders.checkFolders(sim.node)
	sim.model.folders.checkLeases(sim.node)
	sim.model.mirrors.checkMirrors(sim.node)
	sim.model.ownership.checkRetained(sim.node)
	sim.model.screening.checkRules(sim.node)
	sim.model.webhooks.checkFeeds(sim.node)
	sim.model.membership.check(sim.node.store, sim.model.now)
}

// checkCopies checks that every copy is where the model expects it, and nowhere else (invariant 1).
func (m *spoolModel) checkCopies(node *replica) {
	have := map[copyKey]copyState{}
	record := func(id mail.ID, q spool.QueueName, to mail.Address, p copyState) {
		k := copyKey{id, q, to}
		if have[k] != "" {
			fail(1, "the copy of %s for %s is %s and %s", id, to, have[k], p)
		}
		have[k] = p
	}
	reader := node.spool()
	var err error
	for q := range reader.Queues("", &err) {
		for msg := range reader.Messages(q.Name, 0, &err) {
			for _, to := range msg.To {
				record(msg.ID, q.Name, to.Address, stateQueued)
			}
		}
	}
	must(err)
	for r := range reader.Trash(spool.Item{}, &err) {
		for _, to := range r.Message.To {
			if !slices.Contains(r.Bounced, to.Address) { // a bounced copy is accounted for by its DSN
				record(r.Message.ID, r.Message.Queue, to.Address, stateRemoved)
			}
		}
	}
	must(err)
	pending, err := reader.PendingDSNs(spool.DSNKey{}, 1<<20)
	must(err)
	for _, o := range pending {
		for _, to := range o.To {
			switch {
			case o.IsReturn():
				record(o.Key.ID, o.Key.Queue, to.Address, stateReturnPending)
			case o.Report == nil && to.Action != spool.NotifyDelayed:
				record(o.Key.ID, o.Key.Queue, to.Address, stateDSNPending)
			}
		}
	}
	var lost []copyKey
	for k, f := range m.copies {
		switch f.state {
		case stateQueued, stateRemoved, stateDSNPending, stateReturnPending:
			if have[k] != f.state {
				lost = append(lost, k)
			}
		}
	}
	if len(lost) > 0 {
		k := slices.MinFunc(lost, copyKey.compare)
		fail(1, "MAIL IS LOST: the copy of %s for %s in %s must be %s, and is %q", k.id, k.to, k.queue, m.copies[k].state, have[k])
	}
	var unexpected []copyKey
	for k, p := range have {
		if m.copies[k].state != p {
			unexpected = append(unexpected, k)
		}
	}
	if len(unexpected) > 0 {
		k := slices.MinFunc(unexpected, copyKey.compare)
		fail(1, "the copy of %s for %s in %s is %s, and must be %q", k.id, k.to, k.queue, have[k], m.copies[k].state)
	}
}

// compare orders copies, so that a given seed always reports the same one.
func (k copyKey) compare(o copyKey) int {
	return cmp.Or(cmp.Compare(k.id, o.id), cmp.Compare(k.queue, o.queue), cmp.Compare(k.to, o.to))
}

// checkProblems checks that no delivery problem refers to a deleted queue.
func (sim *simulation) checkProblems() {
	var err error
	for problem := range sim.node.spool().Problems(&err) {
		if _, ok, qerr := sim.node.spool().Queue(problem.Queue); qerr != nil || !ok {
			fail(0, "queue %s has a trouble and no row", problem.Queue)
		}
	}
	must(err)
}

// checkAcknowledged checks that every acknowledged copy is accounted for, and that every copy recorded as delivered has
// reached a server (invariant 1).
func (sim *simulation) checkAcknowledged() {
	for _, k := range sim.acknowledged {
		f, known := sim.model.spool.copies[k]
		switch {
		case !known:
			fail(1, "MAIL IS LOST: %s for %s was acknowledged, but is not accounted for", k.id, k.to)
		case f.sent && sim.delivery.delivered[k] == 0:
			fail(1, "MAIL IS LOST: %s for %s counts as delivered, and no server has it", k.id, k.to)
		}
	}
}

// checkUsage checks that account usage and queue totals match the stored messages (invariant 3). The quota itself
// is checked in spoolModel.enqueue.
func (m *spoolModel) checkUsage(node *replica) {
	for _, login := range logins {
		bytes, messages := m.usage(login)
		u, err := quota.Get(node.store, login)
		must(err)
		if u.Bytes != bytes || u.Messages != messages {
			fail(3, "account %s is charged %d bytes in %d messages, and holds %d in %d", login, u.Bytes, u.Messages, bytes, messages)
		}
	}
	m.checkWarnings(node)
	var err error
	for q := range node.spool().Queues("", &err) {
		bytes, messages := m.totals(func(name spool.QueueName) bool { return name == q.Name })
		if q.Bytes != bytes || q.Messages != messages {
			fail(3, "queue %s says %d bytes in %d messages, and has %d in %d", q.Name, q.Bytes, q.Messages, bytes, messages)
		}
	}
	must(err)
}

// Allowances, apart from Settings.Retry, for how far ahead a queue's next attempt may be.
const (
	reservationSlack = 11_000_000           // in microseconds; slightly more than spool's reserveMicros
	outboundSlack    = 5 * 3600 * 1_000_000 // in microseconds; covers the longest outbound backoff
)

// checkSchedule checks that every queue awaiting delivery has a timely next attempt and exactly one schedule record
// (invariant 6).
func (m *spoolModel) checkSchedule(node *replica) {
	scheduled := map[spool.QueueName][]mail.Time{}
	var err error
	for k := range node.Scan([]byte("s/"), []byte("s0"), &err) {
		q := spool.QueueName(k[10:])
		scheduled[q] = append(scheduled[q], mail.Time(binary.BigEndian.Uint64(k[2:])))
	}
	must(err)
	now := m.now
	for q := range node.spool().Queues("", &err) {
		at := scheduled[q.Name]
		delete(scheduled, q.Name)
		if (q.Next != 0) != (len(at) == 1) || q.Next != 0 && at[0] != q.Next {
			fail(6, "queue %s is to be tried at %d, and its rows in the schedule say %v", q.Name, q.Next, at)
		}
		until, held := m.holds[q.Name]
		limit := now + mail.Time(m.maxRetry) + reservationSlack
		switch {
		case q.Messages == 0 || !q.Name.IsPushed():
			continue
		case m.isClaimed(q.Name):
			limit = m.claims[q.Name].Until
		case held && until == 0:
			continue
		case held:
			limit = max(limit, until)
		}
		if q.Name.IsOutbound() {
			limit = max(limit, now+outboundSlack)
		}
		if q.Next == 0 || q.Next > limit {
			fail(6, "queue %s holds %d messages and is next tried at %d; it is %d, and at most %d is right", q.Name, q.Messages, q.Next, now, limit)
		}
	}
	must(err)
	if len(scheduled) > 0 {
		fail(6, "the schedule has rows of queues that are not there: %v", slices.Sorted(maps.Keys(scheduled)))
	}
}

// checkBodies checks that all queued messages are intact, and that no unreferenced body remains.
func (sim *simulation) checkBodies() {
	reader := sim.node.spool()
	reader.Remote = sim.model.objects
	needed := map[spool.BodyID]bool{}
	var err error
	for it, msg := range sim.model.spool.queues {
		m, ok, err := reader.Message(it.Queue, it.ID)
		must(err)
		if !ok {
			fail(1, "MAIL IS LOST: message %v", it)
		}
		needed[m.Body] = true
		r, err := reader.Open(&m)
		must(err)
		b, err := io.ReadAll(r)
		must(err)
		if string(b) != msg.data() || m.Size != int64(len(b)) {
			fail(1, "message %v has %d bytes and was %d, or another text", it, len(b), msg.size())
		}
	}
	for r := range reader.Trash(spool.Item{}, &err) {
		needed[r.Message.Body] = true
	}
	for r := range reader.Deleted(spool.Item{}, &err) {
		needed[r.Message.Body] = true
	}
	must(err)
	pending, err := reader.PendingDSNs(spool.DSNKey{}, 1<<20)
	must(err)
	for _, o := range pending {
		needed[o.Body] = true
	}
	for id := range sim.model.spool.staged {
		needed[id] = true
	}
	for id := range sim.model.mirrors.copies {
		needed[id] = true
	}
	for _, prefix := range []string{"b/", "B/", "Oc/", "Oh/"} {
		for k := range sim.node.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
			if id := spool.BodyID(binary.BigEndian.Uint64(k[len(prefix):])); !needed[id] {
				fail(0, "record %q remains of unreferenced body %s", prefix, id)
			}
		}
		must(err)
	}
}

// checkReplicasEqual checks that the two replicas have identical state after applying the same entries (invariant
// 7).
func (sim *simulation) checkReplicasEqual() {
	sim.node.checkShared()
	sim.node.checkDeclared()
	if a, b := sim.node.hash(), sim.follower.hash(); a != b || sim.node.m.Applied() != sim.follower.m.Applied() {
		fail(7, "after entry %d the rows of the replicas differ: %s and %s", sim.node.m.Applied(), a, b)
	}
}
