package folders

import (
	"math"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// FolderID names a folder of an account whatever it is called. None is used twice.
type FolderID uint32

// The folders that every account has. They cannot be renamed or removed.
const (
	Inbox   FolderID = 1 // where mail arrives that is kept for the account
	Waiting FolderID = 2 // the queue: what waits to be pushed. Nothing can be put there
)

// Their names.
const (
	InboxName   = "INBOX"
	WaitingName = "Waiting"
)

// UID is the number of a message in its folder. Numbers ascend from 1, and none is used twice
// (RFC 3501 section 2.3.1.1).
type UID uint32

// MaxUID is above every number that is given out.
const MaxUID UID = math.MaxUint32

// SpecialUse is what mail programs keep in a folder (RFC 6154), which has that name at first.
type SpecialUse string

// The uses.
const (
	Archive SpecialUse = "Archive"
	Drafts  SpecialUse = "Drafts"
	Junk    SpecialUse = "Junk"
	Sent    SpecialUse = "Sent"
	Trash   SpecialUse = "Trash"
)

// specialUses are all of them.
func specialUses() []SpecialUse { return []SpecialUse{Drafts, Sent, Archive, Junk, Trash} }

// Mailbox is what an account has beside its folders.
type Mailbox struct {
	AccountCreated  mail.Time `cbor:"1,keyasint"` // when its account was made
	LastFolderID    FolderID  `cbor:"2,keyasint"`
	LastUIDValidity uint32    `cbor:"3,keyasint"`           // the last that a folder got
	Subscribed      []string  `cbor:"4,keyasint,omitempty"` // names, sorted; there need not be such a folder
}

// Folder is the row of one.
type Folder struct {
	ID FolderID `cbor:"-"`

	Name        string     `cbor:"1,keyasint"` // with those above it: "Customers/Jansen". These need not be there
	SpecialUse  SpecialUse `cbor:"2,keyasint,omitempty"`
	UIDValidity uint32     `cbor:"3,keyasint"`           // UIDVALIDITY: no folder of the account had it before
	UIDNext     UID        `cbor:"4,keyasint"`           // UIDNEXT
	UIDOffset   uint32     `cbor:"5,keyasint,omitempty"` // so much of era.Ahead is in Next, or was there before the folder

	Messages int64    `cbor:"6,keyasint,omitempty"`
	Unseen   int64    `cbor:"7,keyasint,omitempty"`
	Keywords []string `cbor:"8,keyasint,omitempty"` // that its messages have, or had

	// ChangeSeq counts the commands that have changed entries. Of the last of them Recent has the least
	// and the greatest number that each has touched.
	ChangeSeq uint64 `cbor:"9,keyasint,omitempty"`
	ChangeLog []UID  `cbor:"10,keyasint,omitempty"`
}

// maxChangeLog is of how many changes a folder knows where they were.
const maxChangeLog = 16

// UIDRange is the numbers from one to another, both included.
type UIDRange struct{ From, To UID }

// ChangedSince says where entries may have come, gone or changed since the folder had so many Changes: in
// order, and without overlap. Whoever is far behind gets all of the folder. No span reaches Next.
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

// recordChange counts a command that has changed entries.
func (f *Folder) recordChange(r UIDRange) {
	f.ChangeSeq++
	f.ChangeLog = append(f.ChangeLog, r.From, r.To)
	f.ChangeLog = f.ChangeLog[max(0, len(f.ChangeLog)-2*maxChangeLog):]
}

// Flags are those of RFC 3501 section 2.3.2 that stay.
type Flags uint8

// The flags; numbers are stored, never change them.
const (
	Seen Flags = 1 << iota
	Answered
	Flagged
	Deleted
	Draft
)

// FlagSet are what a customer has noted of a message.
type FlagSet struct {
	Flags    Flags    `cbor:"1,keyasint,omitempty"`
	Keywords []string `cbor:"2,keyasint,omitempty"` // each once, whatever its case
}

// HasKeyword reports a keyword.
func (s *FlagSet) HasKeyword(keyword string) bool { return keywordIndex(s.Keywords, keyword) >= 0 }

func keywordIndex(keywords []string, keyword string) int {
	return slices.IndexFunc(keywords, func(k string) bool { return strings.EqualFold(k, keyword) })
}

// Entry is one recipient's copy of a message, as it stands in a folder.
type Entry struct {
	UID UID `cbor:"-"`

	ID      mail.ID      `cbor:"1,keyasint"`
	To      mail.Address `cbor:"2,keyasint"`
	Date    mail.Time    `cbor:"3,keyasint"` // when it arrived, or what its customer says of that
	FlagSet FlagSet      `cbor:"4,keyasint,omitzero"`
}

// Copy names one recipient's copy of a message of an account.
type Copy struct {
	ID     mail.ID      `cbor:"1,keyasint"`
	To     mail.Address `cbor:"2,keyasint"`
	Queued bool         `cbor:"3,keyasint,omitempty"` // it is in the queue, not in the mailbox
}

// Item is where it stands in the spool.
func (c Copy) Item(login mail.Login) spool.Item {
	if c.Queued {
		return spool.Item{Queue: spool.AccountQueue(login), ID: c.ID}
	}
	return spool.Item{Queue: spool.MailboxQueue(login), ID: c.ID}
}

// Copy is what an entry of a folder points to.
func (e *Entry) Copy(folderID FolderID) Copy {
	return Copy{ID: e.ID, To: e.To, Queued: folderID == Waiting}
}

// entryRef is where one recipient's copy has its entry.
type entryRef struct {
	To     mail.Address `cbor:"1,keyasint"`
	Folder FolderID     `cbor:"2,keyasint"`
	UID    UID          `cbor:"3,keyasint"`

	// Held is the entry while an operator holds the message: it stands in no folder, and has no UID.
	Held *Entry `cbor:"4,keyasint,omitempty"`
}

// placeholderDomain is the domain of the recipient that a message has which its customer has put into a folder
// himself. The spool wants one, and there was none.
const placeholderDomain = "@stored.invalid"

// IsPlaceholder reports that recipient.
func IsPlaceholder(to mail.Address) bool { return strings.HasSuffix(string(to), placeholderDomain) }
