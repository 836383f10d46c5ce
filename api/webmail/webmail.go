package webmail

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/mailview"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// Handler serves a customer's folders, and reads and sends their messages.
type Handler struct {
	Node    Node
	Mailbox *mailbox.Service // may be nil
	Submit  Submit
	Host    host.Host
	Log     *slog.Logger
	State   *State

	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *Handler) Register(a huma.API) {
	his := func(method, path, id, summary string) huma.Operation {
		return endpoint.NotForStaff(endpoint.ForAccount(endpoint.ByLogin, endpoint.Operation(method, "/accounts/{login}/mail"+path, "webmail", id, summary, endpoint.ScopeAdmin)))
	}
	const letter = "/folders/{folder}/letters/{uid}"
	endpoint.Register(a, his("GET", "", "get-mailbox", "Get an account's folders and storage usage"), h.getMailbox)
	endpoint.Register(a, his("POST", "/folders", "add-folder", "Create a folder"), h.addFolder)
	endpoint.Register(a, his("POST", "/folders/{folder}/actions", "act-on-letters", "Flag, move or delete messages in a folder; a failed request may be partially applied"), h.actOnLetters)
	endpoint.Register(a, his("GET", "/folders/{folder}/letters", "list-letters", "List or search the messages in a folder, newest first"), h.listLetters)
	endpoint.Register(a, his("GET", letter, "get-letter", "Get a decoded message without marking it as read"), h.getLetter)
	endpoint.Register(a, his("GET", letter+"/html", "get-letter-html", "Get a message as sanitized HTML for a sandboxed frame"), h.getLetterHTML)
	endpoint.Register(a, his("GET", letter+"/source", "get-letter-source", "Download the raw message"), h.getLetterSource)
	endpoint.Register(a, his("GET", letter+"/files/{part}", "get-letter-file", "Download an attachment"), h.getLetterFile)
	endpoint.Register(a, his("GET", "/draft", "get-draft", "Get a prefilled draft for a new message or a reply; nothing is stored"), h.getDraft)
	send := his("POST", "/send", "send-letter", "Send a message as an authenticated submission from the account, to all recipients or none")
	send.MaxBodyBytes = 8 * mailview.MaxDraftBytes // JSON has six bytes for some
	endpoint.Register(a, send, h.sendLetter)
}

// State is what its calls share.
type State struct {
	cleaner func() *mailview.Sanitizer
	sends   sends

	mu      sync.Mutex // guards the two below
	reading map[mail.Login]int
	readers int
}

// NewState returns a State with no reads or submissions in progress.
func NewState() *State {
	return &State{cleaner: sync.OnceValue(mailview.NewSanitizer), reading: map[mail.Login]int{}, sends: sends{known: map[string]*sending{}}}
}

// So many calls at a time may search, or hold a message with its pictures: on a node, and for one account. The second
// half of a node's places is for accounts that have none.
const (
	MaxReaders   = 16
	MaxReadersOf = 4
)

// Turn takes one of those places, until done is called.
func (w *State) Turn(login mail.Login) (done func(), err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.readers >= MaxReaders || w.reading[login] >= MaxReadersOf || w.reading[login] > 0 && w.readers >= MaxReaders/2 {
		return nil, mail.Fail(mail.Limit, "too many concurrent mailbox requests; try again shortly")
	}
	w.readers++
	w.reading[login]++
	return sync.OnceFunc(func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.readers--
		if w.reading[login]--; w.reading[login] == 0 {
			delete(w.reading, login)
		}
	}), nil
}

// FolderPath names a folder.
type FolderPath struct {
	endpoint.LoginPath
	Folder int64 `path:"folder" minimum:"1" maximum:"4294967295" doc:"folder ID"`
}

// box opens the folders of the account that a path names.
func (h *Handler) box(ctx context.Context, in endpoint.LoginPath) (*mailbox.Mailbox, error) {
	login, err := endpoint.ParseLogin(in.Login)
	if err != nil {
		return nil, err
	}
	if h.Mailbox == nil {
		return nil, mail.Fail(mail.NotFound, "mail folders are not available on this server")
	}
	by := "webmail" // the customer reads it in his history, beside IMAP and POP3
	if endpoint.CallerOf(ctx).Session == nil {
		by = "API"
	}
	if from, ok := ctx.Value(endpoint.ClientAddrKey{}).(netip.Addr); ok {
		by += " from " + from.String()
	}
	v, err := h.Mailbox.NewSession(login, by)
	if err != nil {
		return nil, err
	}
	return v.OpenMailbox(ctx)
}

func (h *Handler) folder(ctx context.Context, in FolderPath) (*mailbox.Mailbox, folders.Folder, error) {
	box, err := h.box(ctx, in.LoginPath)
	if err != nil {
		return nil, folders.Folder{}, err
	}
	f, err := box.Folder(folders.FolderID(in.Folder))
	return box, f, err
}

func folderOut(f folders.Folder) wire.MailFolder {
	out := wire.MailFolder{ID: int64(f.ID), Name: f.Name, Use: strings.ToLower(string(f.SpecialUse)), Messages: f.Messages, Unseen: f.Unseen}
	switch f.ID {
	case folders.Inbox:
		out.Use = wire.UseInbox
	case folders.Waiting:
		out.Use = wire.UseWaiting
	}
	return out
}

func (h *Handler) getMailbox(ctx context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.Mailbox], error) {
	box, err := h.box(ctx, *in)
	if err != nil {
		return nil, err
	}
	all, err := box.Folders()
	if err != nil {
		return nil, err
	}
	var out wire.Mailbox
	for _, f := range all {
		out.Folders = append(out.Folders, folderOut(f))
	}
	if out.UsedBytes, out.QuotaBytes, err = box.Quota(); err != nil {
		return nil, err
	}
	q, _, err := h.Node.Spool().Queue(spool.AccountQueue(box.Login))
	out.QueueBytes = min(q.Bytes, out.UsedBytes) // mail may have come between the two
	out.MailboxBytes = out.UsedBytes - out.QueueBytes
	return &endpoint.Response[wire.Mailbox]{Body: out}, err
}

func (h *Handler) addFolder(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.NewFolder
}) (*endpoint.Response[wire.MailFolder], error) {
	box, err := h.box(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	f, err := makeFolder(ctx, box, in.Body.Name, "")
	return &endpoint.Response[wire.MailFolder]{Body: folderOut(f)}, err
}

// makeFolder makes one that his mail programs show, too.
func makeFolder(ctx context.Context, box *mailbox.Mailbox, name string, use folders.SpecialUse) (folders.Folder, error) {
	if err := box.ManageFolder(ctx, folders.Manage{Op: folders.Create, Name: name, SpecialUse: use}); err != nil {
		return folders.Folder{}, err
	}
	_ = box.ManageFolder(ctx, folders.Manage{Op: folders.Subscribe, Name: name}) // the folder is there, and they can do that themselves
	return box.FolderByName(name)
}

// folderFor is the folder of a use. A mail program may have removed it: then it is made again.
func folderFor(ctx context.Context, box *mailbox.Mailbox, use folders.SpecialUse) (folders.Folder, error) {
	all, err := box.Folders()
	if err != nil {
		return folders.Folder{}, err
	}
	if i := slices.IndexFunc(all, func(f folders.Folder) bool { return f.SpecialUse == use }); i >= 0 {
		return all[i], nil
	}
	if f, err := box.FolderByName(string(use)); mail.KindOf(err) != mail.NotFound {
		return f, err
	}
	return makeFolder(ctx, box, string(use), use)
}

func (h *Handler) actOnLetters(ctx context.Context, in *struct {
	FolderPath
	Body wire.LetterAction
}) (*endpoint.Response[wire.LettersDone], error) {
	box, f, err := h.folder(ctx, in.FolderPath)
	if err != nil {
		return nil, err
	}
	var uids []folders.UID
	for _, n := range slices.Compact(slices.Sorted(slices.Values(in.Body.UIDs))) {
		if n < 1 || n > math.MaxUint32 {
			return nil, mail.Fail(mail.Invalid, fmt.Sprintf("uids: invalid message UID %d", n))
		}
		if _, ok, err := box.Entry(f.ID, folders.UID(n)); ok || err != nil { // the command says what is wrong
			uids = append(uids, folders.UID(n))
		}
	}
	switch in.Body.Action {
	case "seen":
		err = box.StoreFlags(ctx, f.ID, uids, folders.FlagsAdd, folders.FlagSet{Flags: folders.Seen})
	case "unseen":
		err = box.StoreFlags(ctx, f.ID, uids, folders.FlagsClear, folders.FlagSet{Flags: folders.Seen})
	case "delete":
		uids, err = box.Delete(ctx, f.ID, uids, false)
	default:
		uids, err = moveLetters(ctx, box, f.ID, uids, &in.Body)
	}
	return &endpoint.Response[wire.LettersDone]{Body: wire.LettersDone{Done: len(uids)}}, err
}

func moveLetters(ctx context.Context, box *mailbox.Mailbox, from folders.FolderID, uids []folders.UID, a *wire.LetterAction) ([]folders.UID, error) {
	to := folders.FolderID(a.To)
	if a.Action == "trash" {
		trash, err := folderFor(ctx, box, folders.Trash)
		if err != nil {
			return nil, err
		}
		to = trash.ID
	}
	if to == 0 || to == from || to == folders.Waiting {
		return nil, mail.Fail(mail.Invalid, "to: specify a folder other than the source folder and the queue folder")
	}
	done, err := box.Move(ctx, from, uids, to)
	return done.UIDs, err
}
