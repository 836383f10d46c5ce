package webmail

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/inbox"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/mailview"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/internal/limit"
	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// Handler serves a customer's folders, and reads and sends their messages.
type Handler struct {
	Node    Node
	Mailbox *mailbox.Service // may be nil
	Inboxes interface{ InboxLinks() inbox.Reader }
	Submit  SubmitFunc
	Host    host.Host
	Log     *slog.Logger
	State   *State

	SubmitSize func() int64 // message size limit of Submit; nil or 0 if there is none
	Streams    *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *Handler) Register(a huma.API) {
	const messagePath = "/folders/{folder}/letters/{uid}"
	customer := endpoint.NewGroup(a, "webmail").Under("/accounts/{login}/mail").ForAccount(endpoint.ByLogin).ForMailboxUser().NotForStaff()
	inbox := customer.ForInboxUser()
	inbox.Handle("GET", "", "get-mailbox", "Get an account's folders and storage usage", h.getMailbox)
	customer.Handle("POST", "/folders", "add-folder", "Create a folder", h.addFolder)
	customer.Handle("POST", "/folders/{folder}/actions", "act-on-letters",
		"Flag, move or delete messages in a folder; a failed request may be partially applied", h.actOnMessages)
	inbox.Handle("GET", "/folders/{folder}/letters", "list-letters", "List or search the messages in a folder, newest first", h.listMessages)
	inbox.Handle("GET", messagePath, "get-letter", "Get a decoded message without marking it as read", h.getMessage)
	inbox.Handle("GET", messagePath+"/html", "get-letter-html", "Get a message as sanitized HTML for a sandboxed frame", h.getMessageHTML)
	inbox.Handle("GET", messagePath+"/source", "get-letter-source", "Download the raw message", h.getMessageSource)
	inbox.Handle("GET", messagePath+"/files/{part}", "get-letter-file", "Download an attachment", h.getAttachment)
	inbox.Handle("GET", "/draft", "get-draft",
		"Get a prefilled draft for a new message, a reply or a forward, or a saved draft; nothing is stored", h.getDraft)
	inbox.Handle("POST", "/uploads", "upload-file",
		"Keep the file in the request body on this node, as an attachment for a message to save or send", h.uploadFile)
	const maxBodyBytes = 8 * mailview.MaxDraftBytes // a JSON escape can take six bytes per character
	customer.WithMaxBody(maxBodyBytes).Handle("POST", "/drafts", "save-draft",
		"Save a message in the Drafts folder, replacing its earlier version", h.saveDraft)
	inbox.WithMaxBody(maxBodyBytes).Handle("POST", "/send", "send-letter",
		"Send a message as an authenticated submission from the account, to all recipients or none", h.sendMessage)
}

// State is the state shared by a node's webmail requests. Create it with NewState.
type State struct {
	sanitizer func() *mailview.Sanitizer
	sends     sendDeduper
	uploads   uploadStore
	readers   slots
	uploaders slots
	writers   slots
}

// NewState returns a State with no reads or submissions in progress.
func NewState() *State {
	return &State{
		sanitizer: sync.OnceValue(mailview.NewSanitizer), sends: sendDeduper{byKey: map[string]*sendCall{}},
		uploads:   uploadStore{perAccount: uploadUsage{maxAccountUploads, maxAccountUploadBytes}, perNode: uploadUsage{maxNodeUploads, maxNodeUploadBytes}},
		readers:   slots{max: MaxReaders, maxPerAccount: MaxReadersPerAccount},
		uploaders: slots{max: maxUploaders, maxPerAccount: maxUploadersPerAccount},
		writers:   slots{max: maxWriters, maxPerAccount: maxWritersPerAccount},
	}
}

// Limits on concurrent requests that search a folder or keep a message and its images in memory, per node and per
// account.
const (
	MaxReaders           = 16
	MaxReadersPerAccount = 4
)

// AcquireReadSlot reserves one of the MaxReaders slots for an account, or returns mail.Limit. The caller must call
// release, which is idempotent.
func (s *State) AcquireReadSlot(login mail.Login) (release func(), err error) {
	return s.readers.acquire(login)
}

// slots limits concurrent requests of one kind. Its second half is reserved for accounts that hold no slot yet.
type slots struct {
	max, maxPerAccount int
	taken              limit.Counter[mail.Login]
}

func (s *slots) acquire(login mail.Login) (release func(), err error) {
	release = s.taken.Acquire(login, func(total, own int) bool {
		if own == 0 {
			return total < s.max
		}
		return own < s.maxPerAccount && total < s.max/2
	})
	if release == nil {
		return nil, mail.Fail(mail.Limit, "too many concurrent mailbox requests; try again shortly")
	}
	return release, nil
}

// FolderPath holds the path parameters that identify a folder.
type FolderPath struct {
	endpoint.LoginPath
	Folder int64 `path:"folder" minimum:"1" maximum:"4294967295" doc:"folder ID"`
}

// openMailbox opens the mailbox of the account named in the path.
func (h *Handler) openMailbox(ctx context.Context, in endpoint.LoginPath) (*mailbox.Mailbox, error) {
	if h.Mailbox == nil {
		return nil, mail.Fail(mail.NotFound, "mail folders are not available on this server")
	}
	actor := "webmail" // shown in the customer's history, like "IMAP" and "POP3"
	if endpoint.CallerOf(ctx).Session == nil {
		actor = "API"
	}
	if addr, ok := ctx.Value(endpoint.ClientAddrKey{}).(netip.Addr); ok {
		actor += " from " + addr.String()
	}
	session, err := h.Mailbox.NewSession(in.Login, actor)
	if err != nil {
		return nil, err
	}
	if caller := endpoint.CallerOf(ctx); caller.Scope == endpoint.ScopeInbox {
		session.RestrictTo(caller.Address)
	}
	return session.OpenMailbox(ctx)
}

func (h *Handler) openFolder(ctx context.Context, in FolderPath) (*mailbox.Mailbox, folders.Folder, error) {
	mbox, err := h.openMailbox(ctx, in.LoginPath)
	if err != nil {
		return nil, folders.Folder{}, err
	}
	f, err := mbox.Folder(folders.FolderID(in.Folder))
	return mbox, f, err
}

func folderToWire(f folders.Folder) wire.MailFolder {
	out := wire.MailFolder{ID: int64(f.ID), Name: f.Name, Use: strings.ToLower(string(f.SpecialUse)), Messages: f.Messages, Unseen: f.Unseen, UIDValidity: f.UIDValidity}
	switch f.ID {
	case folders.Inbox:
		out.Use = wire.UseInbox
	case folders.Waiting:
		out.Use = wire.UseWaiting
	}
	return out
}

func (h *Handler) getMailbox(ctx context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.Mailbox], error) {
	mbox, err := h.openMailbox(ctx, *in)
	if err != nil {
		return nil, err
	}
	all, err := mbox.Folders()
	if err != nil {
		return nil, err
	}
	out := wire.Mailbox{MaxAttachmentBytes: h.maxAttachmentBytes()}
	for _, f := range all {
		out.Folders = append(out.Folders, folderToWire(f))
	}
	if mbox.Recipient() != "" { // the usage includes other recipients' mail
		return endpoint.Respond(out), nil
	}
	if out.UsedBytes, out.QuotaBytes, err = mbox.Quota(); err != nil {
		return nil, err
	}
	q, _, err := h.Node.Spool().Queue(spool.AccountQueue(mbox.Login))
	out.QueueBytes = min(q.Bytes, out.UsedBytes) // mail may have arrived between the two reads
	out.MailboxBytes = out.UsedBytes - out.QueueBytes
	return endpoint.Respond(out), err
}

func (h *Handler) addFolder(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.NewFolder
}) (*endpoint.Response[wire.MailFolder], error) {
	mbox, err := h.openMailbox(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	f, err := createFolder(ctx, mbox, in.Body.Name, "")
	return endpoint.Respond(folderToWire(f)), err
}

// createFolder creates a folder and subscribes to it, so that IMAP clients show it too.
func createFolder(ctx context.Context, mbox *mailbox.Mailbox, name string, use folders.SpecialUse) (folders.Folder, error) {
	if err := mbox.ManageFolder(ctx, folders.Manage{Op: folders.Create, Name: name, SpecialUse: use}); err != nil {
		return folders.Folder{}, err
	}
	_ = mbox.ManageFolder(ctx, folders.Manage{Op: folders.Subscribe, Name: name}) // best effort; IMAP clients can subscribe later
	return mbox.FolderByName(name)
}

// specialFolder returns the folder with a special use, such as Sent, or else the folder of that name, or mail.NotFound.
func specialFolder(mbox *mailbox.Mailbox, use folders.SpecialUse) (folders.Folder, error) {
	all, err := mbox.Folders()
	if err != nil {
		return folders.Folder{}, err
	}
	if i := slices.IndexFunc(all, func(f folders.Folder) bool { return f.SpecialUse == use }); i >= 0 {
		return all[i], nil
	}
	return mbox.FolderByName(string(use))
}

// ensureSpecialFolder is like specialFolder, but recreates the folder if a mail client has deleted it.
func ensureSpecialFolder(ctx context.Context, mbox *mailbox.Mailbox, use folders.SpecialUse) (folders.Folder, error) {
	if f, err := specialFolder(mbox, use); mail.KindOf(err) != mail.NotFound {
		return f, err
	}
	return createFolder(ctx, mbox, string(use), use)
}

func (h *Handler) actOnMessages(ctx context.Context, in *struct {
	FolderPath
	Body wire.MailAction
}) (*endpoint.Response[wire.MailActionResult], error) {
	mbox, f, err := h.openFolder(ctx, in.FolderPath)
	if err != nil {
		return nil, err
	}
	var uids []folders.UID
	for _, n := range slices.Compact(slices.Sorted(slices.Values(in.Body.UIDs))) {
		if n < 1 || n > math.MaxUint32 {
			return nil, mail.InvalidField("uids", "invalid message UID %d", n)
		}
		if _, ok, err := mbox.Entry(f.ID, folders.UID(n)); ok || err != nil { // the command reports the error
			uids = append(uids, folders.UID(n))
		}
	}
	ref := folders.Ref{ID: f.ID, UIDValidity: cmp.Or(in.Body.UIDValidity, f.UIDValidity)}
	switch in.Body.Action {
	case "seen":
		err = mbox.StoreFlags(ctx, ref, uids, folders.FlagsAdd, folders.FlagSet{Flags: folders.Seen})
	case "unseen":
		err = mbox.StoreFlags(ctx, ref, uids, folders.FlagsClear, folders.FlagSet{Flags: folders.Seen})
	case "flag":
		err = mbox.StoreFlags(ctx, ref, uids, folders.FlagsAdd, folders.FlagSet{Flags: folders.Flagged})
	case "unflag":
		err = mbox.StoreFlags(ctx, ref, uids, folders.FlagsClear, folders.FlagSet{Flags: folders.Flagged})
	case "delete":
		uids, err = mbox.Delete(ctx, ref, uids, false)
	case "junk", "not_junk":
		uids, err = reportJunk(ctx, mbox, ref, uids, in.Body.Action == "junk")
	default:
		uids, err = moveMessages(ctx, mbox, ref, uids, &in.Body)
	}
	return endpoint.Respond(wire.MailActionResult{Done: len(uids)}), err
}

// reportJunk moves messages to the Junk folder if junk is true. Otherwise it removes their spam mark, and moves them to
// the inbox if they are in the Junk folder. Both train the filter.
func reportJunk(ctx context.Context, mbox *mailbox.Mailbox, from folders.Ref, uids []folders.UID, junk bool) ([]folders.UID, error) {
	all, err := mbox.Folders()
	if err != nil {
		return nil, err
	}
	inJunk := slices.ContainsFunc(all, func(f folders.Folder) bool { return f.ID == from.ID && f.SpecialUse == folders.Junk })
	to := folders.Inbox
	if junk {
		folder, err := ensureSpecialFolder(ctx, mbox, folders.Junk)
		if err != nil {
			return nil, err
		}
		to = folder.ID
	}
	if err := mbox.SetSpamMark(ctx, from, uids, junk); err != nil {
		return nil, err
	}
	if inJunk != junk {
		result, err := mbox.Move(ctx, from, uids, folders.Ref{ID: to})
		return result.UIDs, err
	}
	if !junk {
		mbox.TrainWanted(ctx, from.ID, uids)
	}
	return uids, nil
}

func moveMessages(ctx context.Context, mbox *mailbox.Mailbox, from folders.Ref, uids []folders.UID, a *wire.MailAction) ([]folders.UID, error) {
	to := folders.FolderID(a.To)
	if a.Action == "trash" {
		trash, err := ensureSpecialFolder(ctx, mbox, folders.Trash)
		if err != nil {
			return nil, err
		}
		to = trash.ID
	}
	if to == 0 || to == from.ID || to == folders.Waiting {
		return nil, mail.InvalidField("to", "specify a folder other than the source folder and the queue folder")
	}
	result, err := mbox.Move(ctx, from, uids, folders.Ref{ID: to})
	return result.UIDs, err
}
