package machine

import (
	"cmp"
	"maps"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// This file models the holds and folder entries that the trash stores with a message, and the mail that customers
// have deleted.

// trashMetadata holds additional data for the copies in the trash. Its keys use the queue name that a copy has in
// the trash.
type trashMetadata struct {
	placements map[copyKey]placement
	origins    map[copyKey]copyKey // the original location of each deleted copy
}

func newTrashMetadata() trashMetadata {
	return trashMetadata{placements: map[copyKey]placement{}, origins: map[copyKey]copyKey{}}
}

// placement is the folder entry of a copy in the trash.
type placement struct {
	folder *folder // nil for the folder in which mail arrives
	flags  folders.FlagSet
	date   mail.Time
}

// deletedUnit is what each deleted message counts toward the size limit. All simulated messages are smaller.
const deletedUnit = 4 << 10

func (g *mailboxGenerator) keepLimit() int64 {
	return pick[int64](g.rng, 0, deletedUnit-1, deletedUnit, 3*deletedUnit, 1<<30, 1<<30)
}

// inheritHold gives m the hold of other, with which it is being merged, unless m is already held. A virus's hold
// outranks any other.
func (m *message) inheritHold(other *message) {
	gainsVirus := other.virus && !m.virus
	if !m.held || gainsVirus {
		m.held, m.rule, m.suspended = other.held, other.rule, other.suspended
		m.virus = other.virus
	}
}

// savePlacement remembers the folder entry of copy k, which enters the trash of queue q.
func (m *folderModel) savePlacement(k copyKey, msg *message, q spool.QueueName) {
	inTrash := copyKey{k.id, q, k.to}
	delete(m.trash.placements, inTrash)
	mb := m.mailboxes[k.queue.Login()]
	if mb == nil || mb.entries[k] == nil {
		return
	}
	e := mb.entries[k]
	p := placement{flags: e.flags, date: cmp.Or(e.date, msg.arrivedAt)}
	if e.folder > folders.Waiting {
		p.folder = mb.folders[e.folder]
	}
	if p.folder != nil || p.flags.Flags != 0 || len(p.flags.Keywords) > 0 || p.date != msg.arrivedAt {
		m.trash.placements[inTrash] = p
	}
}

// restorePlacements puts the copies of a message from the trash back into their folders.
func (m *folderModel) restorePlacements(it spool.Item, msg *message) {
	for _, to := range msg.to {
		p, ok := m.trash.placements[copyKey{it.ID, it.Queue, to.Address}]
		if !ok {
			continue
		}
		k, mb := copyKey{it.ID, it.Queue.RestoreTarget(), to.Address}, m.openMailbox(it.Queue.Login())
		if mb.entries[k] != nil {
			continue
		}
		if it.Queue.IsDeleted() {
			p.flags.Flags &^= folders.Deleted
		}
		mb.entries[k] = &folderEntry{folder: cmp.Or(mb.restoreFolder(p.folder), defaultFolder(k)), flags: p.flags, date: p.date, inQueue: true, hidden: true, wasAbsent: !mb.indexed}
	}
}

// restoreFolder returns the ID of f, or of the folder that replaces it.
func (mb *mailboxState) restoreFolder(f *folder) folders.FolderID {
	if f == nil {
		return 0
	}
	if mb.folderID(f.name) == 0 {
		mb.create(f.name)
		mb.subscribed[f.name] = true
	}
	return mb.folderID(f.name)
}

// removeTrashRecord drops a trash record.
func (m *spoolModel) removeTrashRecord(it spool.Item) {
	for _, to := range m.trash[it].to {
		delete(m.folders.trash.placements, copyKey{it.ID, it.Queue, to.Address})
		delete(m.folders.trash.origins, copyKey{it.ID, it.Queue, to.Address})
	}
	delete(m.trash, it)
	delete(m.trashExpiry, it)
}

// trashDeleted puts a copy that its customer deletes into the trash. The copy must still be queued.
func (m *mailboxModel) trashDeleted(k copyKey, limit int64) {
	if limit < deletedUnit {
		return
	}
	msg, it := m.spool.queues[k.item()], spool.Item{Queue: spool.DeletedQueue(k.queue.Login()), ID: k.id}
	trashed := *msg
	trashed.to = []mail.Recipient{{Address: k.to, Notify: mail.NotifyNever}}
	if before := m.spool.trash[it]; before != nil {
		trashed.to = append(slices.DeleteFunc(before.to, func(r mail.Recipient) bool { return r.Address == k.to }), trashed.to...)
		trashed.inheritHold(before)
	}
	m.folders.savePlacement(k, msg, it.Queue)
	m.folders.trash.origins[copyKey{k.id, it.Queue, k.to}] = k
	m.spool.trash[it], m.spool.trashExpiry[it] = &trashed, m.now.Add(m.settings.Spool.TrashRetention)
}

// evictDeleted drops an account's oldest deleted mail until the rest fits the limit.
func (m *mailboxModel) evictDeleted(login mail.Login, limit int64) {
	all := slices.DeleteFunc(sortedItems(m.spool.trash), func(it spool.Item) bool { return it.Queue != spool.DeletedQueue(login) })
	slices.SortStableFunc(all, func(a, b spool.Item) int { return cmp.Compare(m.spool.trashExpiry[a], m.spool.trashExpiry[b]) })
	for ; int64(len(all))*deletedUnit > limit; all = all[1:] {
		m.spool.removeTrashRecord(all[0])
	}
}

// deleteCopies removes copies in the order given. The size limit applies after each message.
func (m *mailboxModel) deleteCopies(keys []copyKey, state copyState, limit int64) {
	for i, k := range keys {
		m.trashDeleted(k, limit)
		m.spool.removeCopy(k, state)
		if limit >= deletedUnit && (i+1 == len(keys) || keys[i+1].item() != k.item()) {
			m.evictDeleted(k.queue.Login(), limit)
		}
	}
}

// groupByMessage groups copies by message, in the order in which the messages first occur.
func groupByMessage(keys []copyKey) []copyKey {
	first := func(k copyKey) int { return slices.IndexFunc(keys, func(o copyKey) bool { return o.id == k.id }) }
	return slices.SortedStableFunc(slices.Values(keys), func(a, b copyKey) int { return first(a) - first(b) })
}

// restoreFromTrash takes a message out of the trash for a requeue.
func (m *spoolModel) restoreFromTrash(it spool.Item, msg *message) {
	m.folders.restorePlacements(it, msg)
	for _, to := range msg.to {
		if origin, ok := m.folders.trash.origins[copyKey{it.ID, it.Queue, to.Address}]; ok && origin.queue.IsAccount() {
			m.copies[origin] = copyStatus{state: stateMoved, fetchedDuringPush: m.copies[origin].fetchedDuringPush}
		}
	}
	m.removeTrashRecord(it)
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
	got, want := slices.SortedFunc(maps.Keys(have), copyKey.compare), slices.SortedFunc(maps.Keys(m.trash.origins), copyKey.compare)
	if !slices.Equal(got, want) {
		fail(1, "the restorable deleted mail is %v, and must be %v", got, want)
	}
}

// removeOrRestore generates an operator's removal or requeue of one of an account's messages, so that restores are
// frequent among the folder commands.
func (g *mailboxGenerator) removeOrRestore(login mail.Login) proposal {
	inOtherAccount := func(it spool.Item) bool { return it.Queue.Login() != login }
	if all := slices.DeleteFunc(sortedItems(g.spool.trash), inOtherAccount); len(all) > 0 && g.rng.IntN(3) > 0 {
		return proposal{payload: spool.Act{Action: spool.ActRequeue, Items: []spool.Item{pick(g.rng, all...)}, By: "op"}}
	}
	if all := slices.DeleteFunc(sortedItems(g.spool.queues), inOtherAccount); len(all) > 0 && g.isUpgraded() {
		return proposal{payload: spool.ActWithTrash{Action: spool.ActRemove, Items: []spool.Item{pick(g.rng, all...)}, By: "op"}}
	}
	return g.appendCommand(login)
}
