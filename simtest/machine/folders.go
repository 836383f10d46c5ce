package machine

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// mailboxState is the model of one account's folders.
type mailboxState struct {
	accountCreated mail.Time
	indexed        bool

	folders    map[folders.FolderID]*folder
	lastID     folders.FolderID
	subscribed map[string]bool
	entries    map[copyKey]*folderEntry
	imports    importState

	maxUIDValidity uint32 // the highest value observed
}

// folder is the model of one folder.
type folder struct {
	name        string
	uidValidity uint32           // 0 until it is observed
	uidNext     folders.UID      // lower bound for new UIDs
	snapshots   []folderSnapshot // its most recent distinct states

	firstOwnUID folders.UID // set by an import: the lower bound for UIDs that are not kept
	keepUID     folders.UID // if not 0, the UID of the next entry
}

// nextUID assigns a UID.
func (f *folder) nextUID() folders.UID {
	uid := cmp.Or(f.keepUID, max(f.uidNext, f.firstOwnUID))
	f.keepUID, f.uidNext = 0, max(f.uidNext, uid+1)
	return uid
}

// folderEntry is the expected folder, UID, flags and date of a copy.
type folderEntry struct {
	folder    folders.FolderID
	uid       folders.UID // 0 until it is observed
	flags     folders.FlagSet
	date      mail.Time // 0 until it is observed
	inQueue   bool      // the copy was in its queue after the last command
	hidden    bool      // the message is on hold
	wasAbsent bool      // the copy was invisible while the folders were not indexed, so it may have a new entry
}

func (mb *mailboxState) create(name string) {
	mb.lastID++
	mb.folders[mb.lastID] = &folder{name: name, uidNext: 1}
}

func (mb *mailboxState) folderID(name string) folders.FolderID {
	for id, f := range mb.folders {
		if f.name == name {
			return id
		}
	}
	return 0
}

// entryByUID returns the visible copy with the given UID and its entry, which is nil if there is none.
func (mb *mailboxState) entryByUID(folderID folders.FolderID, uid folders.UID) (copyKey, *folderEntry) {
	for k, e := range mb.entries {
		if e.folder == folderID && e.uid == uid && !e.hidden {
			return k, e
		}
	}
	return copyKey{}, nil
}

// folderModel predicts the folders and leases of each account, and where mail from the trash is restored to.
type folderModel struct {
	*baseModel

	trash         trashMetadata
	mailboxes     map[mail.Login]*mailboxState
	uidCluster    string // the cluster that last assigned UIDs
	leases        map[mail.Login]leaseState
	deniedByLease map[spool.QueueName]bool // queues whose claim was denied because of a lease
}

func newFolderModel(base *baseModel) *folderModel {
	return &folderModel{
		baseModel:     base,
		trash:         newTrashMetadata(),
		mailboxes:     map[mail.Login]*mailboxState{},
		leases:        map[mail.Login]leaseState{},
		deniedByLease: map[spool.QueueName]bool{},
	}
}

// isFiled reports whether a copy is in a folder other than Inbox and Waiting.
func (m *folderModel) isFiled(login mail.Login, k copyKey) bool {
	mb := m.mailboxes[login]
	return mb != nil && mb.entries[k] != nil && mb.entries[k].folder > folders.Waiting
}

// defaultFolder returns the folder in which a new copy appears.
func defaultFolder(k copyKey) folders.FolderID {
	if k.queue.IsAccount() {
		return folders.Waiting
	}
	return folders.Inbox
}

// mailboxModel predicts the effect of POP3 and IMAP commands on the spool and the folders.
type mailboxModel struct {
	*baseModel
	folders *folderModel
	spool   *spoolModel
}

// syncEntries updates the model after each command, so that exactly the visible copies have a visible entry.
func (m *mailboxModel) syncEntries() {
	for login, mb := range m.folders.mailboxes {
		for k, e := range mb.entries {
			wasQueued := e.inQueue
			e.inQueue = m.spool.copies[k].state == stateQueued
			held := e.inQueue && m.spool.queues[k.item()].held
			switch {
			case !e.inQueue && (mb.indexed || wasQueued):
				delete(mb.entries, k)
			case !mb.indexed:
				e.wasAbsent = e.wasAbsent || !e.inQueue || held
			case held:
				e.uid, e.hidden = 0, true
			default:
				if e.hidden = false; mb.folders[e.folder] == nil {
					e.folder = defaultFolder(k)
				}
			}
		}
		for _, k := range m.spool.visibleCopies(login) {
			if mb.indexed && mb.entries[k] == nil {
				mb.entries[k] = &folderEntry{folder: defaultFolder(k), inQueue: true}
			}
		}
	}
	maps.DeleteFunc(m.folders.deniedByLease, func(q spool.QueueName, _ bool) bool { return m.spool.queueLen(q) == 0 || m.spool.isHeld(q) })
}

// cluster returns the ID of the cluster that assigns UIDs.
func (m *folderModel) cluster() string { return cmp.Or(m.uidCluster, "first") }

// setCluster models folders.SetCluster: a new cluster ID makes the UIDs of all folders skip ahead.
func (m *folderModel) setCluster(cluster string) {
	for _, mb := range m.mailboxes {
		for _, f := range mb.folders {
			if m.uidCluster != cluster {
				f.uidNext += 1 << 20
			}
		}
	}
	m.uidCluster = cluster
}

func (m *mailboxModel) index(s folders.Index, r machine.Reply) {
	_, exists := m.accounts[s.Login]
	if expectRejection(r, rejectIf(!exists, mail.NotFound), rejectIf(s.Limit < 1, mail.Invalid)) {
		return
	}
	m.folders.setCluster(s.Cluster)
	mb := m.folders.openMailbox(s.Login)
	done := mustResult[bool](r)
	if _, n := m.spool.usage(s.Login); !done && (mb.indexed || int64(s.Limit) > 2*n+int64(len(mb.entries))) {
		fail(0, "the %d messages of %s are not sorted by %+v", n, s.Login, s)
	}
	mb.indexed = done
}

// openMailbox creates the folders of an account if necessary, and makes them track its mail.
func (m *folderModel) openMailbox(login mail.Login) *mailboxState {
	mb := m.mailboxes[login]
	if mb == nil || mb.accountCreated != m.createdAt[login] {
		mb = &mailboxState{accountCreated: m.createdAt[login], folders: map[folders.FolderID]*folder{}, subscribed: map[string]bool{}, entries: map[copyKey]*folderEntry{}}
		for _, name := range []string{"INBOX", "Waiting", "Drafts", "Sent", "Archive", "Junk", "Trash"} {
			mb.create(name)
			mb.subscribed[name] = true
		}
		m.mailboxes[login] = mb
	}
	return mb
}

// rejectCase is a condition under which a command must fail, and the expected kind of error.
type rejectCase struct {
	applies bool
	kind    mail.Kind
}

func rejectIf(applies bool, kind mail.Kind) rejectCase { return rejectCase{applies, kind} }

// expectRejection checks a reply against the first case that applies, and reports whether one does. If none does,
// the command must have succeeded.
func expectRejection(r machine.Reply, cases ...rejectCase) bool {
	for _, rc := range cases {
		if rc.applies {
			expectErr(r.Err, true, rc.kind)
			return true
		}
	}
	expectErr(r.Err, false, 0)
	return false
}

// withMailbox calls fn if the account's folders are indexed. Otherwise it checks that the command failed with
// mail.Conflict.
func (m *folderModel) withMailbox(login mail.Login, r machine.Reply, fn func(*mailboxState)) {
	if mb := m.mailboxes[login]; mb != nil && mb.indexed {
		fn(mb)
	} else {
		expectErr(r.Err, true, mail.Conflict)
	}
}

func (mb *mailboxState) manage(a folders.Manage, r machine.Reply) {
	id, invalid := mb.folderID(a.Name), strings.Contains(a.Name, "//")
	switch a.Op {
	case folders.Create:
		if !expectRejection(r, rejectIf(id != 0, mail.Exists), rejectIf(invalid, mail.Invalid)) {
			mb.create(a.Name)
		}
	case folders.Rename:
		mb.rename(a, r)
	case folders.Remove:
		nonEmpty := slices.ContainsFunc(slices.Collect(maps.Values(mb.entries)), func(e *folderEntry) bool { return e.folder == id && !e.hidden })
		if !expectRejection(r, rejectIf(id == 0, mail.NotFound), rejectIf(id <= folders.Waiting, mail.Denied), rejectIf(nonEmpty, mail.Conflict)) {
			delete(mb.folders, id)
		}
	case folders.Subscribe:
		if !expectRejection(r, rejectIf(invalid, mail.Invalid)) {
			mb.subscribed[a.Name] = true
		}
	case folders.Unsubscribe:
		expectErr(r.Err, false, 0)
		delete(mb.subscribed, a.Name)
	}
}

func (mb *mailboxState) rename(a folders.Manage, r machine.Reply) {
	names, nameTaken := map[*folder]string{}, false
	for _, f := range mb.folders {
		if strings.HasPrefix(f.name+"/", a.Name+"/") {
			names[f] = a.NewName + f.name[len(a.Name):]
			nameTaken = nameTaken || mb.folderID(names[f]) != 0
		}
	}
	if expectRejection(r, rejectIf(a.Name == "INBOX" || a.Name == "Waiting", mail.Denied), rejectIf(mb.folderID(a.NewName) != 0, mail.Exists),
		rejectIf(strings.Contains(a.NewName, "//") || strings.HasPrefix(a.NewName, a.Name+"/"), mail.Invalid), rejectIf(nameTaken, mail.Exists), rejectIf(len(names) == 0, mail.NotFound)) {
		return
	}
	for f, name := range names {
		if mb.subscribed[f.name] {
			delete(mb.subscribed, f.name)
			mb.subscribed[name] = true
		}
		f.name = name
	}
}

func (mb *mailboxState) storeFlags(g folders.StoreFlags, r machine.Reply) {
	if expectRejection(r, rejectIf(mb.folders[g.Selection.Folder] == nil, mail.NotFound), rejectIf(mb.isStale(g.Selection), mail.Conflict)) {
		return
	}
	for _, uid := range g.Selection.UIDs {
		_, e := mb.entryByUID(g.Selection.Folder, uid)
		if e == nil {
			continue
		}
		others := slices.DeleteFunc(slices.Clone(e.flags.Keywords), func(k string) bool { return slices.Contains(g.FlagSet.Keywords, k) })
		switch g.Op {
		case folders.FlagsSet:
			e.flags = g.FlagSet
		case folders.FlagsAdd:
			e.flags = folders.FlagSet{Flags: e.flags.Flags | g.FlagSet.Flags, Keywords: append(others, g.FlagSet.Keywords...)}
		case folders.FlagsClear:
			e.flags = folders.FlagSet{Flags: e.flags.Flags &^ g.FlagSet.Flags, Keywords: others}
		}
	}
}

// deleteMessages models folders.Delete, which must not remove mail that may be in transit (invariant 2).
func (m *mailboxModel) deleteMessages(mb *mailboxState, d folders.Delete, r machine.Reply) {
	if expectRejection(r, rejectIf(mb.folders[d.Selection.Folder] == nil, mail.NotFound), rejectIf(mb.isStale(d.Selection), mail.Conflict)) {
		return
	}
	var expected folders.EditResult
	var keys []copyKey
	for _, uid := range d.Selection.UIDs {
		switch k, e := mb.entryByUID(d.Selection.Folder, uid); {
		case e == nil || slices.Contains(keys, k) || d.OnlyFlagged && e.flags.Flags&folders.Deleted == 0:
		case m.spool.isClaimed(k.queue):
			expected.Busy = true
		default:
			keys, expected.UIDs = append(keys, k), append(expected.UIDs, uid)
		}
	}
	m.deleteCopies(groupByMessage(keys), stateDeleted, d.KeepLimit)
	for _, k := range keys {
		delete(mb.entries, k)
	}
	checkEditResult(d, mustResult[folders.EditResult](r), expected)
}

func checkEditResult(command any, got, expected folders.EditResult) {
	if got.Busy != expected.Busy || !slices.Equal(got.UIDs, expected.UIDs) || !slices.Equal(got.DestUIDs, expected.DestUIDs) {
		fail(2, "%+v was answered with %+v; expected %+v", command, got, expected)
	}
}

// addEntry adds a copy to a folder and returns its new UID.
func (mb *mailboxState) addEntry(k copyKey, folderID folders.FolderID, flags folders.FlagSet, date mail.Time) folders.UID {
	mb.entries[k] = &folderEntry{folder: folderID, uid: mb.folders[folderID].nextUID(), flags: flags, date: date}
	return mb.entries[k].uid
}

// store adds a message that never causes a DSN to an account's mailbox, and returns its copy.
func (m *mailboxModel) store(id mail.ID, login mail.Login, msg message, to mail.Address) copyKey {
	k := copyKey{id, spool.MailboxQueue(login), to}
	msg.to, msg.arrivedAt = []mail.Recipient{{Address: to, Notify: mail.NotifyNever}}, m.now
	m.spool.queues[k.item()], m.spool.copies[k] = &msg, copyStatus{state: stateQueued}
	return k
}

// mergeRecipient adds k's recipient to the newest message in a folder, if that has the same content and lacks the
// recipient. It returns the new copy, or k if it cannot merge.
func (m *mailboxModel) mergeRecipient(mb *mailboxState, folderID folders.FolderID, k copyKey) copyKey {
	last, uid := k, folders.UID(0)
	for other, e := range mb.entries {
		if e.folder == folderID && !e.hidden && e.uid > uid {
			last, uid = other, e.uid
		}
	}
	src, dst := m.spool.queues[k.item()], m.spool.queues[last.item()]
	if dst.bodyID != src.bodyID || dst.headers != src.headers || dst.skipBytes != src.skipBytes || slices.ContainsFunc(dst.to, func(r mail.Recipient) bool { return r.Address == k.to }) {
		return k
	}
	dst.to, last.to = append(slices.Clone(dst.to), mail.Recipient{Address: k.to, Notify: mail.NotifyNever}), k.to
	m.spool.copies[last] = copyStatus{state: stateQueued}
	return last
}

// transfer models folders.Transfer. Copies are made only if all of them fit in the quota (invariant 3). A move
// needs no quota.
func (m *mailboxModel) transfer(mb *mailboxState, index uint64, t folders.Transfer, r machine.Reply) {
	login, from, created := t.Selection.Login, t.Selection.Folder, 0
	if expectRejection(r, rejectIf(t.To == folders.Waiting, mail.Denied), rejectIf(mb.folders[t.To] == nil || mb.folders[from] == nil, mail.NotFound),
		rejectIf(mb.isStale(t.Selection), mail.Conflict), rejectIf(!t.Move && !m.fitsQuota(mb, t), mail.OverQuota)) {
		return
	}
	var expected folders.EditResult
	for _, uid := range t.Selection.UIDs {
		k, e := mb.entryByUID(from, uid)
		if e == nil {
			continue
		}
		if expected.Busy = t.Move && m.spool.isClaimed(k.queue); expected.Busy {
			break
		}
		dst := k
		if t.Move && from == folders.Waiting {
			dst = m.mergeRecipient(mb, t.To, k)
		}
		if dst == k && (!t.Move || from == folders.Waiting) {
			dst = m.store(mail.NewID(index, created), login, *m.spool.queues[k.item()], k.to)
			created++
		}
		if t.Move && from == folders.Waiting {
			m.spool.removeCopy(k, stateFetched)
			delete(mb.entries, k)
		}
		expected.UIDs, expected.DestUIDs = append(expected.UIDs, uid), append(expected.DestUIDs, mb.addEntry(dst, t.To, e.flags, e.date))
	}
	checkEditResult(t, mustResult[folders.EditResult](r), expected)
}

// fitsQuota reports whether all copies of t fit in the quota. The selection may include the UID of a copy that t
// itself creates.
func (m *mailboxModel) fitsQuota(mb *mailboxState, t folders.Transfer) bool {
	copySizes, total := map[folders.UID]int64{}, int64(0)
	for _, uid := range t.Selection.UIDs {
		size := copySizes[uid]
		if k, e := mb.entryByUID(t.Selection.Folder, uid); e != nil {
			size = m.spool.queues[k.item()].size()
		}
		if to := mb.folders[t.To]; to != nil && t.To == t.Selection.Folder && size > 0 {
			copySizes[max(to.uidNext, to.firstOwnUID)+folders.UID(len(copySizes))] = size
		}
		total += size
	}
	return total == 0 || m.spool.checkQuota(spool.MailboxQueue(t.Selection.Login), total) == spool.Accepted
}

func (m *mailboxModel) append(mb *mailboxState, index uint64, a folders.Append, body []byte, r machine.Reply) (_ copyKey, stored bool) {
	data := string(body)
	if s := m.spool.staged[a.Staged]; s != nil {
		data = s.content
	}
	if expectRejection(r, rejectIf(a.Folder == folders.Waiting, mail.Denied), rejectIf(mb.folders[a.Folder] == nil, mail.NotFound), rejectIf(int64(len(data)) != a.Size, mail.Invalid),
		rejectIf(m.spool.checkQuota(spool.MailboxQueue(a.Login), a.Size) != spool.Accepted, mail.OverQuota)) {
		return copyKey{}, false
	}
	delete(m.spool.staged, a.Staged)
	k := m.store(mail.NewID(index, 0), a.Login, message{body: data, bodyID: mail.NewID(index, 0), nullSender: true}, mail.Address(a.Login)+"@stored.invalid")
	if uid := mb.addEntry(k, a.Folder, a.FlagSet, m.now); uid != mustResult[folders.UID](r) {
		fail(0, "%+v was answered with %v; expected %d", a, r.Value, uid)
	}
	return k, true
}

// apply applies a POP3 or IMAP command to the model.
func (m *mailboxModel) apply(index uint64, p proposal, r machine.Reply) {
	switch cmd := p.payload.(type) {
	case folders.Index:
		m.index(cmd, r)
	case folders.SetCluster:
		expectErr(r.Err, false, 0)
		m.folders.setCluster(cmd.Cluster)
	case folders.Manage:
		m.folders.withMailbox(cmd.Login, r, func(mb *mailboxState) { mb.manage(cmd, r) })
	case folders.StoreFlags:
		m.folders.withMailbox(cmd.Selection.Login, r, func(mb *mailboxState) { mb.storeFlags(cmd, r) })
	case folders.Delete:
		m.folders.withMailbox(cmd.Selection.Login, r, func(mb *mailboxState) { m.deleteMessages(mb, cmd, r) })
	case folders.Transfer:
		m.folders.withMailbox(cmd.Selection.Login, r, func(mb *mailboxState) { m.transfer(mb, index, cmd, r) })
	case folders.Append:
		m.folders.withMailbox(cmd.Login, r, func(mb *mailboxState) { m.append(mb, index, cmd, p.body, r) })
	case folders.AcquireLease:
		m.acquireLease(cmd, r)
	case folders.RenewLease:
		m.renewLease(cmd, mustResult[folders.LeaseResult](r))
	case folders.ReleaseLease:
		m.releaseLease(cmd, mustResult[int](r))
	}
}

// removeAccount deletes an account's lease, and its folders.
func (m *folderModel) removeAccount(login mail.Login) {
	delete(m.mailboxes, login)
	delete(m.leases, login)
}
