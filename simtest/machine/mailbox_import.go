package machine

import (
	"maps"
	"slices"
	"strings"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

// This file generates and models the commands of a mailbox import.

// importState is the model of one account's import records.
type importState struct {
	sources  int
	links    []*importLink // in the order of their folder IDs
	messages map[folders.ImportKey]*importedMessage
}

// importLink ties a folder, which may have been deleted, to a source's folder.
type importLink struct {
	folder      folders.FolderID
	source      int
	name        string
	uidValidity uint32      // 0 unless it was taken over
	final       bool        // no UIDVALIDITY can be taken over any more
	lastUID     folders.UID // the highest UID that was kept
	reserved    folders.UID
}

type importedMessage struct {
	source int
	folder string
	flags  folders.FlagSet
	copy   copyKey
}

// importUIDGap separates a source's UIDs from those assigned here.
const importUIDGap = 100_000

func (s *importState) link(id folders.FolderID) *importLink {
	if i := slices.IndexFunc(s.links, func(l *importLink) bool { return l.folder == id }); i >= 0 {
		return s.links[i]
	}
	return nil
}

func (s *importState) isRenumbered(id folders.FolderID) bool {
	link := s.link(id)
	return link != nil && link.uidValidity != 0
}

// isStale reports whether a selection lacks the UIDVALIDITY that its folder requires.
func (mb *mailboxState) isStale(s folders.Selection) bool {
	if f := mb.folders[s.Folder]; f == nil || s.UIDValidity != 0 {
		return f != nil && s.UIDValidity != f.uidValidity
	}
	return mb.imports.isRenumbered(s.Folder)
}

func (g *mailboxGenerator) importCommand(login mail.Login) proposal {
	g.seq++
	link := &importLink{folder: folders.FolderID(1 + g.rng.IntN(8)), source: 1 + g.rng.IntN(2), name: pick(g.rng, folderNames...)}
	if mb := g.folders.mailboxes[login]; mb != nil && len(mb.imports.links) > 0 && g.rng.IntN(4) > 0 {
		link = pick(g.rng, mb.imports.links...)
	}
	uid := folders.SourceUID{UIDValidity: link.uidValidity, UID: link.lastUID + folders.UID(g.rng.IntN(3))}
	key := folders.ImportKey{Copy: uint32(g.rng.IntN(4))}
	switch n := g.rng.IntN(10); {
	case n == 0 && g.rng.IntN(3) == 0:
		return proposal{payload: folders.StartExport{Login: login, Path: pick(g.rng, "", "/export", "/export"), By: "op"}}
	case n == 0:
		return proposal{payload: folders.StartImport{Login: login, Number: g.rng.IntN(2), Source: folders.ImportSource{Path: "/mail"}, Merge: g.rng.IntN(2) == 0, By: "op"}}
	case n < 4:
		if uid.UIDValidity == 0 {
			uid.UIDValidity = pick(g.rng, 0, uint32(g.seq), uint32(g.seq))
		}
		return proposal{payload: folders.ImportFolder{Login: login, Source: link.source, Name: link.name, UIDValidity: uid.UIDValidity,
			UIDNext: link.lastUID + folders.UID(1+g.rng.IntN(5)), Subscribe: g.rng.IntN(2) == 0, Complete: g.rng.IntN(3) == 0}}
	case n < 8:
		p := g.appendCommand(login)
		a := p.payload.(folders.Append)
		a.Folder = link.folder
		return proposal{folders.ImportMessage{Append: a, Key: key, Source: link.source, FolderName: pick(g.rng, "a", "b"), UID: uid}, p.body}
	}
	return proposal{payload: folders.UpdateImported{Login: login, Key: key, Folder: link.folder, FolderName: pick(g.rng, "a", "b"), UID: uid, FlagSet: g.randomFlags()}}
}

// applyImport applies an import command to the model.
func (m *mailboxModel) applyImport(index uint64, p proposal, r machine.Reply) {
	switch cmd := p.payload.(type) {
	case folders.StartImport:
		m.folders.withMailbox(cmd.Login, r, func(mb *mailboxState) {
			s := &mb.imports
			if !expectRejection(r, rejectIf(cmd.Number > s.sources, mail.Invalid), rejectIf(cmd.Number == 0 && s.sources > 0 && !cmd.Merge, mail.Conflict)) && cmd.Number == 0 {
				s.sources++
			}
		})
	case folders.StartExport:
		expectRejection(r, rejectIf(cmd.Path == "", mail.Invalid))
	case folders.ImportFolder:
		m.folders.withMailbox(cmd.Login, r, func(mb *mailboxState) { mb.importFolder(cmd, r) })
	case folders.ImportMessage:
		m.folders.withMailbox(cmd.Append.Login, r, func(mb *mailboxState) {
			if mb.imports.messages[cmd.Key] != nil {
				expectErr(r.Err, true, mail.Exists)
				return
			}
			if r.Err == nil {
				mb.claimUID(cmd.Append.Folder, cmd.Source, cmd.UID)
			}
			if k, ok := m.append(mb, index, cmd.Append, p.body, r); ok {
				if mb.imports.messages == nil {
					mb.imports.messages = map[folders.ImportKey]*importedMessage{}
				}
				mb.imports.messages[cmd.Key] = &importedMessage{cmd.Source, cmd.FolderName, cmd.Append.FlagSet, k}
			}
		})
	case folders.UpdateImported:
		m.folders.withMailbox(cmd.Login, r, func(mb *mailboxState) { mb.updateImported(cmd, r) })
	}
}

func (mb *mailboxState) importFolder(cmd folders.ImportFolder, r machine.Reply) {
	id, wasDeleted := mb.folderID(cmd.Name), false
	for _, l := range mb.imports.links {
		if l.source == cmd.Source && l.name == cmd.Name {
			if mb.folders[l.folder] != nil {
				id = l.folder
			} else {
				wasDeleted = true
			}
		}
	}
	if expectRejection(r, rejectIf(id == folders.Waiting, mail.Denied), rejectIf(strings.Contains(cmd.Name, "//"), mail.Invalid)) {
		return
	}
	if id == 0 {
		mb.create(cmd.Name)
		id = mb.lastID
	}
	f, link := mb.folders[id], mb.imports.link(id)
	if link == nil {
		link = &importLink{folder: id, source: cmd.Source, name: cmd.Name, final: wasDeleted}
		mb.imports.links = append(mb.imports.links, link)
		slices.SortFunc(mb.imports.links, func(a, b *importLink) int { return int(a.folder) - int(b.folder) })
		if cmd.Subscribe {
			mb.subscribed[f.name] = true
		}
	}
	visible := slices.DeleteFunc(slices.Collect(maps.Values(mb.entries)), func(e *folderEntry) bool { return e.folder != id || e.hidden })
	if link.source == cmd.Source && !link.final && cmd.UIDValidity != 0 && (cmd.Source == 1 || len(visible) == 0) {
		link.final, link.uidValidity, link.reserved = true, cmd.UIDValidity, cmd.UIDNext
		f.uidValidity, f.firstOwnUID, f.snapshots = 0, cmd.UIDNext+importUIDGap, nil // it gets an interim UIDVALIDITY
		if len(visible) == 0 {
			f.uidNext = 1
		}
		slices.SortFunc(visible, func(a, b *folderEntry) int { return int(a.uid) - int(b.uid) })
		for _, e := range visible {
			e.uid = f.nextUID()
		}
	}
	expected := folders.ImportFolderResult{Folder: id, KeepsUIDs: link.source == cmd.Source && cmd.UIDValidity != 0 && link.uidValidity == cmd.UIDValidity}
	if got := mustResult[folders.ImportFolderResult](r); got != expected {
		fail(0, "%+v was answered with %+v; expected %+v", cmd, got, expected)
	}
	if expected.KeepsUIDs {
		if f.firstOwnUID = max(f.firstOwnUID, cmd.UIDNext+importUIDGap); cmd.Complete {
			link.reserved, f.uidNext, f.uidValidity = 0, max(f.uidNext, cmd.UIDNext), cmd.UIDValidity
		}
	}
}

// claimUID makes the next entry of a folder keep its UID, unless that UID could have been seen or skipped.
func (mb *mailboxState) claimUID(id folders.FolderID, source int, want folders.SourceUID) {
	f, link := mb.folders[id], mb.imports.link(id)
	if f != nil && link != nil && link.source == source && want.UIDValidity != 0 && link.uidValidity == want.UIDValidity &&
		want.UID > link.lastUID && (want.UID >= f.uidNext || want.UID < link.reserved) {
		f.keepUID, link.lastUID = want.UID, want.UID
	}
}

func (mb *mailboxState) updateImported(cmd folders.UpdateImported, r machine.Reply) {
	record := mb.imports.messages[cmd.Key]
	if record == nil {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	e := mb.entries[record.copy]
	visible := e != nil && !e.hidden
	moves := visible && record.folder != cmd.FolderName && e.folder != cmd.Folder
	if expectRejection(r, rejectIf(moves && cmd.Folder == folders.Waiting, mail.Denied), rejectIf(moves && mb.folders[cmd.Folder] == nil, mail.NotFound)) {
		return
	}
	if visible {
		e.flags = e.flags.With(folders.FlagsClear, record.flags.With(folders.FlagsClear, cmd.FlagSet)).With(folders.FlagsAdd, cmd.FlagSet.With(folders.FlagsClear, record.flags))
	}
	if moves {
		mb.claimUID(cmd.Folder, record.source, cmd.UID)
		mb.addEntry(record.copy, cmd.Folder, e.flags, e.date)
	}
	record.folder, record.flags = cmd.FolderName, cmd.FlagSet
}
