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

// LastUID is above every number that is given out.
const LastUID UID = math.MaxUint32

// Use is what mail programs keep in a folder (RFC 6154), which has that name at first.
type Use string

// The uses.
const (
	Archive Use = "Archive"
	Drafts  Use = "Drafts"
	Junk    Use = "Junk"
	Sent    Use = "Sent"
	Trash   Use = "Trash"
)

// uses are all of them.
func uses() []Use { return []Use{Drafts, Sent, Archive, Junk, Trash} }

// Box is what an account has beside its folders.
type Box struct {
	Of         mail.Time `cbor:"1,keyasint"` // when its account was made
	Last       FolderID  `cbor:"2,keyasint"`
	Validity   uint32    `cbor:"3,keyasint"`           // the last that a folder got
	Subscribed []string  `cbor:"4,keyasint,omitempty"` // names, sorted; there need not be such a folder
}

// Folder is the row of one.
type Folder struct {
	ID FolderID `cbor:"-"`

	Name     string `cbor:"1,keyasint"` // with those above it: "Customers/Jansen". These need not be there
	Use      Use    `cbor:"2,keyasint,omitempty"`
	Validity uint32 `cbor:"3,keyasint"`           // UIDVALIDITY: no folder of the account had it before
	Next     UID    `cbor:"4,keyasint"`           // UIDNEXT
	Ahead    uint32 `cbor:"5,keyasint,omitempty"` // so much of era.Ahead is in Next, or was there before the folder

	Messages int64    `cbor:"6,keyasint,omitempty"`
	Unseen   int64    `cbor:"7,keyasint,omitempty"`
	Keywords []string `cbor:"8,keyasint,omitempty"` // that its messages have, or had

	// Changes counts the commands that have changed entries. Of the last of them Recent has the least
	// and the greatest number that each has touched.
	Changes uint64 `cbor:"9,keyasint,omitempty"`
	Recent  []UID  `cbor:"10,keyasint,omitempty"`
}

// maxRecent is of how many changes a folder knows where they were.
const maxRecent = 16

// Span is the numbers from one to another, both included.
type Span struct{ From, To UID }

// Since says where entries may have come, gone or changed since the folder had so many Changes: in
// order, and without overlap. Whoever is far behind gets all of the folder. No span reaches Next.
func (f *Folder) Since(changes uint64) []Span {
	behind := f.Changes - changes
	if behind > uint64(len(f.Recent)/2) {
		return []Span{{1, f.Next - 1}}
	}
	var all, joined []Span
	for recent := f.Recent[len(f.Recent)-2*int(behind):]; len(recent) > 0; recent = recent[2:] {
		all = append(all, Span{recent[0], recent[1]})
	}
	slices.SortFunc(all, func(a, b Span) int { return int(int64(a.From) - int64(b.From)) })
	for _, s := range all {
		if n := len(joined); n > 0 && s.From <= joined[n-1].To+1 {
			joined[n-1].To = max(joined[n-1].To, s.To)
		} else {
			joined = append(joined, s)
		}
	}
	return joined
}

// note counts a command that has changed entries.
func (f *Folder) note(s Span) {
	f.Changes++
	f.Recent = append(f.Recent, s.From, s.To)
	f.Recent = f.Recent[max(0, len(f.Recent)-2*maxRecent):]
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

// Marks are what a customer has noted of a message.
type Marks struct {
	Flags    Flags    `cbor:"1,keyasint,omitempty"`
	Keywords []string `cbor:"2,keyasint,omitempty"` // each once, whatever its case
}

// Has reports a keyword.
func (m *Marks) Has(keyword string) bool { return indexOf(m.Keywords, keyword) >= 0 }

func indexOf(keywords []string, keyword string) int {
	return slices.IndexFunc(keywords, func(k string) bool { return strings.EqualFold(k, keyword) })
}

// Entry is one recipient's copy of a message, as it stands in a folder.
type Entry struct {
	UID UID `cbor:"-"`

	ID    mail.ID      `cbor:"1,keyasint"`
	To    mail.Address `cbor:"2,keyasint"`
	Date  mail.Time    `cbor:"3,keyasint"` // when it arrived, or what its customer says of that
	Marks Marks        `cbor:"4,keyasint,omitzero"`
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
func (e *Entry) Copy(in FolderID) Copy { return Copy{ID: e.ID, To: e.To, Queued: in == Waiting} }

// place is where one recipient's copy has its entry.
type place struct {
	To     mail.Address `cbor:"1,keyasint"`
	Folder FolderID     `cbor:"2,keyasint"`
	UID    UID          `cbor:"3,keyasint"`

	// Held is the entry while an operator holds the message: it stands in no folder, and has no UID.
	Held *Entry `cbor:"4,keyasint,omitempty"`
}

// storedAt is the domain of the recipient that a message has which its customer has put into a folder
// himself. The spool wants one, and there was none.
const storedAt = "@stored.invalid"

// IsStored reports that recipient.
func IsStored(to mail.Address) bool { return strings.HasSuffix(string(to), storedAt) }
