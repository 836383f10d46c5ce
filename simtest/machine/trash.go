package machine

import (
	"cmp"
	"maps"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// This file models what the trash remembers beside the message: holds, folder entries, and the mail
// that customers have deleted.

// trashMemory is keyed by the copy as the trash names it.
type trashMemory struct {
	placements map[copyKey]placement
	origins    map[copyKey]copyKey // where each deleted copy was
}

func newTrashMemory() trashMemory {
	return trashMemory{placements: map[copyKey]placement{}, origins: map[copyKey]copyKey{}}
}

// placement is the folder entry of a copy in the trash.
type placement struct {
	folder *folder // nil for the folder in which mail arrives
	marks  folders.FlagSet
	date   mail.Time
}

// deletedUnit is what each deleted message counts toward the size limit. All simulated messages are smaller.
const deletedUnit = 4 << 10

func (g *mailboxGenerator) keepLimit() int64 {
	return pick[int64](g.rng, 0, deletedUnit-1, deletedUnit, 3*deletedUnit, 1<<30, 1<<30)
}

// inheritHold gives a message the hold of another part of it, unless it has one.
func (m *message) inheritHold(other *message) {
	if !m.held {
		m.held, m.rule, m.suspended = other.held, other.rule, other.suspended
	}
}

// savePlacement remembers the folder entry of copy k, which enters the trash of queue q.
func (m *folderModel) savePlacement(k copyKey, msg *message, q spool.QueueName) {
	inTrash := copyKey{k.id, q, k.to}
	delete(m.memory.placements, inTrash)
	c := m.cabinets[k.queue.Login()]
	if c == nil || c.entries[k] == nil {
		return
	}
	e := c.entries[k]
	p := placement{marks: e.marks, date: cmp.Or(e.date, msg.arrived)}
	if e.in > folders.Waiting {
		p.folder = c.folders[e.in]
	}
	if p.folder != nil || p.marks.Flags != 0 || len(p.marks.Keywords) > 0 || p.date != msg.arrived {
		m.memory.placements[inTrash] = p
	}
}

// restorePlacements puts the copies of a message from the trash back into their folders.
func (m *folderModel) restorePlacements(it spool.Item, msg *message) {
	for _, to := range msg.to {
		p, ok := m.memory.placements[copyKey{it.ID, it.Queue, to.Address}]
		if !ok {
			continue
		}
		k, c := copyKey{it.ID, it.Queue.RestoreTarget(), to.Address}, m.openCabinet(it.Queue.Login())
		if c.entries[k] != nil {
			continue
		}
		if it.Queue.IsDeleted() {
			p.marks.Flags &^= folders.Deleted
		}
		c.entries[k] = &filing{in: cmp.Or(c.restoreFolder(p.folder), arrival(k)), marks: p.marks, date: p.date, here: true, hidden: true, away: !c.sorted}
	}
}

// restoreFolder returns the ID of f, or of the folder that replaces it.
func (c *cabinet) restoreFolder(f *folder) folders.FolderID {
	if f == nil {
		return 0
	}
	if c.named(f.name) == 0 {
		c.create(f.name)
		c.subscribed[f.name] = true
	}
	return c.named(f.name)
}

// forgetTrash drops a trash record.
func (m *spoolModel) forgetTrash(it spool.Item) {
	for _, to := range m.trash[it].to {
		delete(m.folders.memory.placements, copyKey{it.ID, it.Queue, to.Address})
		delete(m.folders.memory.origins, copyKey{it.ID, it.Queue, to.Address})
	}
	delete(m.trash, it)
	delete(m.trashEnd, it)
}

// keepDeleted puts a copy that its customer deletes into the trash. The copy must still be queued.
func (m *mailboxModel) keepDeleted(k copyKey, limit int64) {
	if limit < deletedUnit {
		return
	}
	msg, it := m.spool.queues[k.item()], spool.Item{Queue: spool.DeletedQueue(k.queue.Login()), ID: k.id}
	kept := *msg
	kept.to = []mail.Recipient{{Address: k.to, Notify: mail.NotifyNever}}
	if before := m.spool.trash[it]; before != nil {
		kept.to = append(slices.DeleteFunc(before.to, func(r mail.Recipient) bool { return r.Address == k.to }), kept.to...)
		kept.inheritHold(before)
	}
	m.folders.savePlacement(k, msg, it.Queue)
	m.folders.memory.origins[copyKey{k.id, it.Queue, k.to}] = k
	m.spool.trash[it], m.spool.trashEnd[it] = &kept, m.now.Add(m.set.Spool.TrashRetention)
}

// evictDeleted leaves the newest deleted mail of an account that fits the limit.
func (m *mailboxModel) evictDeleted(login mail.Login, limit int64) {
	all := slices.DeleteFunc(items(m.spool.trash), func(it spool.Item) bool { return it.Queue != spool.DeletedQueue(login) })
	slices.SortStableFunc(all, func(a, b spool.Item) int { return cmp.Compare(m.spool.trashEnd[a], m.spool.trashEnd[b]) })
	for ; int64(len(all))*deletedUnit > limit; all = all[1:] {
		m.spool.forgetTrash(all[0])
	}
}

// customerDeletes removes copies in the order given. The size limit applies after each message.
func (m *mailboxModel) customerDeletes(all []copyKey, fate place, limit int64) {
	for i, k := range all {
		m.keepDeleted(k, limit)
		m.spool.leaves(k, fate)
		if limit >= deletedUnit && (i+1 == len(all) || all[i+1].item() != k.item()) {
			m.evictDeleted(k.queue.Login(), limit)
		}
	}
}

// byMessage groups copies by message, in the order in which the messages first occur.
func byMessage(all []copyKey) []copyKey {
	first := func(k copyKey) int { return slices.IndexFunc(all, func(o copyKey) bool { return o.id == k.id }) }
	return slices.SortedStableFunc(slices.Values(all), func(a, b copyKey) int { return first(a) - first(b) })
}

// leaveTrash takes a message out of the trash for a requeue.
func (m *spoolModel) leaveTrash(it spool.Item, msg *message) {
	m.folders.restorePlacements(it, msg)
	for _, to := range msg.to {
		if origin, ok := m.folders.memory.origins[copyKey{it.ID, it.Queue, to.Address}]; ok && origin.queue.IsAccount() {
			m.copies[origin] = fate{place: renamed, crossed: m.copies[origin].crossed}
		}
	}
	m.forgetTrash(it)
}

// downgradeTrash drops what older builds cannot read.
func (m *mailboxModel) downgradeTrash() {
	for _, login := range logins {
		m.evictDeleted(login, 0)
	}
	clear(m.folders.memory.placements)
}

// checkDeleted compares the restorable deleted mail with the model.
func (m *folderModel) checkDeleted(node *replica) {
	have := map[copyKey]bool{}
	var err error
	for r := range node.spool().Deleted(spool.Item{}, &err) {
		for _, to := range r.Message.To {
			have[copyKey{r.Message.ID, r.Message.Queue, to.Address}] = true
		}
	}
	must(err)
	got, want := slices.SortedFunc(maps.Keys(have), copyKey.compare), slices.SortedFunc(maps.Keys(m.memory.origins), copyKey.compare)
	if !slices.Equal(got, want) {
		fail(1, "the restorable deleted mail is %v, and must be %v", got, want)
	}
}

// removeOrRestore is an operator's action on one message of an account. It makes undo frequent among folder commands.
func (g *mailboxGenerator) removeOrRestore(login mail.Login) proposal {
	others := func(it spool.Item) bool { return it.Queue.Login() != login }
	if all := slices.DeleteFunc(items(g.spool.trash), others); len(all) > 0 && g.rng.IntN(3) > 0 {
		return proposal{fields: spool.Act{Action: spool.ActRequeue, Items: []spool.Item{pick(g.rng, all...)}, By: "op"}}
	}
	if all := slices.DeleteFunc(items(g.spool.queues), others); len(all) > 0 && g.upgraded() {
		return proposal{fields: spool.ActWithTrash{Action: spool.ActRemove, Items: []spool.Item{pick(g.rng, all...)}, By: "op"}}
	}
	return g.appending(login)
}
