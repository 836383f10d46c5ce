package imap

import (
	"cmp"
	"hash/crc32"
	"iter"
	"slices"
	"strings"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapserver"

	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

// Limits of a view.
const (
	batchEntries = 256  // entries read at a time, so that no iterator stays open while writing to the client
	maxKeywords  = 1000 // keywords listed in a FLAGS response
)

// view is the state of the selected folder as last reported to the client. It uses eight bytes per message.
type view struct {
	folder      folders.FolderID
	uidValidity uint32
	readOnly    bool
	slots       []slot      // indexed by sequence number minus one
	uidNext     folders.UID // first UID not yet announced to the client
	changeSeq   uint64      // the folder's ChangeSeq at the last comparison
	needsResync bool        // compare all flags, because some that were reported may not have been stored
	hasExpunged bool        // some slots are marked expunged
	keywords    []string
}

func (v *view) ref() folders.Ref { return folders.Ref{ID: v.folder, UIDValidity: v.uidValidity} }

// slot is one message in a view.
type slot struct {
	uid   folders.UID
	flags flagDigest
}

// flagDigest is a hash of a message's flags and keywords, used to detect changes.
type flagDigest uint32

// expunged is the digest of a removed message. The message keeps its sequence number until an EXPUNGE response may
// be sent.
const expunged flagDigest = 0

func digestOf(m folders.FlagSet) flagDigest {
	var sum uint32
	for _, k := range m.Keywords {
		sum += crc32.ChecksumIEEE([]byte(strings.ToLower(k)))
	}
	return flagDigest(sum<<6 | 1<<5 | uint32(m.Flags))
}

// slotRange is the half-open range [from, to) of slot indexes.
type slotRange struct{ from, to int }

// index returns the index of the first slot whose UID is at least uid.
func (v *view) index(uid uint64) int {
	i, _ := slices.BinarySearchFunc(v.slots, uid, func(s slot, uid uint64) int { return cmp.Compare(uint64(s.uid), uid) })
	return i
}

// ranges converts a sequence or UID set to sorted, disjoint slot ranges. The cost does not depend on their width.
// outOfRange reports that a range of sequence numbers lies entirely past the last message.
func (v *view) ranges(set imap.NumSet) (ranges []slotRange, outOfRange bool) {
	count := uint64(len(v.slots))
	bounds := func(a, b uint32, star uint64) (uint64, uint64) {
		x, y := cmp.Or(uint64(a), star), cmp.Or(uint64(b), star)
		return min(x, y), max(x, y)
	}
	switch set := set.(type) {
	case imap.SeqSet:
		for _, r := range set {
			from, to := bounds(r.Start, r.Stop, count)
			outOfRange = outOfRange || from > count
			ranges = append(ranges, slotRange{int(min(max(from, 1)-1, count)), int(min(to, count))})
		}
	case imap.UIDSet:
		for i := 0; i < len(set) && count > 0; i++ {
			from, to := bounds(uint32(set[i].Start), uint32(set[i].Stop), uint64(v.slots[count-1].uid))
			ranges = append(ranges, slotRange{v.index(from), v.index(to + 1)})
		}
	}
	slices.SortFunc(ranges, func(a, b slotRange) int { return a.from - b.from })
	merged := ranges[:0]
	for _, r := range ranges {
		if n := len(merged); n > 0 && r.from <= merged[n-1].to {
			merged[n-1].to = max(merged[n-1].to, r.to)
		} else if r.from < r.to {
			merged = append(merged, r)
		}
	}
	return merged, outOfRange
}

// resolve is like ranges, but returns a BAD response for sequence numbers that are out of range.
func (v *view) resolve(set imap.NumSet) ([]slotRange, error) {
	ranges, outOfRange := v.ranges(set)
	if outOfRange {
		return nil, bad("invalid sequence number; the folder has %d messages", len(v.slots))
	}
	return ranges, nil
}

func (v *view) uids(ranges []slotRange) (uids []folders.UID) {
	for _, r := range ranges {
		for _, s := range v.slots[r.from:r.to] {
			uids = append(uids, s.uid)
		}
	}
	return uids
}

// entries yields the index and current folder entry of each slot in ranges. The entry is nil if the message has
// been removed. The loop body may block on the client. If the session ends, iteration stops and *err is set.
func (s *session) entries(ranges []slotRange, err *error) iter.Seq2[int, *folders.Entry] {
	return func(yield func(int, *folders.Entry) bool) {
		v := s.view
		var batch []folders.Entry
		for _, r := range ranges {
			for from := r.from; from < r.to; from += batchEntries {
				to := min(from+batchEntries, r.to)
				batch = slices.AppendSeq(batch[:0], s.mailbox.Entries(v.folder, folders.UIDRange{From: v.slots[from].uid, To: v.slots[to-1].uid}, err))
				for i, rest := from, batch; i < to; i++ {
					if *err = cmp.Or(*err, s.closeErr, s.ctx.Err()); *err != nil {
						return
					}
					for len(rest) > 0 && rest[0].UID < v.slots[i].uid {
						rest = rest[1:]
					}
					var e *folders.Entry
					if len(rest) > 0 && rest[0].UID == v.slots[i].uid {
						e = &rest[0]
					} else {
						v.slots[i].flags, v.hasExpunged = expunged, true
					}
					if !yield(i, e) {
						return
					}
				}
			}
		}
	}
}

// Select implements SELECT and EXAMINE. It reads the folder's entries but no messages.
func (s backend) Select(name string, o *imap.SelectOptions) (*imap.SelectData, error) {
	f, err := s.mailbox.FolderByName(name)
	if err != nil {
		return nil, s.toIMAPError(err)
	}
	v := &view{folder: f.ID, uidValidity: f.UIDValidity, readOnly: o.ReadOnly, uidNext: f.UIDNext, changeSeq: f.ChangeSeq, keywords: f.Keywords, slots: make([]slot, 0, max(f.Messages, 0))}
	data := &imap.SelectData{UIDNext: imap.UID(f.UIDNext), UIDValidity: f.UIDValidity}
	for e := range s.mailbox.Entries(f.ID, folders.UIDRange{From: 1, To: f.UIDNext - 1}, &err) {
		v.slots = append(v.slots, slot{e.UID, digestOf(e.FlagSet)})
		if data.FirstUnseenSeqNum == 0 && e.FlagSet.Flags&folders.Seen == 0 {
			data.FirstUnseenSeqNum = uint32(len(v.slots))
		}
	}
	if err != nil {
		return nil, s.toIMAPError(err)
	}
	s.view, data.NumMessages = v, uint32(len(v.slots))
	data.Flags, data.PermanentFlags = v.flags()
	return data, nil
}

func (s backend) Unselect() error {
	s.view = nil
	return nil
}

// Poll sends pending updates. go-imap calls it before the tagged response of a successful command.
func (s backend) Poll(_ *imapserver.UpdateWriter, expunge bool) error {
	s.sendUpdates(expunge)
	return nil
}

// sendUpdates sends untagged responses for changes to the selected folder. It sends EXPUNGE responses only if
// expunge is set, because they change sequence numbers (RFC 3501 section 7.4.1). After a read error, the next call
// sends the remaining updates.
func (s *session) sendUpdates(expunge bool) {
	v := s.view
	if v == nil {
		return
	}
	f, err := s.mailbox.Folder(v.folder)
	if mail.KindOf(err) == mail.NotFound { // a deleted folder appears empty while it is selected
		f, err, v.needsResync = folders.Folder{UIDNext: v.uidNext}, nil, true
	}
	changed := err == nil && (f.ChangeSeq != v.changeSeq || v.needsResync)
	if changed {
		err = s.syncFlags(&f)
	}
	if expunge && v.hasExpunged {
		s.sendExpunges()
	}
	if changed && err == nil {
		err = s.sendExists(&f)
	}
	if err == nil {
		v.changeSeq, v.needsResync = f.ChangeSeq, false
	} else if s.closeErr == nil && s.ctx.Err() == nil {
		s.logFailure(err)
	}
}

// syncFlags sends changed flags to the client, and marks removed messages as expunged.
func (s *session) syncFlags(f *folders.Folder) (err error) {
	v := s.view
	s.announceKeywords(f.Keywords)
	ranges := []slotRange{{0, len(v.slots)}}
	if !v.needsResync {
		ranges = nil
		for _, span := range f.ChangedSince(v.changeSeq) {
			ranges = append(ranges, slotRange{v.index(uint64(span.From)), v.index(uint64(span.To) + 1)})
		}
	}
	for i, e := range s.entries(ranges, &err) {
		if e != nil && digestOf(e.FlagSet) != v.slots[i].flags {
			s.sendFlags(i, e)
		}
	}
	return err
}

func (s *session) sendExpunges() {
	v, kept := s.view, 0
	for _, slot := range v.slots {
		if slot.flags == expunged {
			s.writeLine("* %d EXPUNGE", kept+1)
		} else {
			v.slots[kept] = slot
			kept++
		}
	}
	v.slots, v.hasExpunged = v.slots[:kept], false
}

func (s *session) sendExists(f *folders.Folder) (err error) {
	v, known := s.view, len(s.view.slots)
	for e := range s.mailbox.Entries(v.folder, folders.UIDRange{From: v.uidNext, To: f.UIDNext - 1}, &err) {
		v.slots, v.uidNext = append(v.slots, slot{e.UID, digestOf(e.FlagSet)}), e.UID+1
	}
	if len(v.slots) > known {
		s.writeLine("* %d EXISTS", len(v.slots))
	}
	return err
}
