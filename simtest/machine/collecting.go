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

// What customers do who come and get their mail: in their folders (folders.go) and with loans (loans.go).

var folderNames = []string{"a", "a/b", "a/b/c", "b", "b/b", "Archive", "Trash", "INBOX", "Waiting", "a*"}

// collect lets a customer do a few things. Each is the first command of its entry, so that the model
// knows the IDs that it takes, and the numbers of all messages that it can name.
func (t *town) collect() {
	if t.older {
		t.proposeOne()
		return
	}
	login := pick(t, "anna", "anna", "anna", pick(t, logins...))
	for range 1 + t.rng.IntN(3) {
		all := []proposal{t.collecting(login)}
		for t.rng.IntN(5) == 0 {
			all = append(all, t.draw())
		}
		t.submit(all...)
	}
}

func (t *town) collecting(login mail.Login) proposal {
	n := t.rng.IntN(40)
	switch c := t.model.cabinets[login]; {
	case n < 11:
		return proposal{fields: t.lending(login)}
	case n < 12:
		return proposal{fields: folders.Restored{Cluster: pick(t, "first", "second", "third")}}
	case n < 13, (c == nil || !c.sorted) && n < 36:
		return proposal{fields: folders.Sort{Login: login, Cluster: t.model.cluster(), Most: pick(t, 0, 1, 2, 4, 50, 50, 50)}}
	case n < 18:
		return proposal{fields: folders.Arrange{Login: login, Verb: pick(t, folders.Create, folders.Verb(1+t.rng.IntN(5))), Name: pick(t, folderNames...), To: pick(t, folderNames...)}}
	case n < 23:
		return proposal{fields: folders.Flag{Some: t.some(login), How: pick(t, folders.Set, folders.Add, folders.Clear), Marks: t.marks()}}
	case n < 28:
		return proposal{fields: folders.Delete{Some: t.some(login), Marked: t.rng.IntN(3) == 0, By: "IMAP", KeepLimit: t.keepLimit()}}
	case n < 30:
		return t.removeOrRestore(login)
	case n < 33:
		return t.appending(login)
	}
	return proposal{fields: folders.Transfer{Some: t.some(login), To: folders.FolderID(1 + t.rng.IntN(8)), Move: t.rng.IntN(3) > 0, By: "IMAP"}}
}

func (t *town) marks() folders.Marks {
	return folders.Marks{Flags: folders.Flags(t.rng.IntN(32)), Keywords: pick(t, nil, []string{"work"}, []string{"$Junk", "work"})}
}

// some are mostly messages that are there.
func (t *town) some(login mail.Login) folders.Some {
	s := folders.Some{Login: login, Folder: folders.FolderID(1 + t.rng.IntN(8))}
	c := t.model.cabinets[login]
	if c == nil || len(c.entries) == 0 {
		return s
	}
	all := slices.SortedFunc(maps.Keys(c.entries), copyKey.compare)
	s.Folder = c.entries[pick(t, all...)].in
	for _, i := range t.rng.Perm(len(all)) {
		if e := c.entries[all[i]]; e.in == s.Folder && len(s.UIDs) < 3 {
			s.UIDs = append(s.UIDs, e.uid)
		}
	}
	s.UIDs = s.UIDs[:1+t.rng.IntN(len(s.UIDs))]
	if t.rng.IntN(5) == 0 {
		s.UIDs = append(s.UIDs, pick(t, s.UIDs[0], s.UIDs[0]+1, folders.LastUID))
	}
	return s
}

func (t *town) appending(login mail.Login) proposal {
	t.number++
	body := []byte(fmt.Sprintf("draft %d", t.number))
	c := folders.Append{Login: login, Folder: folders.FolderID(1 + t.rng.IntN(8)), Size: int64(len(body)), Marks: t.marks()}
	if id, s := t.stagedOne(); s != nil && t.rng.IntN(2) == 0 {
		c.Staged, c.Size, body = id, int64(len(s.content)), nil
	}
	return proposal{c, body}
}

// lending is what a POP3 client does, also one whose loan is over.
func (t *town) lending(login mail.Login) any {
	l := t.model.loans[login]
	session := pick(t, l.Session, l.Session, l.Session, 77)
	switch n := t.rng.IntN(6); {
	case n == 0 || l.Session == 0:
		return folders.Borrow{Login: login, Node: "n1", Ended: pick(t, 0, 0, session)}
	case n < 3:
		return folders.Renew{Login: login, Session: session, Silent: pick(t, 0, time.Second, folders.Silence), NoQueue: t.rng.IntN(6) == 0}
	}
	c := folders.Return{Login: login, Session: pick(t, session, session, 0), By: "POP3", KeepLimit: t.keepLimit()}
	for _, k := range t.model.offered(login) {
		if t.rng.IntN(4) == 0 {
			c.Kept = append(c.Kept, folders.Copy{ID: k.id, To: k.to, Queued: k.queue.IsAccount()})
		}
	}
	return c
}

// offered are the copies that a customer can get, in order.
func (m *model) offered(login mail.Login) (all []copyKey) {
	for it, msg := range m.queues {
		if it.Queue.Login() == login && !it.Queue.IsQuarantine() && !msg.held {
			for _, to := range msg.to {
				all = append(all, copyKey{it.ID, it.Queue, to.Address})
			}
		}
	}
	slices.SortFunc(all, copyKey.compare)
	return all
}

func (k copyKey) item() spool.Item { return spool.Item{Queue: k.queue, ID: k.id} }

// leaves: a customer is done with a copy.
func (m *model) leaves(k copyKey, to place) {
	msg := m.queues[k.item()]
	if msg.to = slices.DeleteFunc(slices.Clone(msg.to), func(r mail.Recipient) bool { return r.Address == k.to }); len(msg.to) == 0 {
		delete(m.queues, k.item())
	}
	m.copies[k] = fate{place: to, crossed: m.live(k.queue)}
}
