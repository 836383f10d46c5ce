package mailcopy

import (
	"context"
	"encoding/hex"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

func (h *Handler) listImported(ctx context.Context, in *endpoint.LoginPath) (*huma.StreamResponse, error) {
	m, err := h.open(ctx, *in)
	if err != nil {
		return nil, err
	}
	return h.Streams.Stream(func(emit func(any) error) (readErr error) {
		for r := range endpoint.Paginate(endpoint.PageSize, m.Importer().Imported, &readErr) {
			_, exists, err := h.Node.Spool().Message(spool.MailboxQueue(m.Login), r.ID)
			if err = endpoint.IgnoreCorrupt(err); err == nil {
				err = emit(wire.ImportedMessage{SHA256: hex.EncodeToString(r.Key.SHA256[:]), Copy: r.Key.Copy, Source: r.Source, Folder: r.Folder,
					NameCRC: r.NameCRC, Flags: r.FlagSet.Names(), UIDL: r.UIDL, ID: r.ID.String(), Deleted: !exists})
			}
			if err != nil {
				return err
			}
		}
		return readErr
	}), nil
}

func (h *Handler) start(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.StartMailboxImport
}) (*endpoint.Response[wire.ImportSource], error) {
	m, err := h.open(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	s := in.Body.Source
	s.Number, err = m.Importer().Start(ctx, folders.StartImport{Number: s.Number, Merge: in.Body.Merge, By: endpoint.CallerOf(ctx).Name,
		Source: folders.ImportSource{Path: s.Path, GUID: s.GUID, UIDValidity: s.UIDValidity, SharesUIDLs: s.SharesUIDLs}})
	return endpoint.Respond(s), err
}

func (h *Handler) importFolder(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.ImportFolder
}) (*endpoint.Response[wire.ImportedFolder], error) {
	m, err := h.open(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	f := &in.Body
	result, err := m.Importer().Folder(ctx, folders.ImportFolder{Source: f.Source, Name: f.Name, UIDValidity: f.UIDValidity,
		UIDNext: folders.UID(f.UIDNext), Subscribe: f.Subscribe, Complete: f.Complete})
	return endpoint.Respond(wire.ImportedFolder{ID: int64(result.Folder), KeepsUIDs: result.KeepsUIDs}), err
}

// messageUpload is the request that imports a message.
type messageUpload struct {
	FolderPath
	Size        int64  `query:"size" required:"true" doc:"bytes in the request body"`
	SHA256      string `query:"sha256" required:"true" doc:"hexadecimal digest of the request body"`
	Copy        uint32 `query:"copy" doc:"distinguishes messages with the same digest"`
	Source      int    `query:"source" required:"true" minimum:"1"`
	FolderName  string `query:"folder_name" required:"true" doc:"the name with which the folder was prepared"`
	NameCRC     uint32 `query:"name_crc" doc:"checksum of the message's name in the source"`
	UIDValidity uint32 `query:"uid_validity"`
	UID         uint32 `query:"uid"`
	UIDL        string `query:"uidl" doc:"POP3 unique ID; it must be unique in the account"`
	Date        int64  `query:"date" minimum:"0" maximum:"253402300799" doc:"IMAP internal date in Unix seconds; 0 means now"`
	Flags       string `query:"flags" doc:"IMAP flags and keywords, separated by spaces"`

	request huma.Context
}

// Resolve implements huma.Resolver. It keeps the request, so that the handler can stream its body.
func (u *messageUpload) Resolve(ctx huma.Context) []error {
	u.request = ctx
	return u.LoginPath.Resolve(ctx)
}

func (h *Handler) importMessage(ctx context.Context, in *messageUpload) (*endpoint.Response[wire.StoredMessage], error) {
	body := io.LimitReader(h.Streams.BodyReader(in.request), folders.MaxImportBytes)
	defer io.Copy(io.Discard, body) // a client that is still sending would miss the error response
	key, keyErr := parseKey(in.SHA256, in.Copy)
	flags, err := folders.ParseFlags(strings.Fields(in.Flags))
	if err = errors.Join(keyErr, err); err != nil {
		return nil, err
	}
	m, err := h.open(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	uid, err := m.Importer().Store(ctx, folders.ImportMessage{
		Append: folders.Append{Folder: folders.FolderID(in.Folder), Size: in.Size, Date: mail.At(time.Unix(in.Date, 0)), FlagSet: flags},
		Key:    key, Source: in.Source, FolderName: in.FolderName, NameCRC: in.NameCRC, UIDL: in.UIDL,
		UID: folders.SourceUID{UIDValidity: in.UIDValidity, UID: folders.UID(in.UID)},
	}, body)
	return endpoint.Respond(wire.StoredMessage{UID: uint32(uid)}), err
}

func (h *Handler) update(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.UpdateImportedMessage
}) (*struct{}, error) {
	u := &in.Body
	key, keyErr := parseKey(u.SHA256, u.Copy)
	flags, err := folders.ParseFlags(u.Flags)
	if err = errors.Join(keyErr, err); err != nil {
		return nil, err
	}
	m, err := h.open(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	return nil, m.Importer().Update(ctx, folders.UpdateImported{Key: key, Folder: folders.FolderID(u.Folder), FolderName: u.FolderName,
		UID: folders.SourceUID{UIDValidity: u.UIDValidity, UID: folders.UID(u.UID)}, FlagSet: flags})
}

func parseKey(digest string, copyNumber uint32) (folders.ImportKey, error) {
	key := folders.ImportKey{Copy: copyNumber}
	sum, err := hex.DecodeString(digest)
	if err != nil || len(sum) != len(key.SHA256) {
		return key, mail.Fail(mail.Invalid, "sha256: expected 64 hexadecimal digits")
	}
	copy(key.SHA256[:], sum)
	return key, nil
}
