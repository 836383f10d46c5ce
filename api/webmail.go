package api

import (
	"context"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/mailview"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

func (s *Server) registerWebmail(a huma.API) {
	his := func(method, path, id, summary string) huma.Operation {
		return notForPeople(forAccount(ofLogin, call(method, "/accounts/{login}/mail"+path, "webmail", id, summary, ScopeAdmin)))
	}
	const letter = "/folders/{folder}/letters/{uid}"
	register(a, his("GET", "", "get-mailbox", "Get an account's folders and storage usage"), s.getMailbox)
	register(a, his("POST", "/folders", "add-folder", "Create a folder"), s.addFolder)
	register(a, his("POST", "/folders/{folder}/actions", "act-on-letters", "Flag, move or delete messages in a folder; a failed request may be partially applied"), s.actOnLetters)
	register(a, his("GET", "/folders/{folder}/letters", "list-letters", "List or search the messages in a folder, newest first"), s.listLetters)
	register(a, his("GET", letter, "get-letter", "Get a decoded message without marking it as read"), s.getLetter)
	register(a, his("GET", letter+"/html", "get-letter-html", "Get a message as sanitized HTML for a sandboxed frame"), s.getLetterHTML)
	register(a, his("GET", letter+"/source", "get-letter-source", "Download the raw message"), s.getLetterSource)
	register(a, his("GET", letter+"/files/{part}", "get-letter-file", "Download an attachment"), s.getLetterFile)
	register(a, his("GET", "/draft", "get-draft", "Get a prefilled draft for a new message or a reply; nothing is stored"), s.getDraft)
	send := his("POST", "/send", "send-letter", "Send a message as an authenticated submission from the account, to all recipients or none")
	send.MaxBodyBytes = 8 * mailview.MaxTyped // JSON has six bytes for some
	register(a, send, s.sendLetter)
}

// webmail is what its calls share.
type webmail struct {
	cleaner func() *mailview.Cleaner
	sends   sends

	mu      sync.Mutex // guards the two below
	reading map[mail.Login]int
	readers int
}

// So many calls at a time may search, or hold a message with its pictures: on a node, and for one account. The second
// half of a node's places is for accounts that have none.
const (
	maxReaders   = 16
	maxReadersOf = 4
)

// turn takes one of those places, until done is called.
func (w *webmail) turn(login mail.Login) (done func(), err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.readers >= maxReaders || w.reading[login] >= maxReadersOf || w.reading[login] > 0 && w.readers >= maxReaders/2 {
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
	LoginPath
	Folder int64 `path:"folder" minimum:"1" maximum:"4294967295" doc:"folder ID"`
}

// box opens the folders of the account that a path names.
func (s *Server) box(ctx context.Context, in LoginPath) (*mailbox.Box, error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	if s.deps.Mailbox == nil {
		return nil, mail.Fail(mail.NotFound, "mail folders are not available on this server")
	}
	by := "webmail" // the customer reads it in his history, beside IMAP and POP3
	if callerOf(ctx).session == nil {
		by = "API"
	}
	if from, ok := ctx.Value(fromKey{}).(netip.Addr); ok {
		by += " from " + from.String()
	}
	v, err := s.deps.Mailbox.Visit(login, by)
	if err != nil {
		return nil, err
	}
	return v.Box(ctx)
}

func (s *Server) folder(ctx context.Context, in FolderPath) (*mailbox.Box, folders.Folder, error) {
	box, err := s.box(ctx, in.LoginPath)
	if err != nil {
		return nil, folders.Folder{}, err
	}
	f, err := box.Folder(folders.FolderID(in.Folder))
	return box, f, err
}

func folderOut(f folders.Folder) wire.MailFolder {
	out := wire.MailFolder{ID: int64(f.ID), Name: f.Name, Use: strings.ToLower(string(f.Use)), Messages: f.Messages, Unseen: f.Unseen}
	switch f.ID {
	case folders.Inbox:
		out.Use = wire.UseInbox
	case folders.Waiting:
		out.Use = wire.UseWaiting
	}
	return out
}

func (s *Server) getMailbox(ctx context.Context, in *LoginPath) (*body[wire.Mailbox], error) {
	box, err := s.box(ctx, *in)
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
	if out.UsedBytes, out.QuotaBytes, err = box.Room(); err != nil {
		return nil, err
	}
	q, _, err := s.deps.Node.Spool().Queue(spool.AccountQueue(box.Login))
	out.QueueBytes = min(q.Bytes, out.UsedBytes) // mail may have come between the two
	out.MailboxBytes = out.UsedBytes - out.QueueBytes
	return &body[wire.Mailbox]{out}, err
}

func (s *Server) addFolder(ctx context.Context, in *struct {
	LoginPath
	Body wire.NewFolder
}) (*body[wire.MailFolder], error) {
	box, err := s.box(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	f, err := makeFolder(ctx, box, in.Body.Name, "")
	return &body[wire.MailFolder]{folderOut(f)}, err
}

// makeFolder makes one that his mail programs show, too.
func makeFolder(ctx context.Context, box *mailbox.Box, name string, use folders.Use) (folders.Folder, error) {
	if err := box.Arrange(ctx, folders.Arrange{Verb: folders.Create, Name: name, Use: use}); err != nil {
		return folders.Folder{}, err
	}
	_ = box.Arrange(ctx, folders.Arrange{Verb: folders.Subscribe, Name: name}) // the folder is there, and they can do that themselves
	return box.Named(name)
}

// folderFor is the folder of a use. A mail program may have removed it: then it is made again.
func folderFor(ctx context.Context, box *mailbox.Box, use folders.Use) (folders.Folder, error) {
	all, err := box.Folders()
	if err != nil {
		return folders.Folder{}, err
	}
	if i := slices.IndexFunc(all, func(f folders.Folder) bool { return f.Use == use }); i >= 0 {
		return all[i], nil
	}
	if f, err := box.Named(string(use)); mail.KindOf(err) != mail.NotFound {
		return f, err
	}
	return makeFolder(ctx, box, string(use), use)
}

func (s *Server) actOnLetters(ctx context.Context, in *struct {
	FolderPath
	Body wire.LetterAction
}) (*body[wire.LettersDone], error) {
	box, f, err := s.folder(ctx, in.FolderPath)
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
		err = box.Flag(ctx, f.ID, uids, folders.Add, folders.Marks{Flags: folders.Seen})
	case "unseen":
		err = box.Flag(ctx, f.ID, uids, folders.Clear, folders.Marks{Flags: folders.Seen})
	case "delete":
		uids, err = box.Delete(ctx, f.ID, uids, false)
	default:
		uids, err = moveLetters(ctx, box, f.ID, uids, &in.Body)
	}
	return &body[wire.LettersDone]{wire.LettersDone{Done: len(uids)}}, err
}

func moveLetters(ctx context.Context, box *mailbox.Box, from folders.FolderID, uids []folders.UID, a *wire.LetterAction) ([]folders.UID, error) {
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
