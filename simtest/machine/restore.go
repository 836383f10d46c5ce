package machine

import (
	"cmp"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// This file generates and models the commands that restore an account from a backup.

// stepRestore submits the commands of a restore. Each is alone in its log entry, so that the model knows its IDs.
func (sim *simulation) stepRestore() {
	if sim.hasOldMember {
		sim.proposeOne()
		return
	}
	login := pick(sim.rng, logins...)
	start := machine.StartRestore{Login: login, Customer: sim.model.restoreState(login).Customer + pick[mail.Time](sim.rng, 0, 0, 0, 1), Backup: "b", By: "op", Cluster: sim.model.folders.cluster()}
	if sim.rng.IntN(4) > 0 {
		start.Account = &machine.AccountBackup{Account: directory.Account{Login: login, Quota: 3000, Access: accessTypes[login]}}
	}
	sim.submit(proposal{payload: start})
	for range sim.rng.IntN(4) {
		state := sim.model.restoreState(login)
		sim.submit(sim.restoreCommand(machine.RestoreToken{Login: login, AccountCreated: state.AccountCreated, Seq: state.Seq - pick[uint64](sim.rng, 0, 0, 0, 0, 1)}))
	}
}

func (sim *simulation) restoreCommand(token machine.RestoreToken) proposal {
	login := token.Login
	switch n := sim.rng.IntN(10); {
	case n == 0:
		return proposal{payload: machine.AuditBackup{By: "op", Action: machine.BackupView, Login: login}}
	case n == 1 || sim.model.restoreState(login).Incomplete:
		d := directory.Domain{Name: mail.Domain(pick(sim.rng, logins...)) + ".example", Kind: directory.KindCatchAll}
		return proposal{payload: machine.RestoreSettings{Token: token, Domain: &machine.DomainBackup{Domain: d}, Last: sim.rng.IntN(2) == 0, By: "op"}}
	case n < 4:
		return proposal{payload: machine.RestoreFolders{Token: token, Folders: []folders.RestoredFolder{{Name: pick(sim.rng, "a", "a/b", "Trash"), Subscribed: sim.rng.IntN(2) == 0}}}}
	}
	c := machine.RestoreMail{Token: token, Backup: "b"}
	var data []byte
	for range 1 + sim.rng.IntN(3) {
		enqueue, body := sim.spoolGen.newEnqueue()
		if enqueue.Staged != 0 || enqueue.Size != int64(len(body)) {
			continue
		}
		m := spool.RestoredMessage{Queue: pick(sim.rng, spool.MailboxQueue(login), spool.MailboxQueue(login), spool.AccountQueue(login), spool.QuarantineQueue(login)), Retention: 30 * time.Hour,
			Message: spool.Message{From: "sender@example.org", Size: enqueue.Size, To: []spool.Recipient{{Address: enqueue.Targets[0].To[0].Address}}}}
		if m.Queue.IsMailbox() {
			flags := sim.mailboxGen.randomFlags()
			m.Placements = []spool.Placement{{To: m.Message.To[0].Address, Date: epoch, Flags: uint8(flags.Flags), Keywords: flags.Keywords, Folder: pick(sim.rng, "", "a", "Archive")}}
		}
		c.Messages, data = append(c.Messages, m), append(data, body...)
	}
	return proposal{c, data}
}

func (m *model) restoreState(login mail.Login) directory.RestoreState {
	if state, ok := m.restores[login]; ok {
		return state
	}
	return directory.RestoreState{AccountCreated: m.createdAt[login], Customer: m.createdAt[login]}
}

// isFenced reports whether a command must be rejected because its restore has ended.
func (m *model) isFenced(t machine.RestoreToken) rejectCase {
	state, ok := m.restores[t.Login]
	return rejectIf(!ok || state.AccountCreated != t.AccountCreated || state.Seq != t.Seq, mail.Conflict)
}

// applyRestore applies a command of a restore to the model.
func (m *model) applyRestore(index uint64, p proposal, r machine.Reply) {
	switch c := p.payload.(type) {
	case machine.AuditBackup:
		expectErr(r.Err, false, 0)
	case machine.StartRestore:
		m.startRestore(c, r)
	case machine.RestoreSettings:
		m.restoreSettings(c, r)
	case machine.RestoreFolders:
		if expectRejection(r, m.isFenced(c.Token)) {
			return
		}
		if mb, f := m.folders.openMailbox(c.Token.Login), c.Folders[0]; mb.folderID(f.Name) == 0 {
			if mb.create(f.Name); f.Subscribed {
				mb.subscribed[f.Name] = true
			}
		}
	case machine.RestoreMail:
		if expectRejection(r, m.isFenced(c.Token)) {
			return
		}
		ids, data := mustResult[[]mail.ID](r), string(p.body)
		for i, restored := range c.Messages {
			m.restoreMessage(index, ids[i], restored, data[:restored.Message.Size])
			data = data[restored.Message.Size:]
		}
	}
}

func (m *model) startRestore(c machine.StartRestore, r machine.Reply) {
	_, exists := m.accounts[c.Login]
	state := m.restoreState(c.Login)
	if expectRejection(r, rejectIf(exists && state.Customer != c.Customer, mail.Conflict), rejectIf(!exists && c.Account == nil, mail.NotFound)) {
		return
	}
	if !exists {
		m.putAccounts(directory.PutAccounts{Items: []directory.PutAccount{{Account: c.Account.Account}}}, make([]directory.PutResult, 1))
		state = directory.RestoreState{AccountCreated: m.now, Customer: c.Customer, Incomplete: true}
	}
	m.folders.setCluster(c.Cluster)
	state.Seq++
	m.restores[c.Login] = state
	if got := mustResult[machine.StartRestoreResult](r); got.Token.Seq != state.Seq || got.Created == exists || got.Incomplete != state.Incomplete {
		fail(0, "%+v was answered with %+v; expected %+v", c, got, state)
	}
}

func (m *model) restoreSettings(c machine.RestoreSettings, r machine.Reply) {
	state, d := m.restoreState(c.Token.Login), c.Domain.Domain
	if expectRejection(r, m.isFenced(c.Token), rejectIf(!state.Incomplete, mail.Conflict)) {
		return
	}
	added := mustResult[machine.RestoreSettingsResult](r).DomainAdded
	if added != (m.domains[d.Name] == "") {
		fail(0, "domain %s of account %q was restored: %v", d.Name, m.domains[d.Name], added)
	}
	if d.Login = c.Token.Login; added {
		m.putDomains(directory.PutDomains{Items: []directory.PutDomain{{Domain: d}}}, make([]directory.PutResult, 1))
	}
	state.Incomplete = !c.Last
	m.restores[d.Login] = state
}

// restoreMessage adds a restored message to the model. It must fit in the quota (invariant 3).
func (m *model) restoreMessage(index uint64, id mail.ID, c spool.RestoredMessage, body string) {
	if fits := m.spool.checkQuota(c.Queue, c.Message.Size) == spool.Accepted; fits != (id != 0) || fits && machine.LogIndexOf(id) != index {
		fail(3, "a restored message for %s got the ID %s; it fits: %v", c.Queue, id, fits)
	}
	if id == 0 {
		return
	}
	login, k := c.Queue.Login(), copyKey{id, c.Queue, c.Message.To[0].Address}
	msg := &message{body: body, bodyID: id, arrivedAt: m.now, to: []mail.Recipient{{Address: k.to}}, held: c.Queue.IsPushed(), delayWarned: true}
	switch {
	case c.Queue.IsQuarantine():
		msg.expires = m.now.Add(c.Retention)
		if !slices.ContainsFunc(sortedItems(m.spool.queues), func(it spool.Item) bool { return it.Queue == c.Queue && it.ID > m.notices.digestCursor[login] }) {
			m.notices.digestCursor[login] = id
		}
	case c.Queue.IsMailbox():
		msg.to[0].Notify = mail.NotifyNever
		mb, p := m.folders.openMailbox(login), c.Placements[0]
		var f *folder
		if p.Folder != "" {
			f = &folder{name: p.Folder}
		}
		flags := folders.FlagSet{Flags: folders.Flags(p.Flags) &^ folders.Deleted, Keywords: p.Keywords}
		mb.entries[k] = &folderEntry{folder: cmp.Or(mb.restoreFolder(f), folders.Inbox), flags: flags, date: p.Date, inQueue: true, hidden: true, wasAbsent: !mb.indexed}
	}
	m.spool.queues[k.item()], m.spool.copies[k] = msg, copyStatus{state: stateQueued}
}
