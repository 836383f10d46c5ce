package wire

import (
	"mime"
	"net/url"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Values of MailFolder.Use. UseWaiting is the folder that shows the account's delivery queue.
const (
	UseInbox   = "inbox"
	UseWaiting = "waiting"
	UseDrafts  = "drafts"
	UseSent    = "sent"
	UseJunk    = "junk"
	UseTrash   = "trash"
)

// Mailbox lists an account's folders and storage usage.
type Mailbox struct {
	Folders      []MailFolder `json:"folders"`
	QuotaBytes   int64        `json:"quota_bytes" doc:"quota shared by the folders and the queue"`
	UsedBytes    int64        `json:"used_bytes"`
	MailboxBytes int64        `json:"mailbox_bytes" doc:"part of used_bytes stored in folders"`
	QueueBytes   int64        `json:"queue_bytes" doc:"part of used_bytes queued for delivery"`

	MaxAttachmentBytes int64 `json:"max_attachment_bytes,omitempty" doc:"limit on the total size of the attachments of a new message"`
}

// MailFolder is a folder in a mailbox.
type MailFolder struct {
	ID       int64  `json:"id" doc:"folder ID; 1 is the inbox and 2 is the queue. IDs are never reused"`
	Name     string `json:"name" doc:"IMAP folder name"`
	Use      string `json:"use,omitempty" doc:"special use: inbox, waiting (the queue), drafts, sent, archive, junk or trash"`
	Messages int64  `json:"messages"`
	Unseen   int64  `json:"unseen"`

	UIDValidity uint32 `json:"uid_validity,omitempty" doc:"changes when an import renumbers the messages"`
}

// NewFolder is a request to create a folder.
type NewFolder struct {
	Name string `json:"name" doc:"full folder path, such as Customers/Jansen"`
}

// Correspondent is a display name and address from a message header. Either may be missing or forged.
type Correspondent struct {
	Name    string `json:"name,omitempty"`
	Address string `json:"address,omitempty"`
}

// MailSummary is the summary of a message in a folder listing.
type MailSummary struct {
	UID       int64           `json:"uid" doc:"message UID, ascending within the folder"`
	From      Correspondent   `json:"from"`
	To        []Correspondent `json:"to,omitempty" doc:"addresses in the To header"`
	Recipient mail.Address    `json:"recipient,omitempty" doc:"envelope recipient of this copy; empty if the customer stored the message"`
	Subject   string          `json:"subject"`
	Arrived   time.Time       `json:"arrived"`
	Size      int64           `json:"size"`
	Seen      bool            `json:"seen"`
	Answered  bool            `json:"answered"`
	Spam      bool            `json:"spam,omitempty" doc:"the filter tagged the message as spam, and it lacks the keyword $NotJunk"`
	Damaged   bool            `json:"damaged,omitempty" doc:"the message content cannot be read on this node"`

	Flagged       bool `json:"flagged,omitempty" doc:"the message has the IMAP flag Flagged"`
	HasAttachment bool `json:"has_attachment,omitempty" doc:"embedded images and signatures do not count. A list estimates this from the content type if the text is long or the message is in the object store"`

	Unavailable bool `json:"unavailable,omitempty" doc:"the header cannot be read from the object store right now, so only the envelope is listed"`
}

// MailQuery holds the parameters for listing or searching the messages in a folder.
type MailQuery struct {
	Before int64  `query:"before" minimum:"0" maximum:"4294967295" doc:"cursor: the value of next in the previous response"`
	Limit  int    `query:"limit" minimum:"0" maximum:"200" doc:"maximum number of results; 0 for the default of 50"`
	Words  string `query:"words" maxLength:"200" doc:"case-insensitive search terms, all of which must match"`
	In     string `query:"in" enum:"from,to,subject,text" doc:"field to search; all if empty"`
}

// MailList is a page of the messages in a folder, newest first.
type MailList struct {
	Letters []MailSummary `json:"letters" doc:"messages, newest first"`
	Next    int64         `json:"next,omitempty" doc:"cursor for older messages, to pass in the before parameter. A search may return a cursor with few or no results"`
	Looked  int64         `json:"looked" doc:"number of messages scanned"`
	Reached time.Time     `json:"reached,omitzero" doc:"arrival time of the last message scanned"`
}

// MailMessage is a mailbox message, decoded for display.
type MailMessage struct {
	MailSummary
	Cc       []Correspondent `json:"cc,omitempty"`
	Bcc      []Correspondent `json:"bcc,omitempty"`
	ReplyTo  []Correspondent `json:"reply_to,omitempty"`
	Text     string          `json:"text" doc:"the body as plain text"`
	Cut      bool            `json:"cut,omitempty" doc:"the text, an address list or the attachment list is truncated"`
	HTML     bool            `json:"html,omitempty" doc:"an HTML version is available"`
	Pictures bool            `json:"remote_pictures,omitempty" doc:"the HTML version contains remote images"`
	Files    []Attachment    `json:"files,omitempty"`

	Event     *CalendarEvent `json:"event,omitempty" doc:"the first event of a calendar invitation"`
	Signed    bool           `json:"signed,omitempty" doc:"the message has an S/MIME or OpenPGP signature. The signature is not verified"`
	Encrypted bool           `json:"encrypted,omitempty" doc:"the message is encrypted with S/MIME or OpenPGP, so its text is not available"`

	Newer int64 `json:"newer,omitempty" doc:"UID of the preceding message in the folder's list"`
	Older int64 `json:"older,omitempty" doc:"UID of the following message in the folder's list"`
}

// CalendarEvent is the calendar event in a message.
type CalendarEvent struct {
	Summary   string        `json:"summary,omitempty"`
	Start     string        `json:"start,omitempty" doc:"for display: a date, or a time and the sender's time zone, such as 2026-03-05 14:00 Europe/Amsterdam"`
	End       string        `json:"end,omitempty" doc:"like start; a date is the last day of the event"`
	Repeats   bool          `json:"repeats,omitempty"`
	Location  string        `json:"location,omitempty"`
	Organizer Correspondent `json:"organizer,omitzero"`
	Canceled  bool          `json:"canceled,omitempty"`
}

// Attachment describes an attachment of a message.
type Attachment struct {
	Part int    `json:"part" doc:"part number within the message"`
	Name string `json:"name" doc:"name under which to save the file; it has no directory separators"`
	Type string `json:"type" doc:"content type declared by the sender"`
	Size int64  `json:"size"`

	DisplayName string `json:"display_name,omitempty" doc:"the name with its slashes, if it had any; never use it as a path"`
	Within      int    `json:"within,omitempty" doc:"part number of the attached message, winmail.dat or smime.p7m that contains this file"`
}

// DownloadDisposition returns the Content-Disposition header that saves a download under a name. Browsers decode
// escapes and encoded words in the filename parameter, so a name that may contain them is sent as filename* (RFC 6266
// appendix D).
func DownloadDisposition(name string) string {
	if strings.ContainsAny(name, "%?") {
		return "attachment; filename*=utf-8''" + strings.ReplaceAll(url.QueryEscape(name), "+", "%20")
	}
	return mime.FormatMediaType("attachment", map[string]string{"filename": name})
}

// MailContentSecurityPolicy returns the Content-Security-Policy for displaying a message as HTML. The page runs no
// scripts, has an opaque origin, and loads no remote resources except images if remoteImages is true. Its links may
// open a new window.
func MailContentSecurityPolicy(remoteImages bool) string {
	imgSrc := "data:"
	if remoteImages {
		imgSrc += " https:"
	}
	return "sandbox allow-popups allow-popups-to-escape-sandbox; default-src 'none'; style-src 'unsafe-inline'; img-src " + imgSrc +
		"; form-action 'none'; frame-ancestors 'self'; base-uri 'none'"
}

// MailAction is a request to flag, move or delete messages in one folder.
type MailAction struct {
	Action string  `json:"action" enum:"seen,unseen,flag,unflag,move,junk,not_junk,trash,delete" doc:"junk moves to the Junk folder. not_junk removes the spam mark, and moves from the Junk folder to the inbox. delete is permanent. Messages taken out of the queue folder are no longer delivered to the customer's server"`
	UIDs   []int64 `json:"uids" minItems:"1" maxItems:"500"`
	To     int64   `json:"to,omitempty" minimum:"0" maximum:"4294967295" doc:"destination folder ID for move"`

	UIDValidity uint32 `json:"uid_validity,omitempty" doc:"the folder's uid_validity when the UIDs were read; the action fails if an import has renumbered the folder since"`
}

// MailActionResult is the response to MailAction.
type MailActionResult struct {
	Done int `json:"done" doc:"number of messages affected; the rest no longer existed"`
}

// Draft holds the header fields and text of a message being composed in webmail.
type Draft struct {
	Key        string `json:"key,omitempty" maxLength:"100" doc:"idempotency key: the same message with the same key is sent only once. Saving or sending replaces the drafts saved with this key"`
	From       string `json:"from" doc:"one of the account's addresses, with an optional display name: Kees <kees@jansen.example>"`
	To         string `json:"to" doc:"addresses, separated by commas, semicolons or white space; may be empty"`
	Cc         string `json:"cc,omitempty"`
	Bcc        string `json:"bcc,omitempty" doc:"recipients who are listed only in the draft and in the copy in Sent"`
	Subject    string `json:"subject,omitempty"`
	Text       string `json:"text,omitempty"`
	References string `json:"references,omitempty" doc:"Message-IDs of the thread, ending with the message being replied to"`
	Folder     int64  `json:"folder,omitempty" minimum:"0" maximum:"4294967295" doc:"folder of the message being replied to or forwarded, which is flagged after sending"`
	UID        int64  `json:"uid,omitempty" minimum:"0" maximum:"4294967295"`

	UIDValidity uint32 `json:"uid_validity,omitempty" doc:"the folder's uid_validity when uid was read"`
}

// MaxDraftRecipients is the number of addresses that a DraftMessage may have in To, Cc and Bcc together.
const MaxDraftRecipients = 100

// Limits on the attachments of a DraftMessage. Mailbox.MaxAttachmentBytes is the size limit in effect.
const (
	MaxDraftFiles     = 100
	MaxDraftFileBytes = 64 << 20 // all files together
)

// ForwardedLine starts the text of a forward. A summary of the original's header follows it, up to an empty line.
const ForwardedLine = "-------- Forwarded message --------"

// DraftMessage is a Draft with its attachments.
type DraftMessage struct {
	Draft
	Attachments []DraftFile `json:"attachments,omitempty"`
	Forward     bool        `json:"forward,omitempty" doc:"the message in folder and uid is being forwarded, not replied to"`
	Replaces    DraftRef    `json:"replaces,omitzero" required:"false" doc:"the saved draft being edited, which is deleted after saving or sending"`

	WasHTML bool `json:"was_html,omitempty" doc:"in responses: the text was converted from HTML, and has lost its formatting"`
	Cut     bool `json:"cut,omitempty" doc:"in responses: the original is too long, so the text or the attachment list is truncated"`

	OtherClient bool `json:"other_client,omitempty" doc:"in responses: another mail client saved the draft, which may hold more than these fields. It moves to Trash when it is replaced"`
}

// DraftFile is an attachment of a DraftMessage.
type DraftFile struct {
	ID   string `json:"id" maxLength:"64" doc:"hexadecimal SHA-256 of the content: an upload, or an attachment of the saved draft or the original"`
	Name string `json:"name"`
	Type string `json:"type,omitempty" doc:"content type; the default is application/octet-stream"`
	Size int64  `json:"size,omitempty" doc:"in responses: size in bytes"`
}

// DraftRef identifies a message in the Drafts folder.
type DraftRef struct {
	UID         int64  `json:"uid" minimum:"0" maximum:"4294967295"`
	UIDValidity uint32 `json:"uid_validity,omitempty" doc:"the folder's uid_validity when uid was read"`
}

// DraftSaved is the result of saving a DraftMessage.
type DraftSaved struct {
	DraftRef
	Folder int64  `json:"folder" doc:"ID of the Drafts folder"`
	Key    string `json:"key" doc:"the draft's key, generated if the request had none"`
}

// DraftSent is the result of sending a Draft.
type DraftSent struct {
	QueueID string `json:"queue_id,omitempty"`
	Again   bool   `json:"again,omitempty" doc:"the message had already been sent and was not sent again"`
	NoCopy  string `json:"no_copy,omitempty" doc:"why no copy was saved in the Sent folder; the message was still sent"`
}
