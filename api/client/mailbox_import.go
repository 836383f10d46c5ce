package client

import (
	"bytes"
	"context"
	"io"
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// MessageImport describes a message for ImportMessage.
type MessageImport struct {
	Record           wire.ImportedMessage // ID and Deleted are ignored
	Folder           int64                // the ID that ImportFolder returned
	UIDValidity, UID uint32               // in the source; 0 if unknown
	Date             time.Time
}

// ImportMessage stores a message from another server in a folder. It fails with mail.Exists if a message with the
// same digest and copy number has been imported before.
func (c *Client) ImportMessage(ctx context.Context, login mail.Login, m MessageImport, data []byte) (wire.StoredMessage, error) {
	return c.ImportMessageFrom(ctx, login, m, int64(len(data)), func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data)), nil })
}

// BodyFunc opens the body of a request. It is called again if the request is retried.
type BodyFunc func() (io.ReadCloser, error)

// ImportMessageFrom is like ImportMessage, but streams a message of size bytes.
func (c *Client) ImportMessageFrom(ctx context.Context, login mail.Login, m MessageImport, size int64, open BodyFunc) (wire.StoredMessage, error) {
	r := &m.Record
	q := url.Values{"sha256": {r.SHA256}, "folder_name": {r.Folder}}
	for name, n := range map[string]any{"size": size, "copy": r.Copy, "source": r.Source, "name_crc": r.NameCRC,
		"uid_validity": m.UIDValidity, "uid": m.UID, "date": m.Date.Unix()} {
		set(q, name, n)
	}
	add(q, "flags", strings.Join(r.Flags, " "))
	add(q, "uidl", r.UIDL)
	return c.post[wire.StoredMessage](ctx, folderPath(login, m.Folder)+"/import", q, open)
}
