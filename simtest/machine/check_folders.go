package machine

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// folderSnapshot is the content of a folder at one point, as a mail client would have seen it.
type folderSnapshot struct {
	changeSeq uint64
	entries   map[folders.UID]entrySnapshot
}

// entrySnapshot is a folder entry in comparable form.
type entrySnapshot struct {
	key      copyKey
	flags    folders.Flags
	keywords string
}

func snapshotEntry(k copyKey, m folders.FlagSet) entrySnapshot {
	if len(m.Keywords) == 0 {
		return entrySnapshot{key: k, flags: m.Flags}
	}
	return entrySnapshot{k, m.Flags, strings.Join(slices.Sorted(slices.Values(m.Keywords)), " ")}
}

// maxFolderSnapshots limits the snapshots kept per folder. It exceeds the length of a folder's change log.
const maxFolderSnapshots = 20

// syncFolders compares the stored folders with the model, and copies newly assigned UIDs into the model. It runs
// after every log entry.
func (m *mailboxModel) syncFolders(node *replica) {
	for _, login := range logins {
		mb := m.folders.mailboxes[login]
		if mb == nil {
			continue
		}
		r := folders.Reader{R: node.store}
		all, err := r.Folders(login)
		if must(err); len(all) != len(mb.folders) {
			fail(0, "%s has %d folders, and must have %d", login, len(all), len(mb.folders))
		}
		seen := map[copyKey]bool{}
		for i := range all {
			mb.syncFolder(r, login, &all[i], seen)
		}
		if offered := m.spool.visibleCopies(login); mb.indexed && len(seen) != len(offered) {
			fail(1, "MAIL IS OUT OF SIGHT: the folders of %s show %d of %d copies", login, len(seen), len(offered))
		}
		maps.DeleteFunc(mb.entries, func(k copyKey, e *folderEntry) bool { return !seen[k] && !e.inQueue && !e.hidden })
	}
}

// syncFolder compares one folder with the model, and adds its copies to seen.
func (mb *mailboxState) syncFolder(r folders.Reader, login mail.Login, rec *folders.Folder, seen map[copyKey]bool) {
	f := mb.folders[rec.ID]
	if f == nil || f.name != rec.Name || rec.UIDNext < f.uidNext || f.uidValidity != rec.UIDValidity && (f.uidValidity != 0 || rec.UIDValidity <= mb.maxUIDValidity) {
		fail(0, "a folder of %s is %+v, and must be %+v", login, rec, f)
	}
	f.uidValidity, mb.maxUIDValidity = rec.UIDValidity, max(mb.maxUIDValidity, rec.UIDValidity)
	snapshot, unseen := folderSnapshot{rec.ChangeSeq, map[folders.UID]entrySnapshot{}}, int64(0)
	var err error
	for e := range r.Entries(login, rec.ID, folders.UIDRange{From: 1, To: folders.MaxUID}, &err) {
		k := copyKey{e.ID, e.Copy(rec.ID).Item(login).Queue, e.To}
		expected := mb.entries[k]
		if expected == nil && !mb.indexed {
			expected = &folderEntry{folder: defaultFolder(k), inQueue: true}
			mb.entries[k] = expected
		}
		if expected != nil && expected.wasAbsent && (expected.folder != rec.ID || expected.uid != e.UID) {
			if expected.uid, expected.hidden = 0, false; rec.ID == defaultFolder(k) { // the copy may have been removed and added again
				expected.folder, expected.flags, expected.date = rec.ID, e.FlagSet, e.Date
			}
		}
		if expected != nil && expected.uid == 0 && e.UID >= f.uidNext {
			expected.uid = e.UID
		}
		if expected != nil && expected.date == 0 {
			expected.date = e.Date
		}
		if expected == nil || expected.hidden || expected.date != e.Date || seen[k] || expected.folder != rec.ID || expected.uid != e.UID || e.UID >= rec.UIDNext || snapshotEntry(k, expected.flags) != snapshotEntry(k, e.FlagSet) {
			fail(0, "folder %q of %s, whose numbers were below %d, has %+v; of that copy the model says %+v", rec.Name, login, f.uidNext, e, expected)
		}
		expected.wasAbsent = expected.wasAbsent && !mb.indexed
		seen[k], snapshot.entries[e.UID] = true, snapshotEntry(k, e.FlagSet)
		if e.FlagSet.Flags&folders.Seen == 0 {
			unseen++
		}
	}
	if must(err); rec.Messages != int64(len(snapshot.entries)) || rec.Unseen != unseen {
		fail(0, "folder %+v of %s has %d messages, %d unseen", rec, login, len(snapshot.entries), unseen)
	}
	f.uidNext = rec.UIDNext
	f.checkChanges(rec, snapshot)
}

// checkChanges checks that, for each earlier snapshot, Folder.ChangedSince covers every UID that has changed. It
// then saves the new snapshot.
func (f *folder) checkChanges(rec *folders.Folder, snapshot folderSnapshot) {
	if n := len(f.snapshots); n > 0 && f.snapshots[n-1].changeSeq == snapshot.changeSeq && maps.Equal(f.snapshots[n-1].entries, snapshot.entries) {
		return
	}
	for _, prev := range f.snapshots {
		spans := rec.ChangedSince(prev.changeSeq)
		for _, entries := range []map[folders.UID]entrySnapshot{prev.entries, snapshot.entries} {
			for _, uid := range slices.Sorted(maps.Keys(entries)) {
				if prev.entries[uid] != snapshot.entries[uid] && !slices.ContainsFunc(spans, func(s folders.UIDRange) bool { return s.From <= uid && uid <= s.To }) {
					fail(0, "number %d of folder %+v is another since change %d, and not in %v", uid, rec, prev.changeSeq, spans)
				}
			}
		}
	}
	f.snapshots = append(f.snapshots[max(0, len(f.snapshots)-maxFolderSnapshots):], snapshot)
}

// checkFolders checks each account's indexing state and subscriptions. An account that has never opened its
// folders, or whose folders were removed with it, must have no folder records.
func (m *folderModel) checkFolders(node *replica) {
	r := folders.Reader{R: node.store}
	for _, login := range logins {
		mb := m.mailboxes[login]
		if mb == nil {
			if records := node.dumpFolderRecords(login); records != "" {
				fail(0, "%s has no folders, and the rows %q", login, records)
			}
			continue
		}
		indexed, err := r.IsIndexed(login, m.createdAt[login])
		must(err)
		b, err := r.Mailbox(login)
		if must(err); indexed != mb.indexed || !slices.Equal(b.Subscribed, slices.Sorted(maps.Keys(mb.subscribed))) {
			fail(0, "the box of %s is %+v, sorted: %v; the model says %v and %v", login, b, indexed, mb.subscribed, mb.indexed)
		}
	}
}

// verify runs the checks of "bsmtpd spool verify", including those of the bodies' reference counts.
func (sim *simulation) verify() {
	_, err := folders.Reader{R: sim.node.store}.Verify(func(text string) { fail(0, "%s", text) })
	must(err)
	_, err = sim.node.spool().Verify(func(f spool.Inconsistency) { fail(0, "%s", f.Text) }, nil, machine.BodyRefs(sim.node.store))
	must(err)
}

// dumpFolderRecords returns the raw keys and values of an account's folder records, concatenated.
func (r *replica) dumpFolderRecords(login mail.Login) string {
	var all strings.Builder
	var err error
	for _, kind := range "bfepsmri" {
		prefix := fmt.Appendf(nil, "C%c/%s\x00", kind, login)
		for k, v := range r.Scan(prefix, kv.PrefixEnd(prefix), &err) {
			all.Write(k)
			all.Write(v)
		}
	}
	must(err)
	return all.String()
}
