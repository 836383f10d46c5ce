package folders

import (
	"math"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// FolderID identifies a folder within an account, regardless of its name. IDs are never reused.
type FolderID uint32

// The folders that every account has. They cannot be renamed or removed.
const (
	Inbox   FolderID = 1 // receives the new mail for the account's mailbox
	Waiting FolderID = 2 // shows the mail queued for push; nothing can be added to it
)

// The names of the Inbox and Waiting folders.
const (
	InboxName   = "INBOX"
	WaitingName = "Waiting"
)

// UID identifies a message within its folder. UIDs ascend from 1 and are never reused (RFC 3501 section 2.3.1.1).
type UID uint32

// MaxUID is greater than every UID that is assigned.
const MaxUID UID = math.MaxUint32

// SpecialUse is a folder's special-use attribute (RFC 6154). It is also the initial name of the default folder for
// that use.
type SpecialUse string

// The supported special uses.
const (
	Archive SpecialUse = "Archive"
	Drafts  SpecialUse = "Drafts"
	Junk    SpecialUse = "Junk"
	Sent    SpecialUse = "Sent"
	Trash   SpecialUse = "Trash"
)

// specialUses returns all supported special uses.
func specialUses() []SpecialUse { return []SpecialUse{Drafts, Sent, Archive, Junk, Trash} }

// Mailbox is the per-account record that holds folder counters and subscriptions.
type Mailbox struct {
	AccountCreated  mail.Time `cbor:"1,keyasint"` // creation time of the account
	LastFolderID    FolderID  `cbor:"2,keyasint"`
	LastUIDValidity uint32    `cbor:"3,keyasint"`           // the most recently assigned UIDVALIDITY
	Subscribed      []string  `cbor:"4,keyasint,omitempty"` // sorted folder names; the folders need not exist
}

// Folder is the record of one folder.
type Folder struct {
	ID FolderID `cbor:"-"`

	Name        string     `cbor:"1,keyasint"` // full path, such as "Customers/Jansen"; the parents need not exist
	SpecialUse  SpecialUse `cbor:"2,keyasint,omitempty"`
	UIDValidity uint32     `cbor:"3,keyasint"`           // never reused within the account
	UIDNext     UID        `cbor:"4,keyasint"`           // the next UID to assign
	UIDOffset   uint32     `cbor:"5,keyasint,omitempty"` // the part of uidEpoch.UIDOffset that is included in UIDNext or predates the folder

	Messages int64    `cbor:"6,keyasint,omitempty"`
	Unseen   int64    `cbor:"7,keyasint,omitempty"`
	Keywords []string `cbor:"8,keyasint,omitempty"` // keywords that its messages have or once had

	// ChangeSeq counts the commands that have changed entries. For each of the most recent ones, ChangeLog holds a
	// pair: the lowest and the highest UID that it changed.
	ChangeSeq uint64 `cbor:"9,keyasint,omitempty"`
	ChangeLog []UID  `cbor:"10,keyasint,omitempty"`
}

// maxChangeLog is the number of changes that Folder.ChangeLog retains.
const maxChangeLog = 16

// UIDRange is an inclusive range of UIDs.
type UIDRange struct{ From, To UID }

// ChangedSince returns the ranges in which entries may have been added, removed or changed since ChangeSeq was seq.
// The ranges are sorted, disjoint and below UIDNext. If seq is older than the change log, the result covers the
// whole folder.
func (f *Folder) ChangedSince(seq uint64) []UIDRange {
	behind := f.ChangeSeq - seq
	if behind > uint64(len(f.ChangeLog)/2) {
		return []UIDRange{{1, f.UIDNext - 1}}
	}
	var ranges, merged []UIDRange
	for recent := f.ChangeLog[len(f.ChangeLog)-2*int(behind):]; len(recent) > 0; recent = recent[2:] {
		ranges = append(ranges, UIDRange{recent[0], recent[1]})
	}
	slices.SortFunc(ranges, func(a, b UIDRange) int { return int(int64(a.From) - int64(b.From)) })
	for _, r := range ranges {
		if n := len(merged); n > 0 && r.From <= merged[n-1].To+1 {
			merged[n-1].To = max(merged[n-1].To, r.To)
		} else {
			merged = append(merged, r)
		}
	}
	return merged
}

// recordChange adds one command's changed range to the change log.
func (f *Folder) recordChange(r UIDRange) {
	f.ChangeSeq++
	f.ChangeLog = append(f.ChangeLog, r.From, r.To)
	f.ChangeLog = f.ChangeLog[max(0, len(f.ChangeLog)-2*maxChangeLog):]
}

// Flags is a set of permanent IMAP system flags (RFC 3501 section 2.3.2).
type Flags uint8

// The system flags. The values are stored and must not change.
const (
	Seen Flags = 1 << iota
	Answered
	Flagged
	Deleted
	Draft
)

// FlagSet holds the system flags and keywords of a message.
type FlagSet struct {
	Flags    Flags    `cbor:"1,keyasint,omitempty"`
	Keywords []string `cbor:"2,keyasint,omitempty"` // unique, ignoring case
}

// HasKeyword reports whether s contains keyword, ignoring case.
func (s *FlagSet) HasKeyword(keyword string) bool { return keywordIndex(s.Keywords, keyword) >= 0 }

func keywordIndex(keywords []string, keyword string) int {
	return slices.IndexFunc(keywords, func(k string) bool { return strings.EqualFold(k, keyword) })
}

// Entry is one recipient's copy of a message in a folder.
type Entry struct {
	UID UID `cbor:"-"`

	ID      mail.ID      `cbor:"1,keyasint"`
	To      mail.Address `cbor:"2,keyasint"`
	Date    mail.Time    `cbor:"3,keyasint"` // internal date: the arrival time, or the date given in Append
	FlagSet FlagSet      `cbor:"4,keyasint,omitzero"`

	// AutoFiled means that the filter put the copy in Junk, and the customer has not moved it. POP3 lists such a copy.
	AutoFiled bool `cbor:"5,keyasint,omitempty"`
}

// Copy identifies one recipient's copy of a message within an account.
type Copy struct {
	ID     mail.ID      `cbor:"1,keyasint"`
	To     mail.Address `cbor:"2,keyasint"`
	Queued bool         `cbor:"3,keyasint,omitempty"` // in the account queue rather than the mailbox
}

// Item returns the spool location of the copy's message.
func (c Copy) Item(login mail.Login) spool.Item {
	if c.Queued {
		return spool.Item{Queue: spool.AccountQueue(login), ID: c.ID}
	}
	return spool.Item{Queue: spool.MailboxQueue(login), ID: c.ID}
}

// Copy returns the copy to which e refers, given the folder that contains e.
func (e *Entry) Copy(folderID FolderID) Copy {
	return Copy{ID: e.ID, To: e.To, Queued: folderID == Waiting}
}

// entryRef points from a message to the folder entry for one of its recipients.
type entryRef struct {
	To     mail.Address `cbor:"1,keyasint"`
	Folder FolderID     `cbor:"2,keyasint"`
	UID    UID          `cbor:"3,keyasint"`

	// Held saves the entry while the message is on hold. During that time the entry is in no folder and has no UID.
	Held *Entry `cbor:"4,keyasint,omitempty"`
}

// IsPlaceholder reports whether to is the dummy recipient of a message stored by Append.
func IsPlaceholder(to mail.Address) bool {
	return strings.HasSuffix(string(to), spool.PlaceholderDomain)
}
