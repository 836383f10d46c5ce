// Package mailcopy serves the API for importing and exporting mailboxes. The client reads and writes the files. It
// gets the mailbox's index from [Handler], and uploads one message per request. It downloads messages through
// package webmail.
package mailcopy

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// Node is the part of the replicated state machine that this package uses.
type Node interface{ Spool() spool.Reader }

// Handler serves the endpoints for mailbox import and export.
type Handler struct {
	Node    Node
	Mailbox *mailbox.Service // may be nil
	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API. Like webmail, they are not for staff sessions.
func (h *Handler) Register(a huma.API) {
	private := endpoint.NewGroup(a, "mailbox import").Under("/accounts/{login}/mail").NotForStaff()
	private.Handle("GET", "/index", "get-mailbox-index", "Get an account's folders with their UID counters, and the sources of its imports", h.getIndex)
	private.Handle("GET", "/folders/{folder}/index", "list-folder-index",
		"List the messages in a folder by UID, as JSON lines of IndexedMessage", h.listFolder)
	private.Handle("GET", "/import/messages", "list-imported-messages",
		"List the records of imported messages, as JSON lines of ImportedMessage", h.listImported)
	private.Handle("POST", "/import", "start-mailbox-import", "Start or resume an import from another server", h.start)
	private.Handle("POST", "/import/folders", "import-folder", "Prepare a folder for imported messages, or complete its import", h.importFolder)
	private.Handle("POST", "/folders/{folder}/import", "import-message", "Import the raw message in the request body", h.importMessage)
	private.Handle("POST", "/import/updates", "update-imported-message", "Update the flags or the folder of an imported message", h.update)
	private.Handle("POST", "/export", "start-mailbox-export", "Record an export of the mailbox in the audit log", h.startExport)
}

// FolderPath holds the path parameters that identify a folder.
type FolderPath struct {
	endpoint.LoginPath
	Folder int64 `path:"folder" minimum:"1" maximum:"4294967295" doc:"folder ID"`
}

func (h *Handler) open(ctx context.Context, in endpoint.LoginPath) (*mailbox.Mailbox, error) {
	if h.Mailbox == nil {
		return nil, mail.Fail(mail.NotFound, "mail folders are not available on this server")
	}
	session, err := h.Mailbox.NewSession(in.Login, "API")
	if err != nil {
		return nil, err
	}
	return session.OpenMailbox(ctx)
}

func (h *Handler) getIndex(ctx context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.MailboxIndex], error) {
	m, err := h.open(ctx, *in)
	if err != nil {
		return nil, err
	}
	var out wire.MailboxIndex
	if out.Folders, err = indexFolders(m); err != nil {
		return nil, err
	}
	sources, err := m.Importer().Sources()
	if err != nil {
		return nil, err
	}
	for i, s := range sources {
		out.Sources = append(out.Sources, wire.ImportSource{Number: i + 1, Path: s.Path, GUID: s.GUID, UIDValidity: s.UIDValidity, SharesUIDLs: s.SharesUIDLs})
	}
	if out.UsedBytes, out.QuotaBytes, err = m.Quota(); err != nil {
		return nil, err
	}
	queue, _, err := h.Node.Spool().Queue(spool.AccountQueue(m.Login))
	if err != nil {
		return nil, err
	}
	stored, _, err := h.Node.Spool().Queue(spool.MailboxQueue(m.Login))
	out.Queued, out.Held = queue.Messages, stored.Held
	return endpoint.Respond(out), err
}

// indexFolders returns all folders except Waiting, which shows the queue.
func indexFolders(m *mailbox.Mailbox) (out []wire.IndexedFolder, err error) {
	subscribed, err := m.Subscriptions()
	if err != nil {
		return nil, err
	}
	all, err := m.Folders()
	for _, f := range all {
		if _, isSubscribed := slices.BinarySearch(subscribed, f.Name); f.ID != folders.Waiting {
			out = append(out, wire.IndexedFolder{ID: int64(f.ID), Name: f.Name, UIDValidity: f.UIDValidity, UIDNext: uint32(f.UIDNext),
				Messages: f.Messages, Subscribed: isSubscribed})
		}
	}
	return out, err
}

func (h *Handler) listFolder(ctx context.Context, in *FolderPath) (*huma.StreamResponse, error) {
	m, err := h.open(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	f, err := m.Folder(folders.FolderID(in.Folder))
	if err != nil {
		return nil, err
	}
	keepUIDLs, err := m.Importer().KeepsUIDLs()
	if err != nil {
		return nil, err
	}
	page := func(after *folders.Entry, err *error) iter.Seq[folders.Entry] {
		uids := folders.UIDRange{From: 1, To: folders.MaxUID}
		if after != nil {
			uids.From = after.UID + 1
		}
		return m.Entries(f.ID, uids, err)
	}
	return h.Streams.Stream(func(emit func(any) error) (readErr error) {
		for e := range endpoint.Paginate(endpoint.PageSize, page, &readErr) {
			msg, err := m.Message(e.Copy(f.ID))
			if mail.KindOf(err) == mail.NotFound { // deleted since the page was read
				continue
			}
			if err == nil {
				err = emit(wire.IndexedMessage{ID: e.ID.String(), UID: uint32(e.UID), UIDL: msg.UIDL(keepUIDLs), Size: msg.Size, Date: e.Date.Std().UTC(),
					Flags: e.FlagSet.Names(), AutoFiled: e.AutoFiled})
			}
			if err != nil {
				return err
			}
		}
		return readErr
	}), nil
}

func (h *Handler) startExport(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.StartMailboxExport
}) (*struct{}, error) {
	m, err := h.open(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	if err := m.StartExport(ctx, endpoint.CallerOf(ctx).Name, in.Body.Path); err != nil {
		return nil, fmt.Errorf("cannot export the mailbox because that cannot be recorded in the audit log: %w", err)
	}
	return nil, nil
}
