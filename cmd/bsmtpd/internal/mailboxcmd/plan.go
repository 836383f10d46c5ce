package mailboxcmd

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/mailfile"
	"bsmtpd/mail"
	"bsmtpd/mail/mbox"
	"bsmtpd/spool/folders"
)

// Messages are identified by the digest of their content, which survives renames, moves and rewrites of an mbox
// file. The server keeps one record for each imported message. A plan pairs the records with the messages of the
// source, and uploads the messages that remain.

// plan lists what one pass of an import has to do.
type plan struct {
	listing *mailfile.Listing
	source  wire.ImportSource
	folders []*plannedFolder
	totals
	isOwnExport bool // the source is an export of this mailbox, and has nothing new
	merges      bool // the source is not the mailbox's first
	newUIDs     int  // uploads that are expected not to keep their UID

	// joined holds the records of several mbox messages that an earlier release may have imported as one, and the first
	// of those messages.
	joined map[*wire.ImportedMessage]*plannedMessage
}

type totals struct {
	uploads, updates, present, deleted int
	bytes                              int64 // of the uploads
}

type plannedFolder struct {
	*mailfile.Folder
	messages []*plannedMessage
	totals
	isOwnExport bool // the mailbox's folder has one of these messages under the same UIDVALIDITY and UID
}

type plannedMessage struct {
	*mailfile.Message
	digest     string
	copyNumber uint32
	action     action
	id         string // the queue ID of the imported message, if there is one
	lostUIDL   bool   // the message has or gets another UIDL than in the source
}

type action int

const (
	upload      action = iota
	update             // imported; its flags or folder have changed in the source
	keep               // imported and unchanged
	keepDeleted        // imported, and deleted here
)

func newPlan(listing *mailfile.Listing, parent string, records []wire.ImportedMessage) *plan {
	p := &plan{listing: listing, source: wire.ImportSource{Path: listing.Path, GUID: listing.GUID}}
	if len(listing.Folders) > 0 && listing.Folders[0].Name == folders.InboxName {
		p.source.UIDValidity = listing.Folders[0].UIDValidity
	}
	listing.Place(parent, hadWildcardsReplaced(listing, parent, records))
	for _, f := range listing.Folders {
		planned := &plannedFolder{Folder: f}
		for _, m := range f.Messages {
			planned.messages = append(planned.messages, &plannedMessage{Message: m, digest: hex.EncodeToString(m.SHA256[:])})
		}
		p.folders = append(p.folders, planned)
	}
	p.findJoined(records)
	return p
}

// findJoined sets p.joined. Such a record has the folder and From_ line of a message that starts a run, but the two
// have no counterpart with the same digest. All messages of the run are uploaded, even if the joined one was deleted,
// because its reader may never have seen them.
func (p *plan) findJoined(records []wire.ImportedMessage) {
	type key struct {
		folder  string
		nameCRC uint32
	}
	recorded, unmatched := map[string]bool{}, map[string]bool{}
	for _, r := range records {
		recorded[r.SHA256], unmatched[r.SHA256] = true, true
	}
	runs := map[key][]*plannedMessage{}
	p.each(func(f *plannedFolder, m *plannedMessage) {
		if delete(unmatched, m.digest); m.StartsRun && !recorded[m.digest] {
			k := key{f.Name, nameCRC(m.Message)}
			runs[k] = append(runs[k], m)
		}
	})
	p.joined = map[*wire.ImportedMessage]*plannedMessage{}
	for i, r := range records {
		if k := (key{r.Folder, r.NameCRC}); unmatched[r.SHA256] && len(runs[k]) > 0 {
			p.joined[&records[i]], runs[k] = runs[k][0], runs[k][1:]
		}
	}
}

// hadWildcardsReplaced reports whether an earlier release has imported the listing's messages, and replaced * and % in
// the names of their folders. The import must then keep those names. Otherwise every message would seem to have moved
// in the source, and would leave the folder in which the customer has put it.
func hadWildcardsReplaced(listing *mailfile.Listing, parent string, records []wire.ImportedMessage) bool {
	type location struct{ digest, folder string }
	votes := map[location]int{}
	current, replaced := listing.Names(parent, false), listing.Names(parent, true)
	for i, f := range listing.Folders {
		if current[i] == replaced[i] {
			continue
		}
		for _, m := range f.Messages {
			digest := hex.EncodeToString(m.SHA256[:])
			votes[location{digest, replaced[i]}]++
			votes[location{digest, current[i]}]--
		}
	}
	sum := 0
	for _, r := range records {
		sum += votes[location{r.SHA256, r.Folder}]
	}
	return sum > 0
}

func nameCRC(m *mailfile.Message) uint32 { return crc32.ChecksumIEEE([]byte(m.Name)) }

// each calls fn for every message of the source.
func (p *plan) each(fn func(*plannedFolder, *plannedMessage)) {
	for _, f := range p.folders {
		for _, m := range f.messages {
			fn(f, m)
		}
	}
}

// identify returns the number of the known source that the plan's source continues, or 0 if it appears to be
// another user's. The path alone does not decide, because a mailbox can be copied to another path, and one
// directory can be reused for the copies of several users.
func (p *plan) identify(known []wire.ImportSource, records []wire.ImportedMessage) int {
	type file struct {
		digest  string
		nameCRC uint32
	}
	files, digests, uidls := map[file]bool{}, map[string]bool{}, map[string]bool{}
	p.each(func(_ *plannedFolder, m *plannedMessage) {
		files[file{m.digest, nameCRC(m.Message)}], digests[m.digest], uidls[m.UIDL] = true, true, true
	})
	recorded, shared, reusesUIDL := map[int]int{}, map[int]int{}, map[int]bool{}
	for i, r := range records {
		// A From_ line is weak evidence, so it counts only for the same path.
		joined := p.joined[&records[i]] != nil && slices.ContainsFunc(known, func(s wire.ImportSource) bool { return s.Number == r.Source && s.Path == p.source.Path })
		if recorded[r.Source]++; joined || files[file{r.SHA256, r.NameCRC}] {
			shared[r.Source]++
		}
		if !joined && r.UIDL != "" && uidls[r.UIDL] && !digests[r.SHA256] {
			reusesUIDL[r.Source] = true
		}
	}
	for _, s := range known {
		// Mailboxes that were created in the same second have the same UIDVALIDITY, and copies of a skeleton also
		// have the same GUID. The same UIDL then names different messages.
		bothGUIDs, bothValidities := s.GUID != "" && p.source.GUID != "", s.UIDValidity != 0 && p.source.UIDValidity != 0
		differs := reusesUIDL[s.Number] || bothGUIDs && s.GUID != p.source.GUID || bothValidities && s.UIDValidity != p.source.UIDValidity
		// One shared message proves little, because it may have been delivered to every user.
		mostRecords, mostFiles := 2*shared[s.Number] > recorded[s.Number], 2*shared[s.Number] > len(files)
		var same bool
		switch {
		case bothGUIDs && s.GUID == p.source.GUID && !reusesUIDL[s.Number]:
			same = true
		case s.Path != p.source.Path:
			same = !differs && mostRecords && (mostFiles || bothValidities)
		case differs: // Dovecot may have rebuilt its files
			same = mostRecords && mostFiles
		default:
			same = bothValidities || mostRecords || mostFiles || recorded[s.Number] == 0 || len(files) == 0
		}
		if same {
			return s.Number
		}
	}
	return 0
}

// sharesUIDLs reports whether a POP3 client of the plan's source could mistake a message of another source for one
// that it has fetched. UIDLs normally derive from the UIDVALIDITY, so this includes mail that has left the source.
func (p *plan) sharesUIDLs(known []wire.ImportSource, records []wire.ImportedMessage) bool {
	digests := map[string]string{}
	p.each(func(_ *plannedFolder, m *plannedMessage) { digests[m.UIDL] = m.digest })
	return slices.ContainsFunc(known, func(s wire.ImportSource) bool {
		return s.Number != p.source.Number && s.UIDValidity != 0 && s.UIDValidity == p.source.UIDValidity
	}) || slices.ContainsFunc(records, func(r wire.ImportedMessage) bool {
		digest, ok := digests[r.UIDL]
		return ok && r.UIDL != "" && r.Source != p.source.Number && r.SHA256 != digest
	})
}

// match pairs messages with records, and sets their actions. With reimport, it ignores the records of deleted
// messages.
func (p *plan) match(records []wire.ImportedMessage, reimport bool) {
	type key struct {
		digest, folder string
		nameCRC        uint32
	}
	paired := make([]bool, len(records))
	pair := func(keyOf func(digest, folder string, nameCRC uint32) key, ownSource bool) {
		candidates := map[key][]int{}
		for _, deleted := range []bool{false, true} { // prefer messages that still exist
			for i, r := range records {
				if !paired[i] && r.Deleted == deleted && !(deleted && (reimport || !ownSource)) && ownSource == (r.Source == p.source.Number) {
					k := keyOf(r.SHA256, r.Folder, r.NameCRC)
					candidates[k] = append(candidates[k], i)
				}
			}
		}
		p.each(func(f *plannedFolder, m *plannedMessage) {
			if k := keyOf(m.digest, f.Name, nameCRC(m.Message)); m.action == upload && len(candidates[k]) > 0 {
				i := candidates[k][0]
				paired[i], candidates[k] = true, candidates[k][1:]
				m.pairWith(&records[i], f.Name, ownSource)
			}
		})
	}
	inFolder := func(digest, folder string, _ uint32) key { return key{digest: digest, folder: folder} }
	pair(func(digest, folder string, nameCRC uint32) key { return key{digest, folder, nameCRC} }, true)
	pair(inFolder, true)
	pair(func(digest, _ string, _ uint32) key { return key{digest: digest} }, true) // moved to another folder
	pair(inFolder, false)                                                           // merged from another source
	p.numberUploads(records)
}

func (m *plannedMessage) pairWith(r *wire.ImportedMessage, folder string, ownSource bool) {
	flags, _ := folders.ParseFlags(r.Flags) // the server has validated them
	m.lostUIDL = !r.Deleted && m.UIDL != "" && m.UIDL != r.UIDL
	switch m.copyNumber, m.id = r.Copy, r.ID; {
	case r.Deleted:
		m.action = keepDeleted
	case ownSource && (r.Folder != folder || !flags.Equal(m.Flags)):
		m.action = update
	default:
		m.action = keep
	}
}

// numberUploads gives each upload an unused copy number. It clears a UIDL that another message has had, because a
// POP3 client would never fetch the second message.
func (p *plan) numberUploads(records []wire.ImportedMessage) {
	nextCopy, usedUIDLs := map[string]uint32{}, map[string]bool{}
	for _, r := range records {
		nextCopy[r.SHA256], usedUIDLs[r.UIDL] = max(nextCopy[r.SHA256], r.Copy+1), true
	}
	p.each(func(_ *plannedFolder, m *plannedMessage) {
		if m.action != upload {
			return
		}
		if m.copyNumber = nextCopy[m.digest]; m.UIDL != "" && usedUIDLs[m.UIDL] {
			m.UIDL, m.lostUIDL = "", true
		}
		nextCopy[m.digest], usedUIDLs[m.UIDL] = m.copyNumber+1, true
	})
}

// count computes the totals.
func (p *plan) count() {
	p.each(func(f *plannedFolder, m *plannedMessage) {
		for _, t := range []*totals{&p.totals, &f.totals} {
			switch m.action {
			case upload:
				t.uploads, t.bytes = t.uploads+1, t.bytes+m.Size
			case update:
				t.updates, t.present = t.updates+1, t.present+1
			case keep:
				t.present++
			case keepDeleted:
				t.deleted++
			}
		}
	})
	p.isOwnExport = p.source.Number == 0 && p.uploads == 0 && slices.ContainsFunc(p.folders, func(f *plannedFolder) bool { return f.isOwnExport })
}

// matchUnrecorded finds the messages that are in the mailbox although no record was paired with them, as when the
// source is an export of this mailbox. Such a message has the same folder, UIDVALIDITY, UID and content.
func (im *importer) matchUnrecorded(ctx context.Context, p *plan, existing []wire.IndexedFolder) error {
	pairedIDs := map[string]bool{}
	p.each(func(_ *plannedFolder, m *plannedMessage) { pairedIDs[m.id] = true })
	for _, f := range p.folders {
		i := slices.IndexFunc(existing, func(e wire.IndexedFolder) bool { return e.Name == f.Name && e.UIDValidity == f.UIDValidity })
		if i < 0 || p.source.Number != 0 && !slices.ContainsFunc(f.messages, func(m *plannedMessage) bool { return m.action == upload }) {
			continue
		}
		stored, usedUIDLs := map[uint32]wire.IndexedMessage{}, map[string]bool{}
		for e, err := range im.client.FolderIndex(ctx, im.login, existing[i].ID) {
			if err != nil {
				return err
			}
			stored[e.UID], usedUIDLs[e.UIDL] = e, true
		}
		for _, m := range f.messages {
			e, ok := stored[m.UID]
			if ok && m.action == upload && !pairedIDs[e.ID] {
				same, err := im.hasDigest(ctx, client.MailRef{Login: im.login, Folder: existing[i].ID, UID: int64(e.UID)}, m.SHA256)
				if err != nil {
					return fmt.Errorf("compare %s with the mailbox: %w", m.Location, err)
				}
				if same {
					m.action, m.id, m.lostUIDL, f.isOwnExport = keep, e.ID, false, true
				}
			}
			if m.action == upload && usedUIDLs[m.UIDL] {
				m.UIDL, m.lostUIDL = "", true
			}
			f.isOwnExport = f.isOwnExport || ok && m.id == e.ID && p.source.Number == 0
		}
	}
	return nil
}

// hasDigest reports whether a stored message exists and has a digest, either as it is or after an export to mbox.
func (im *importer) hasDigest(ctx context.Context, place client.MailRef, want [sha256.Size]byte) (bool, error) {
	body, err := im.client.MailSource(ctx, place)
	if mail.KindOf(err) == mail.NotFound {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer body.Close()
	plain := sha256.New()
	exported, err := mbox.Digest(io.TeeReader(body, plain), folders.MaxImportBytes)
	return exported == want || [sha256.Size]byte(plain.Sum(nil)) == want, err
}
