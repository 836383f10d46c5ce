package machine

import (
	"cmp"
	"encoding/binary"
	"io"
	"maps"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// This file holds a replica's rows against the model: the promises of
// doc/reference/guarantees.md.

// check checks everything that must be so after each entry.
func (t *town) check() {
	t.model.spool.checkCopies(t.node)
	t.model.folders.checkDeleted(t.node)
	t.model.spool.checkUsage(t.node)
	t.model.spool.checkSchedule(t.node)
	t.checkLedger()
	t.checkTroubles()
	t.model.notices.checkDigests(t.node)
	t.model.filter.checkMemory(t.node)
	t.model.lists.checkLists(t.node)
	t.model.history.checkHistory(t.node)
	t.model.wishes.checkWishes(t.node)
	t.model.forwards.checkForwards(t.node)
	t.model.clients.checkSecrets(t.node)
	t.model.visitors.checkVisitors(t.node)
	t.model.limits.checkLimits(t.node)
	t.checkBlocks()
	t.model.folders.checkFolders(t.node)
	t.model.folders.checkLoans(t.node)
	t.model.mirrors.checkMirrors(t.node)
	t.model.ownership.checkRetained(t.node)
	t.model.screening.checkRules(t.node)
	t.model.webhooks.checkFeeds(t.node)
	t.model.club.check(t.node.store, t.model.now)
}

// checkCopies: every copy is where the model has it, and nowhere else.
func (m *spoolModel) checkCopies(node *replica) {
	have := map[copyKey]place{}
	note := func(id mail.ID, q spool.QueueName, to mail.Address, p place) {
		k := copyKey{id, q, to}
		if have[k] != "" {
			fail(1, "the copy of %s for %s is %s and %s", id, to, have[k], p)
		}
		have[k] = p
	}
	rows := node.spool()
	var err error
	for q := range rows.Queues("", &err) {
		for msg := range rows.Messages(q.Name, 0, &err) {
			for _, to := range msg.To {
				note(msg.ID, q.Name, to.Address, queued)
			}
		}
	}
	must(err)
	for r := range rows.Trash(spool.Item{}, &err) {
		for _, to := range r.Message.To {
			if !slices.Contains(r.Bounced, to.Address) { // its sender is told, or was
				note(r.Message.ID, r.Message.Queue, to.Address, removed)
			}
		}
	}
	must(err)
	owes, err := rows.PendingDSNs(spool.DSNKey{}, 1<<20)
	must(err)
	for _, o := range owes {
		for _, to := range o.To {
			if to.Action != spool.NotifyDelayed {
				note(o.Key.ID, o.Key.Queue, to.Address, owed)
			}
		}
	}
	var lost []copyKey
	for k, f := range m.copies {
		switch f.place {
		case queued, removed, owed:
			if have[k] != f.place {
				lost = append(lost, k)
			}
		}
	}
	if len(lost) > 0 {
		k := slices.MinFunc(lost, copyKey.compare)
		fail(1, "MAIL IS LOST: the copy of %s for %s in %s must be %s, and is %q", k.id, k.to, k.queue, m.copies[k].place, have[k])
	}
	var odd []copyKey
	for k, p := range have {
		if m.copies[k].place != p {
			odd = append(odd, k)
		}
	}
	if len(odd) > 0 {
		k := slices.MinFunc(odd, copyKey.compare)
		fail(1, "the copy of %s for %s in %s is %s, and must be %q", k.id, k.to, k.queue, have[k], m.copies[k].place)
	}
}

// compare lets a seed tell of the same copy each time.
func (k copyKey) compare(o copyKey) int {
	return cmp.Or(cmp.Compare(k.id, o.id), cmp.Compare(k.queue, o.queue), cmp.Compare(k.to, o.to))
}

// checkTroubles: none is about a queue that has gone.
func (t *town) checkTroubles() {
	var err error
	for trouble := range t.node.spool().Problems(&err) {
		if _, ok, qerr := t.node.spool().Queue(trouble.Queue); qerr != nil || !ok {
			fail(0, "queue %s has a trouble and no row", trouble.Queue)
		}
	}
	must(err)
}

// checkLedger: what was acknowledged is known, and what counts as delivered was
// delivered.
func (t *town) checkLedger() {
	for _, k := range t.acknowledged {
		f, known := t.model.spool.copies[k]
		switch {
		case !known:
			fail(1, "MAIL IS LOST: %s for %s was acknowledged, but is not accounted for", k.id, k.to)
		case f.sent && t.delivery.got[k] == 0:
			fail(1, "MAIL IS LOST: %s for %s counts as delivered, and no server has it", k.id, k.to)
		}
	}
}

// checkUsage: an account is charged what it holds, and no more than its quota was
// when the last message came (3).
func (m *spoolModel) checkUsage(node *replica) {
	for _, login := range logins {
		bytes, messages := m.usage(login)
		u, err := quota.Get(node.store, login)
		must(err)
		if u.Bytes != bytes || u.Messages != messages {
			fail(3, "account %s is charged %d bytes in %d messages, and holds %d in %d", login, u.Bytes, u.Messages, bytes, messages)
		}
	}
	var err error
	for q := range node.spool().Queues("", &err) {
		bytes, messages := m.holding(func(name spool.QueueName) bool { return name == q.Name })
		if q.Bytes != bytes || q.Messages != messages {
			fail(3, "queue %s says %d bytes in %d messages, and has %d in %d", q.Name, q.Bytes, q.Messages, bytes, messages)
		}
	}
	must(err)
}

// Bounds of a next event that lies ahead, beside Retry.
const (
	quietSlack = 11_000_000           // µs, spool.quietFor and a bit
	outSlack   = 5 * 3600 * 1_000_000 // µs, the longest wait for a server in the world
)

// checkSchedule: every queue with mail has a next event, soon enough, and one row
// that says so (6).
func (m *spoolModel) checkSchedule(node *replica) {
	rows := map[spool.QueueName][]mail.Time{}
	var err error
	for k := range node.Scan([]byte("s/"), []byte("s0"), &err) {
		q := spool.QueueName(k[10:])
		rows[q] = append(rows[q], mail.Time(binary.BigEndian.Uint64(k[2:])))
	}
	must(err)
	now := m.now
	for q := range node.spool().Queues("", &err) {
		at := rows[q.Name]
		delete(rows, q.Name)
		if (q.Next != 0) != (len(at) == 1) || q.Next != 0 && at[0] != q.Next {
			fail(6, "queue %s is to be tried at %d, and its rows in the schedule say %v", q.Name, q.Next, at)
		}
		until, heldUp := m.holds[q.Name]
		limit := now + mail.Time(m.retry) + quietSlack
		switch {
		case q.Messages == 0 || !q.Name.IsPushed():
			continue
		case m.live(q.Name):
			limit = m.claims[q.Name].Until
		case heldUp && until == 0:
			continue
		case heldUp:
			limit = max(limit, until)
		}
		if q.Name.IsOutbound() {
			limit = max(limit, now+outSlack)
		}
		if q.Next == 0 || q.Next > limit {
			fail(6, "queue %s holds %d messages and is next tried at %d; it is %d, and at most %d is right", q.Name, q.Messages, q.Next, now, limit)
		}
	}
	must(err)
	if len(rows) > 0 {
		fail(6, "the schedule has rows of queues that are not there: %v", slices.Sorted(maps.Keys(rows)))
	}
}

// checkBodies: bodies are whole, and none is left that nobody needs.
func (t *town) checkBodies() {
	rows := t.node.spool()
	needed := map[spool.BodyID]bool{}
	var err error
	for it, msg := range t.model.spool.queues {
		m, ok, err := rows.Message(it.Queue, it.ID)
		must(err)
		if !ok {
			fail(1, "MAIL IS LOST: message %v", it)
		}
		needed[m.Body] = true
		r, err := rows.Open(&m)
		must(err)
		b, err := io.ReadAll(r)
		must(err)
		if string(b) != msg.text() || m.Size != int64(len(b)) {
			fail(1, "message %v has %d bytes and was %d, or another text", it, len(b), msg.size())
		}
	}
	for r := range rows.Trash(spool.Item{}, &err) {
		needed[r.Message.Body] = true
	}
	for r := range rows.Deleted(spool.Item{}, &err) {
		needed[r.Message.Body] = true
	}
	must(err)
	owes, err := rows.PendingDSNs(spool.DSNKey{}, 1<<20)
	must(err)
	for _, o := range owes {
		needed[o.Body] = true
	}
	for id := range t.model.spool.staged {
		needed[id] = true
	}
	for id := range t.model.mirrors.copies {
		needed[id] = true
	}
	for _, prefix := range []string{"b/", "B/"} {
		for k := range t.node.Scan([]byte(prefix), []byte(prefix[:1]+"0"), &err) {
			if id := spool.BodyID(binary.BigEndian.Uint64(k[2:])); !needed[id] {
				fail(0, "record %q remains of unreferenced body %s", prefix, id)
			}
		}
		must(err)
	}
}

// same compares the replicas, which have applied the same (7).
func (t *town) same() {
	t.node.checkShared()
	if a, b := t.node.hash(), t.twin.hash(); a != b || t.node.m.Applied() != t.twin.m.Applied() {
		fail(7, "after entry %d the rows of the replicas differ: %s and %s", t.node.m.Applied(), a, b)
	}
}
