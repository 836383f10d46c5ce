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

// Bounds of a view.
const (
	batchEntries = 256  // that are read at a time: rows are not held while a client is waited for
	maxKeywords  = 1000 // that a client is told of by FLAGS
)

// view is what a client has been told of the selected folder. It takes eight bytes for a message.
type view struct {
	folder      folders.FolderID
	readOnly    bool
	slots       []slot      // by sequence number, less one
	uidNext     folders.UID // messages from here on are news
	changeSeq   uint64      // of the folder, when it was last compared
	needsResync bool        // he was told of marks that may not have been stored: all are to be compared
	hasExpunged bool        // some slots are gone
	keywords    []string
}

type slot struct {
	uid   folders.UID
	flags flagDigest
}

// flagDigest tells whether marks are others than they were.
type flagDigest uint32

// expunged is the digest of a message that has left. It keeps its number until the client may be told.
const expunged flagDigest = 0

func digestOf(m folders.FlagSet) flagDigest {
	var sum uint32
	for _, k := range m.Keywords {
		sum += crc32.ChecksumIEEE([]byte(strings.ToLower(k)))
	}
	return flagDigest(sum<<6 | 1<<5 | uint32(m.Flags))
}

// slotRange is slots that stand together; to is behind the last.
type slotRange struct{ from, to int }

// index is that of the first slot whose number is not less.
func (v *view) index(uid uint64) int {
	i, _ := slices.BinarySearchFunc(v.slots, uid, func(s slot, uid uint64) int { return cmp.Compare(uint64(s.uid), uid) })
	return i
}

// ranges are the slots of a set, in order and each once. It costs the same however wide its ranges are.
// beyond reports a range of sequence numbers that are all too great.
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

// resolve are the slots that a command is about.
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

// entries gives slots with their entries as they are now; nil for one that is gone. Its loop may wait for
// the client, and ends with an error when the session is over.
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

// Select reads the entries of a folder, and no message.
func (s backend) Select(name string, o *imap.SelectOptions) (*imap.SelectData, error) {
	f, err := s.mailbox.FolderByName(name)
	if err != nil {
		return nil, s.toIMAPError(err)
	}
	v := &view{folder: f.ID, readOnly: o.ReadOnly, uidNext: f.UIDNext, changeSeq: f.ChangeSeq, keywords: f.Keywords, slots: make([]slot, 0, max(f.Messages, 0))}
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

// Poll is called before the last line of a command that went well.
func (s backend) Poll(_ *imapserver.UpdateWriter, expunge bool) error {
	s.sendUpdates(expunge)
	return nil
}

// sendUpdates tells the client what has changed in his folder; expunge: also what has left, which changes
// sequence numbers (RFC 3501 section 7.4.1). What cannot be read now he is told the next time.
func (s *session) sendUpdates(expunge bool) {
	v := s.view
	if v == nil {
		return
	}
	f, err := s.mailbox.Folder(v.folder)
	if mail.KindOf(err) == mail.NotFound { // to who has it open, a folder that was removed is empty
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

// syncFlags tells of other marks, and notes which messages are gone.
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
