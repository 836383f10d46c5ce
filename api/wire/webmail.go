package wire

import (
	"time"

	"bsmtpd/mail"
)

// What folders are for.
const (
	UseInbox   = "inbox"
	UseWaiting = "waiting"
	UseDrafts  = "drafts"
	UseSent    = "sent"
	UseTrash   = "trash"
)

// Mailbox is the folders of an account, and its room.
type Mailbox struct {
	Folders      []MailFolder `json:"folders"`
	QuotaBytes   int64        `json:"quota_bytes" doc:"for the folders and the queue together"`
	UsedBytes    int64        `json:"used_bytes"`
	MailboxBytes int64        `json:"mailbox_bytes" doc:"of used_bytes, what is in folders"`
	QueueBytes   int64        `json:"queue_bytes" doc:"of used_bytes, what waits to be pushed"`
}

// MailFolder is one of them.
type MailFolder struct {
	ID       int64  `json:"id" doc:"1 is the inbox, 2 the queue; none is used twice"`
	Name     string `json:"name" doc:"as IMAP has it"`
	Use      string `json:"use,omitempty" doc:"inbox, waiting (the queue), drafts, sent, archive, junk or trash"`
	Messages int64  `json:"messages"`
	Unseen   int64  `json:"unseen"`
}

// NewFolder makes one.
type NewFolder struct {
	Name string `json:"name" doc:"with those above it: Customers/Jansen"`
}

// Correspondent is somebody whom a header names. Either part may be missing, or a lie.
type Correspondent struct {
	Name    string `json:"name,omitempty"`
	Address string `json:"address,omitempty"`
}

// LetterHead is a message as a list shows it.
type LetterHead struct {
	UID       int64           `json:"uid" doc:"its number in the folder; later ones have greater numbers"`
	From      Correspondent   `json:"from"`
	To        []Correspondent `json:"to,omitempty" doc:"as its header says"`
	Recipient mail.Address    `json:"recipient,omitempty" doc:"for whom this copy has come; empty: its customer has stored it"`
	Subject   string          `json:"subject"`
	Arrived   time.Time       `json:"arrived"`
	Size      int64           `json:"size"`
	Seen      bool            `json:"seen"`
	Answered  bool            `json:"answered"`
	Damaged   bool            `json:"damaged,omitempty" doc:"its text cannot be read on this node"`
}

// LetterQuery chooses messages of a folder.
type LetterQuery struct {
	Before int64  `query:"before" minimum:"0" maximum:"4294967295" doc:"cursor: next of the answer before"`
	Limit  int    `query:"limit" minimum:"0" maximum:"200" doc:"at most so many; 0: 50"`
	Words  string `query:"words" maxLength:"200" doc:"only those that have all of these, in whatever case"`
	In     string `query:"in" enum:"from,to,subject,text" doc:"where the words must stand; empty: anywhere"`
}

// Letters are a stretch of a folder, the newest first.
type Letters struct {
	Letters []LetterHead `json:"letters"`
	Next    int64        `json:"next,omitempty" doc:"there are older ones, which were not looked at: ask with this as before. A search may end so with few or none"`
	Looked  int64        `json:"looked" doc:"at so many messages"`
	Reached time.Time    `json:"reached,omitzero" doc:"when the last of them arrived"`
}

// Letter is a message as people read it.
type Letter struct {
	LetterHead
	Cc       []Correspondent `json:"cc,omitempty"`
	ReplyTo  []Correspondent `json:"reply_to,omitempty"`
	Text     string          `json:"text" doc:"without markup"`
	Cut      bool            `json:"cut,omitempty" doc:"it has more text, or more files, than are told"`
	HTML     bool            `json:"html,omitempty" doc:"it can be shown as a page, too"`
	Pictures bool            `json:"remote_pictures,omitempty" doc:"that page has pictures from elsewhere"`
	Files    []LetterFile    `json:"files,omitempty"`
}

// LetterFile is an attachment.
type LetterFile struct {
	Part int    `json:"part" doc:"its number in the message"`
	Name string `json:"name"`
	Type string `json:"type" doc:"as its sender says"`
	Size int64  `json:"size"`
}

// LetterPolicy is the Content-Security-Policy for a message as a page: it runs nothing, has no origin, and
// loads nothing but, if that is wanted, pictures. Its links open a window of their own.
func LetterPolicy(remotePictures bool) string {
	pictures := "data:"
	if remotePictures {
		pictures += " https:"
	}
	return "sandbox allow-popups allow-popups-to-escape-sandbox; default-src 'none'; style-src 'unsafe-inline'; img-src " + pictures +
		"; form-action 'none'; frame-ancestors 'self'; base-uri 'none'"
}

// LetterAction is done to messages of one folder.
type LetterAction struct {
	Action string  `json:"action" enum:"seen,unseen,move,trash,delete" doc:"delete is for good. What leaves the folder of the queue is not pushed any more"`
	UIDs   []int64 `json:"uids" minItems:"1" maxItems:"500"`
	To     int64   `json:"to,omitempty" minimum:"0" maximum:"4294967295" doc:"the folder, for move"`
}

// LettersDone says with how many.
type LettersDone struct {
	Done int `json:"done" doc:"the others were not there any more"`
}

// Draft is a message that somebody writes.
type Draft struct {
	Key        string `json:"key,omitempty" maxLength:"100" doc:"the same message with the same key is sent once"`
	From       string `json:"from" doc:"an address of the account, with a name or without: Kees <kees@jansen.example>"`
	To         string `json:"to" doc:"addresses, with commas between them"`
	Cc         string `json:"cc,omitempty"`
	Subject    string `json:"subject,omitempty"`
	Text       string `json:"text,omitempty"`
	References string `json:"references,omitempty" doc:"Message-IDs of the conversation; the last is that of the message which this answers"`
	Folder     int64  `json:"folder,omitempty" minimum:"0" maximum:"4294967295" doc:"where that message is, which is then marked as answered"`
	UID        int64  `json:"uid,omitempty" minimum:"0" maximum:"4294967295"`
}

// LetterSent says that a message is on its way.
type LetterSent struct {
	QueueID string `json:"queue_id,omitempty"`
	Again   bool   `json:"again,omitempty" doc:"it was sent before, and not a second time"`
	NoCopy  string `json:"no_copy,omitempty" doc:"why there is no copy among the sent mail; it is on its way all the same"`
}
