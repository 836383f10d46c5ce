package machine

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// glance is a folder as a mail program has seen it.
type glance struct {
	changes uint64
	entries map[folders.UID]shown
}

// shown is an entry in a form that can be compared.
type shown struct {
	of       copyKey
	flags    folders.Flags
	keywords string
}

func show(k copyKey, m folders.FlagSet) shown {
	return shown{k, m.Flags, strings.Join(slices.Sorted(slices.Values(m.Keywords)), " ")}
}

// maxGlances is more than a folder knows of its changes.
const maxGlances = 20

// look holds folders against the model, which learns by it what numbers were given out. It is done after each
// entry of the log.
func (m *mailboxModel) look(node *replica) {
	for _, login := range logins {
		c := m.folders.cabinets[login]
		if c == nil {
			continue
		}
		if !c.follows {
			if is := node.folderRows(login); c.frozen == "" {
				c.frozen = is
			} else if is != c.frozen {
				fail(7, "the folders of %s have changed, and would not on a member of an older build", login)
			}
		}
		r := folders.Reader{R: node.store}
		all, err := r.Folders(login)
		if must(err); len(all) != len(c.folders) {
			fail(0, "%s has %d folders, and must have %d", login, len(all), len(c.folders))
		}
		met := map[copyKey]bool{}
		for i := range all {
			c.lookAt(r, login, &all[i], met)
		}
		if offered := m.spool.offered(login); c.sorted && len(met) != len(offered) {
			fail(1, "MAIL IS OUT OF SIGHT: the folders of %s show %d of %d copies", login, len(met), len(offered))
		}
		maps.DeleteFunc(c.entries, func(k copyKey, e *filing) bool { return !met[k] && !e.here && !e.hidden })
	}
}

// lookAt looks at one folder, and notes the copies in it.
func (c *cabinet) lookAt(r folders.Reader, login mail.Login, row *folders.Folder, met map[copyKey]bool) {
	f := c.folders[row.ID]
	if f == nil || f.name != row.Name || row.UIDNext < f.next || f.validity != row.UIDValidity && (f.validity != 0 || row.UIDValidity <= c.validity) {
		fail(0, "a folder of %s is %+v, and must be %+v", login, row, f)
	}
	f.validity, c.validity = row.UIDValidity, max(c.validity, row.UIDValidity)
	now, unseen := glance{row.ChangeSeq, map[folders.UID]shown{}}, int64(0)
	var err error
	for e := range r.Entries(login, row.ID, folders.UIDRange{From: 1, To: folders.MaxUID}, &err) {
		k := copyKey{e.ID, e.Copy(row.ID).Item(login).Queue, e.To}
		mine := c.entries[k]
		if mine == nil && !c.sorted {
			mine = &filing{in: arrival(k), here: true}
			c.entries[k] = mine
		}
		if mine != nil && mine.away && (mine.in != row.ID || mine.uid != e.UID) {
			if mine.uid, mine.hidden = 0, false; row.ID == arrival(k) { // it may have left, and come back
				mine.in, mine.marks, mine.date = row.ID, e.FlagSet, e.Date
			}
		}
		if mine != nil && mine.uid == 0 && e.UID >= f.next {
			mine.uid = e.UID
		}
		if mine != nil && mine.date == 0 {
			mine.date = e.Date
		}
		if mine == nil || mine.hidden || mine.date != e.Date || met[k] || mine.in != row.ID || mine.uid != e.UID || e.UID >= row.UIDNext || show(k, mine.marks) != show(k, e.FlagSet) {
			fail(0, "folder %q of %s, whose numbers were below %d, has %+v; of that copy the model says %+v", row.Name, login, f.next, e, mine)
		}
		mine.away = mine.away && !c.sorted
		met[k], now.entries[e.UID] = true, show(k, e.FlagSet)
		if e.FlagSet.Flags&folders.Seen == 0 {
			unseen++
		}
	}
	if must(err); row.Messages != int64(len(now.entries)) || row.Unseen != unseen {
		fail(0, "folder %+v of %s has %d messages, %d unseen", row, login, len(now.entries), unseen)
	}
	f.next = row.UIDNext
	f.see(row, now)
}

// see: whoever has looked before is told of each number at which something is another.
func (f *folder) see(row *folders.Folder, now glance) {
	if n := len(f.glances); n > 0 && f.glances[n-1].changes == now.changes && maps.Equal(f.glances[n-1].entries, now.entries) {
		return
	}
	for _, was := range f.glances {
		spans := row.ChangedSince(was.changes)
		for _, entries := range []map[folders.UID]shown{was.entries, now.entries} {
			for _, uid := range slices.Sorted(maps.Keys(entries)) {
				if was.entries[uid] != now.entries[uid] && !slices.ContainsFunc(spans, func(s folders.UIDRange) bool { return s.From <= uid && uid <= s.To }) {
					fail(0, "number %d of folder %+v is another since change %d, and not in %v", uid, row, was.changes, spans)
				}
			}
		}
	}
	f.glances = append(f.glances[max(0, len(f.glances)-maxGlances):], now)
}

// folderRows are those of an account's folders, as they are stored.
func (r *replica) folderRows(login mail.Login) string {
	var all strings.Builder
	var err error
	for _, kind := range "bfeps" {
		prefix := fmt.Appendf(nil, "C%c/%s\x00", kind, login)
		for k, v := range r.Scan(prefix, kv.PrefixEnd(prefix), &err) {
			all.Write(k)
			all.Write(v)
		}
	}
	must(err)
	return all.String()
}

// checkFolders: who has none has no rows, be it that he has never looked or that he has left.
func (m *folderModel) checkFolders(node *replica) {
	r := folders.Reader{R: node.store}
	for _, login := range logins {
		c := m.cabinets[login]
		if c == nil {
			if left := node.folderRows(login); left != "" {
				fail(0, "%s has no folders, and the rows %q", login, left)
			}
			continue
		}
		sorted, err := r.IsIndexed(login, m.made[login])
		must(err)
		b, err := r.Mailbox(login)
		if must(err); sorted != c.sorted || !slices.Equal(b.Subscribed, slices.Sorted(maps.Keys(c.subscribed))) {
			fail(0, "the box of %s is %+v, sorted: %v; the model says %v and %v", login, b, sorted, c.subscribed, c.sorted)
		}
	}
}

// verify asks what "bsmtpd spool verify" asks, which counts the users of each body, too.
func (t *town) verify() {
	_, err := folders.Reader{R: t.node.store}.Verify(func(text string) { fail(0, "%s", text) })
	must(err)
	_, err = t.node.spool().Verify(func(f spool.Fault) { fail(0, "%s", f.Text) }, nil, catalog.Reader{R: t.node.store}.VisitBodyRefs)
	must(err)
}
