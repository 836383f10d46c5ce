package machine

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// This file generates the IMAP and POP3 commands that folders.go and leases.go model.

var folderNames = []string{"a", "a/b", "a/b/c", "b", "b/b", "Archive", "Trash", "INBOX", "Waiting", "a*", "a//b"}

// stepMailbox submits a few mailbox commands for one account. Each is the first command of its log entry, so that
// the model knows the IDs that it uses and the UIDs of all messages that it can select.
func (sim *simulation) stepMailbox() {
	if sim.hasOldMember {
		sim.proposeOne()
		return
	}
	login := pick(sim.rng, "anna", "anna", "anna", pick(sim.rng, logins...))
	for range 1 + sim.rng.IntN(3) {
		batch := []proposal{sim.mailboxGen.next(login)}
		for sim.rng.IntN(5) == 0 {
			batch = append(batch, sim.randomCommand())
		}
		sim.submit(batch...)
	}
}

// mailboxGenerator generates the commands of POP3 and IMAP sessions.
type mailboxGenerator struct {
	*environment
	folders  *folderModel
	spool    *spoolModel
	spoolGen *spoolGenerator
}

func (g *mailboxGenerator) next(login mail.Login) proposal {
	n := g.rng.IntN(52)
	switch mb := g.folders.mailboxes[login]; {
	case n < 11:
		return proposal{payload: g.leaseCommand(login)}
	case n < 12:
		return proposal{payload: folders.SetCluster{Cluster: pick(g.rng, "first", "second", "third")}}
	case n < 13, (mb == nil || !mb.indexed) && n < 47:
		return proposal{payload: folders.Index{Login: login, Cluster: g.folders.cluster(), Limit: pick(g.rng, 0, 1, 2, 4, 50, 50, 50)}}
	case n < 18:
		return proposal{payload: folders.Manage{Login: login, Op: pick(g.rng, folders.Create, folders.FolderOp(1+g.rng.IntN(5))), Name: pick(g.rng, folderNames...), NewName: pick(g.rng, folderNames...)}}
	case n < 23:
		return proposal{payload: folders.StoreFlags{Selection: g.randomSelection(login), Op: pick(g.rng, folders.FlagsSet, folders.FlagsAdd, folders.FlagsClear), FlagSet: g.randomFlags()}}
	case n < 28:
		return proposal{payload: folders.Delete{Selection: g.randomSelection(login), OnlyFlagged: g.rng.IntN(3) == 0, By: "IMAP", KeepLimit: g.keepLimit()}}
	case n < 30:
		return g.removeOrRestore(login)
	case n < 33:
		return g.appendCommand(login)
	case n < 45:
		return g.importCommand(login)
	}
	return proposal{payload: folders.Transfer{Selection: g.randomSelection(login), To: folders.FolderID(1 + g.rng.IntN(8)), Move: g.rng.IntN(3) > 0, By: "IMAP"}}
}

func (g *mailboxGenerator) randomFlags() folders.FlagSet {
	return folders.FlagSet{Flags: folders.Flags(g.rng.IntN(32)), Keywords: pick(g.rng, nil, []string{"work"}, []string{"$Junk", "work"})}
}

// randomSelection selects a few UIDs in one folder, most of which exist.
func (g *mailboxGenerator) randomSelection(login mail.Login) folders.Selection {
	s := folders.Selection{Login: login, Folder: folders.FolderID(1 + g.rng.IntN(8))}
	mb := g.folders.mailboxes[login]
	if mb == nil || len(mb.entries) == 0 {
		return s
	}
	keys := slices.SortedFunc(maps.Keys(mb.entries), copyKey.compare)
	s.Folder = mb.entries[pick(g.rng, keys...)].folder
	if f := mb.folders[s.Folder]; f != nil && mb.imports.isRenumbered(s.Folder) {
		s.UIDValidity = f.uidValidity
	}
	for _, i := range g.rng.Perm(len(keys)) {
		if e := mb.entries[keys[i]]; e.folder == s.Folder && len(s.UIDs) < 3 {
			s.UIDs = append(s.UIDs, e.uid)
		}
	}
	s.UIDs = s.UIDs[:1+g.rng.IntN(len(s.UIDs))]
	if g.rng.IntN(5) == 0 {
		s.UIDs = append(s.UIDs, pick(g.rng, s.UIDs[0], s.UIDs[0]+1, folders.MaxUID))
	}
	return s
}

func (g *mailboxGenerator) appendCommand(login mail.Login) proposal {
	g.seq++
	body := []byte(fmt.Sprintf("draft %d", g.seq))
	c := folders.Append{Login: login, Folder: folders.FolderID(1 + g.rng.IntN(8)), Size: int64(len(body)), FlagSet: g.randomFlags()}
	if id, s := g.spoolGen.oldestStaged(); s != nil && g.rng.IntN(2) == 0 {
		c.Staged, c.Size, body = id, int64(len(s.content)), nil
	}
	return proposal{c, body}
}

// leaseCommand generates a command of a POP3 client, which may have lost its lease.
func (g *mailboxGenerator) leaseCommand(login mail.Login) any {
	l := g.folders.leases[login]
	session := pick(g.rng, l.Session, l.Session, l.Session, 77)
	switch n := g.rng.IntN(6); {
	case n == 0 || l.Session == 0:
		return folders.AcquireLease{Login: login, Node: "n1", StaleSession: pick(g.rng, 0, 0, session)}
	case n < 3:
		return folders.RenewLease{Login: login, Session: session, Idle: pick(g.rng, 0, time.Second, folders.MaxClientIdle), ReleaseQueue: g.rng.IntN(6) == 0}
	}
	c := folders.ReleaseLease{Login: login, Session: pick(g.rng, session, session, 0), By: "POP3", KeepLimit: g.keepLimit()}
	for _, k := range g.spool.visibleCopies(login) {
		if g.rng.IntN(4) == 0 {
			c.Collected = append(c.Collected, folders.Copy{ID: k.id, To: k.to, Queued: k.queue.IsAccount()})
		}
	}
	return c
}

// visibleCopies returns the copies that a customer can fetch, sorted.
func (m *spoolModel) visibleCopies(login mail.Login) (keys []copyKey) {
	for it, msg := range m.queues {
		if it.Queue.Login() == login && !it.Queue.IsQuarantine() && !msg.held {
			for _, to := range msg.to {
				keys = append(keys, copyKey{it.ID, it.Queue, to.Address})
			}
		}
	}
	slices.SortFunc(keys, copyKey.compare)
	return keys
}

func (k copyKey) item() spool.Item { return spool.Item{Queue: k.queue, ID: k.id} }

// removeCopy removes a copy that the customer has fetched or deleted.
func (m *spoolModel) removeCopy(k copyKey, state copyState) {
	msg := m.queues[k.item()]
	if msg.to = slices.DeleteFunc(slices.Clone(msg.to), func(r mail.Recipient) bool { return r.Address == k.to }); len(msg.to) == 0 {
		m.dequeue(k.item())
	}
	m.copies[k] = copyStatus{state: state, fetchedDuringPush: m.isClaimed(k.queue)}
}
