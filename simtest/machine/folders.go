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

// cabinet is the folders of an account.
type cabinet struct {
	of      mail.Time // when its account was made
	follows bool      // the mail
	sorted  bool

	folders    map[folders.FolderID]*folder
	last       folders.FolderID
	subscribed map[string]bool
	entries    map[copyKey]*filing

	validity uint32 // the greatest that was seen
	frozen   string // its rows, while it does not follow
}

type folder struct {
	name     string
	validity uint32      // 0: not seen yet
	next     folders.UID // no new number is below it
	glances  []glance    // the last times that it was another
}

// filing is where a copy stands.
type filing struct {
	in     folders.FolderID
	uid    folders.UID // 0: not seen yet
	marks  folders.FlagSet
	date   mail.Time // 0: not seen yet
	here   bool      // it was in its queue after the last command
	hidden bool      // it is held
	away   bool      // it was not offered for a time in which the folders were not sorted: it may stand there anew
}

func (c *cabinet) create(name string) {
	c.last++
	c.folders[c.last] = &folder{name: name, next: 1}
}

func (c *cabinet) named(name string) folders.FolderID {
	for id, f := range c.folders {
		if f.name == name {
			return id
		}
	}
	return 0
}

// at is the copy that has a number.
func (c *cabinet) at(in folders.FolderID, uid folders.UID) (copyKey, *filing) {
	for k, e := range c.entries {
		if e.in == in && e.uid == uid && !e.hidden {
			return k, e
		}
	}
	return copyKey{}, nil
}

// folderModel predicts the folders and leases of each account, and where mail from the trash is restored to.
type folderModel struct {
	*baseModel

	memory   trashMemory
	cabinets map[mail.Login]*cabinet
	era      string // the cluster that has given out numbers in them
	loans    map[mail.Login]loan
	putOff   map[spool.QueueName]bool // a push was denied for a loan
}

func newFolderModel(base *baseModel) *folderModel {
	return &folderModel{
		baseModel: base,
		memory:    newTrashMemory(),
		cabinets:  map[mail.Login]*cabinet{},
		loans:     map[mail.Login]loan{},
		putOff:    map[spool.QueueName]bool{},
	}
}

// filed reports a copy in a folder into which mail does not come by itself.
func (m *folderModel) filed(login mail.Login, k copyKey) bool {
	c := m.cabinets[login]
	return c != nil && c.entries[k] != nil && c.entries[k].in > folders.Waiting
}

// arrival is where a copy stands at first.
func arrival(k copyKey) folders.FolderID {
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

// follow is done after each command: there is an entry for each copy that is offered, and no other.
func (m *mailboxModel) follow() {
	for login, c := range m.folders.cabinets {
		for k, e := range c.entries {
			was := e.here
			e.here = m.spool.copies[k].place == queued
			held := e.here && m.spool.queues[k.item()].held
			switch {
			case !e.here && (c.sorted || c.follows && was):
				delete(c.entries, k)
			case !c.sorted:
				e.away = e.away || !e.here || held
			case held:
				e.uid, e.hidden = 0, true
			default:
				if e.hidden = false; c.folders[e.in] == nil {
					e.in = arrival(k)
				}
			}
		}
		for _, k := range m.spool.offered(login) {
			if c.sorted && c.entries[k] == nil {
				c.entries[k] = &filing{in: arrival(k), here: true}
			}
		}
	}
	maps.DeleteFunc(m.folders.putOff, func(q spool.QueueName, _ bool) bool { return m.spool.waiting(q) == 0 || m.spool.held(q) })
}

// cluster is the one that gives out numbers.
func (m *folderModel) cluster() string { return cmp.Or(m.era, "first") }

// restored: in another cluster all numbers go on far ahead.
func (m *folderModel) restored(cluster string) {
	for _, c := range m.cabinets {
		for _, f := range c.folders {
			if m.era != cluster {
				f.next += 1 << 20
			}
		}
	}
	m.era = cluster
}

func (m *mailboxModel) sort(s folders.Index, r machine.Reply) {
	_, there := m.accounts[s.Login]
	if refusedFor(r, why(!there, mail.NotFound), why(s.Limit < 1, mail.Invalid)) {
		return
	}
	m.folders.restored(s.Cluster)
	c := m.folders.openCabinet(s.Login)
	done := answer[bool](r)
	if _, n := m.spool.usage(s.Login); !done && (c.sorted || int64(s.Limit) > 2*n+int64(len(c.entries))) {
		fail(0, "the %d messages of %s are not sorted by %+v", n, s.Login, s)
	}
	c.sorted = done
}

// openCabinet creates the folders of an account if necessary, and makes them track its mail.
func (m *folderModel) openCabinet(login mail.Login) *cabinet {
	c := m.cabinets[login]
	if c == nil || c.of != m.made[login] {
		c = &cabinet{of: m.made[login], folders: map[folders.FolderID]*folder{}, subscribed: map[string]bool{}, entries: map[copyKey]*filing{}}
		for _, name := range []string{"INBOX", "Waiting", "Drafts", "Sent", "Archive", "Junk", "Trash"} {
			c.create(name)
			c.subscribed[name] = true
		}
		m.cabinets[login] = c
	}
	c.follows, c.frozen = true, ""
	return c
}

// reason is why a command may be refused.
type reason struct {
	holds bool
	kind  mail.Kind
}

func why(holds bool, kind mail.Kind) reason { return reason{holds, kind} }

// refusedFor compares a reply with the first reason that holds, and reports whether one does.
func refusedFor(r machine.Reply, reasons ...reason) bool {
	for _, no := range reasons {
		if no.holds {
			want(r.Err, true, no.kind)
			return true
		}
	}
	want(r.Err, false, 0)
	return false
}

// inFolders is a command that needs an account's folders.
func (m *folderModel) inFolders(login mail.Login, r machine.Reply, do func(*cabinet)) {
	if c := m.cabinets[login]; c != nil && c.sorted {
		do(c)
	} else {
		want(r.Err, true, mail.Conflict)
	}
}

func (c *cabinet) arrange(a folders.Manage, r machine.Reply) {
	id, odd := c.named(a.Name), strings.Contains(a.Name, "*")
	switch a.Op {
	case folders.Create:
		if !refusedFor(r, why(id != 0, mail.Exists), why(odd, mail.Invalid)) {
			c.create(a.Name)
		}
	case folders.Rename:
		c.rename(a, r)
	case folders.Remove:
		full := slices.ContainsFunc(slices.Collect(maps.Values(c.entries)), func(e *filing) bool { return e.in == id && !e.hidden })
		if !refusedFor(r, why(id == 0, mail.NotFound), why(id <= folders.Waiting, mail.Denied), why(full, mail.Conflict)) {
			delete(c.folders, id)
		}
	case folders.Subscribe:
		if !refusedFor(r, why(odd, mail.Invalid)) {
			c.subscribed[a.Name] = true
		}
	case folders.Unsubscribe:
		want(r.Err, false, 0)
		delete(c.subscribed, a.Name)
	}
}

func (c *cabinet) rename(a folders.Manage, r machine.Reply) {
	names, taken := map[*folder]string{}, false
	for _, f := range c.folders {
		if strings.HasPrefix(f.name+"/", a.Name+"/") {
			names[f] = a.NewName + f.name[len(a.Name):]
			taken = taken || c.named(names[f]) != 0
		}
	}
	if refusedFor(r, why(a.Name == "INBOX" || a.Name == "Waiting", mail.Denied), why(c.named(a.NewName) != 0, mail.Exists),
		why(strings.Contains(a.NewName, "*") || strings.HasPrefix(a.NewName, a.Name+"/"), mail.Invalid), why(taken, mail.Exists), why(len(names) == 0, mail.NotFound)) {
		return
	}
	for f, name := range names {
		if c.subscribed[f.name] {
			delete(c.subscribed, f.name)
			c.subscribed[name] = true
		}
		f.name = name
	}
}

func (c *cabinet) flag(g folders.StoreFlags, r machine.Reply) {
	if refusedFor(r, why(c.folders[g.Selection.Folder] == nil, mail.NotFound)) {
		return
	}
	for _, uid := range g.Selection.UIDs {
		_, e := c.at(g.Selection.Folder, uid)
		if e == nil {
			continue
		}
		others := slices.DeleteFunc(slices.Clone(e.marks.Keywords), func(k string) bool { return slices.Contains(g.FlagSet.Keywords, k) })
		switch g.Op {
		case folders.FlagsSet:
			e.marks = g.FlagSet
		case folders.FlagsAdd:
			e.marks = folders.FlagSet{Flags: e.marks.Flags | g.FlagSet.Flags, Keywords: append(others, g.FlagSet.Keywords...)}
		case folders.FlagsClear:
			e.marks = folders.FlagSet{Flags: e.marks.Flags &^ g.FlagSet.Flags, Keywords: others}
		}
	}
}

// throwAway: nothing leaves that may be on the wire (2).
func (m *mailboxModel) throwAway(c *cabinet, d folders.Delete, r machine.Reply) {
	if refusedFor(r, why(c.folders[d.Selection.Folder] == nil, mail.NotFound)) {
		return
	}
	var mine folders.EditResult
	var all []copyKey
	for _, uid := range d.Selection.UIDs {
		switch k, e := c.at(d.Selection.Folder, uid); {
		case e == nil || slices.Contains(all, k) || d.OnlyFlagged && e.marks.Flags&folders.Deleted == 0:
		case m.spool.live(k.queue):
			mine.Busy = true
		default:
			all, mine.UIDs = append(all, k), append(mine.UIDs, uid)
		}
	}
	m.customerDeletes(byMessage(all), deleted, d.KeepLimit)
	for _, k := range all {
		delete(c.entries, k)
	}
	wantDone(d, answer[folders.EditResult](r), mine)
}

func wantDone(command any, got, mine folders.EditResult) {
	if got.Busy != mine.Busy || !slices.Equal(got.UIDs, mine.UIDs) || !slices.Equal(got.As, mine.As) {
		fail(2, "%+v was answered with %+v; expected %+v", command, got, mine)
	}
}

// file gives a copy the next number of a folder.
func (c *cabinet) file(k copyKey, in folders.FolderID, marks folders.FlagSet, date mail.Time) folders.UID {
	f := c.folders[in]
	c.entries[k] = &filing{in: in, uid: f.next, marks: marks, date: date}
	f.next++
	return f.next - 1
}

// store puts a message into an account's mailbox, of which nobody is ever told.
func (m *mailboxModel) store(id mail.ID, login mail.Login, msg message, to mail.Address) copyKey {
	k := copyKey{id, spool.MailboxQueue(login), to}
	msg.to, msg.arrived = []mail.Recipient{{Address: to, Notify: mail.NotifyNever}}, m.now
	m.spool.queues[k.item()], m.spool.copies[k] = &msg, fate{place: queued}
	return k
}

// join gives a recipient to the last message of a folder, if that has his text and not him. If not he stays as he is.
func (m *mailboxModel) join(c *cabinet, in folders.FolderID, k copyKey) copyKey {
	last, uid := k, folders.UID(0)
	for other, e := range c.entries {
		if e.in == in && !e.hidden && e.uid > uid {
			last, uid = other, e.uid
		}
	}
	his, twin := m.spool.queues[k.item()], m.spool.queues[last.item()]
	if twin.cameAs != his.cameAs || twin.fields != his.fields || twin.skip != his.skip || slices.ContainsFunc(twin.to, func(r mail.Recipient) bool { return r.Address == k.to }) {
		return k
	}
	twin.to, last.to = append(slices.Clone(twin.to), mail.Recipient{Address: k.to, Notify: mail.NotifyNever}), k.to
	m.spool.copies[last] = fate{place: queued}
	return last
}

// transfer: copies need room, all or none (3). What is moved needs none.
func (m *mailboxModel) transfer(c *cabinet, index uint64, t folders.Transfer, r machine.Reply) {
	login, from, made := t.Selection.Login, t.Selection.Folder, 0
	if refusedFor(r, why(t.To == folders.Waiting, mail.Denied), why(c.folders[t.To] == nil || c.folders[from] == nil, mail.NotFound), why(!t.Move && !m.fits(c, t), mail.OverQuota)) {
		return
	}
	var mine folders.EditResult
	for _, uid := range t.Selection.UIDs {
		k, e := c.at(from, uid)
		if e == nil {
			continue
		}
		if mine.Busy = t.Move && m.spool.live(k.queue); mine.Busy {
			break
		}
		twin := k
		if t.Move && from == folders.Waiting {
			twin = m.join(c, t.To, k)
		}
		if twin == k && (!t.Move || from == folders.Waiting) {
			twin = m.store(mail.NewID(index, made), login, *m.spool.queues[k.item()], k.to)
			made++
		}
		if t.Move && from == folders.Waiting {
			m.spool.leaves(k, collected)
			delete(c.entries, k)
		}
		mine.UIDs, mine.As = append(mine.UIDs, uid), append(mine.As, c.file(twin, t.To, e.marks, e.date))
	}
	wantDone(t, answer[folders.EditResult](r), mine)
}

// fits reports room for all copies. One that is made may be named, too.
func (m *mailboxModel) fits(c *cabinet, t folders.Transfer) bool {
	made, all := map[folders.UID]int64{}, int64(0)
	for _, uid := range t.Selection.UIDs {
		size := made[uid]
		if k, e := c.at(t.Selection.Folder, uid); e != nil {
			size = m.spool.queues[k.item()].size()
		}
		if to := c.folders[t.To]; to != nil && t.To == t.Selection.Folder && size > 0 {
			made[to.next+folders.UID(len(made))] = size
		}
		all += size
	}
	return all == 0 || m.spool.charge(spool.MailboxQueue(t.Selection.Login), all) == spool.Accepted
}

func (m *mailboxModel) append(c *cabinet, index uint64, a folders.Append, body []byte, r machine.Reply) {
	text := string(body)
	if s := m.spool.staged[a.Staged]; s != nil {
		text = s.content
	}
	if refusedFor(r, why(a.Folder == folders.Waiting, mail.Denied), why(c.folders[a.Folder] == nil, mail.NotFound), why(int64(len(text)) != a.Size, mail.Invalid),
		why(m.spool.charge(spool.MailboxQueue(a.Login), a.Size) != spool.Accepted, mail.OverQuota)) {
		return
	}
	delete(m.spool.staged, a.Staged)
	k := m.store(mail.NewID(index, 0), a.Login, message{body: text, cameAs: mail.NewID(index, 0), null: true}, mail.Address(a.Login)+"@stored.invalid")
	if uid := c.file(k, a.Folder, a.FlagSet, m.now); uid != answer[folders.UID](r) {
		fail(0, "%+v was answered with %v; expected %d", a, r.Value, uid)
	}
}

// collected is a command of those who come and get their mail.
func (m *mailboxModel) collected(index uint64, p proposal, r machine.Reply) {
	switch c := p.fields.(type) {
	case folders.Index:
		m.sort(c, r)
	case folders.SetCluster:
		want(r.Err, false, 0)
		m.folders.restored(c.Cluster)
	case folders.Manage:
		m.folders.inFolders(c.Login, r, func(in *cabinet) { in.arrange(c, r) })
	case folders.StoreFlags:
		m.folders.inFolders(c.Selection.Login, r, func(in *cabinet) { in.flag(c, r) })
	case folders.Delete:
		m.folders.inFolders(c.Selection.Login, r, func(in *cabinet) { m.throwAway(in, c, r) })
	case folders.Transfer:
		m.folders.inFolders(c.Selection.Login, r, func(in *cabinet) { m.transfer(in, index, c, r) })
	case folders.Append:
		m.folders.inFolders(c.Login, r, func(in *cabinet) { m.append(in, index, c, p.beside, r) })
	case folders.AcquireLease:
		m.borrow(c, r)
	case folders.RenewLease:
		m.renew(c, answer[folders.LeaseResult](r))
	case folders.ReleaseLease:
		m.giveBack(c, answer[int](r))
	}
}

// suspendFolders is for a step back.
func (m *folderModel) suspendFolders() {
	for _, c := range m.cabinets {
		c.follows, c.sorted = false, false
	}
	clear(m.loans)
	clear(m.putOff)
}

// dropFolders is for an account that is removed. Older builds leave its folders, so all do where there may be one.
func (m *folderModel) dropFolders(login mail.Login) {
	if c := m.cabinets[login]; c != nil && c.follows {
		delete(m.cabinets, login)
	}
	delete(m.loans, login)
}
