package mailbox

import (
	"context"
	"crypto/sha256"
	"io"
	"iter"

	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

// Importer copies mail from another server into a mailbox. The limits for customers' uploads do not apply to it,
// except for the quota. Its methods set the login in their commands.
type Importer struct{ m *Mailbox }

// Importer returns the mailbox's Importer.
func (m *Mailbox) Importer() Importer { return Importer{m} }

// Sources returns the sources of earlier imports; see folders.Reader.ImportSources.
func (i Importer) Sources() ([]folders.ImportSource, error) {
	return i.m.reader.ImportSources(i.m.Login)
}

// KeepsUIDLs reports whether imported messages keep their UIDLs; see folders.Reader.KeepsImportedUIDLs.
func (i Importer) KeepsUIDLs() (bool, error) { return i.m.reader.KeepsImportedUIDLs(i.m.Login) }

// Imported iterates over the records of imported messages; see folders.Reader.Imported.
func (i Importer) Imported(after *folders.Imported, err *error) iter.Seq[folders.Imported] {
	return i.m.reader.Imported(i.m.Login, after, err)
}

// Start records the source of an import and returns its number.
func (i Importer) Start(ctx context.Context, c folders.StartImport) (int, error) {
	c.Login = i.m.Login
	return command.Propose(ctx, i.m.store, c)
}

// Folder prepares or completes the import of a folder.
func (i Importer) Folder(ctx context.Context, c folders.ImportFolder) (folders.ImportFolderResult, error) {
	c.Login = i.m.Login
	return command.Propose(ctx, i.m.store, c)
}

// Update changes the flags or the folder of an imported message.
func (i Importer) Update(ctx context.Context, c folders.UpdateImported) error {
	c.Login = i.m.Login
	return command.Do(ctx, i.m.store, c)
}

// Store reads a message of c.Append.Size bytes from r, stores it and returns its UID. The data must match the
// digest in c.Key.
func (i Importer) Store(ctx context.Context, c folders.ImportMessage, r io.Reader) (folders.UID, error) {
	if c.Append.Size < 1 || c.Append.Size > folders.MaxImportBytes {
		return 0, mail.Failf(mail.Invalid, "an imported message must have 1 byte to %s", mail.Size(folders.MaxImportBytes))
	}
	if admit := i.m.service.deps.Admit; admit != nil {
		if err := admit(); err != nil {
			return 0, err
		}
	}
	digest := sha256.New()
	return i.m.service.receive(io.TeeReader(r, digest), c.Append.Size, func(body io.Reader, size int64) (folders.UID, error) {
		if [sha256.Size]byte(digest.Sum(nil)) != c.Key.SHA256 {
			return 0, mail.Fail(mail.Invalid, "the message does not match its SHA-256 digest")
		}
		c.Append.Login, c.Append.Size = i.m.Login, size
		return i.m.store.ImportMail(ctx, c, body)
	})
}

// StartExport records in the audit log that by is about to export the mailbox to path.
func (m *Mailbox) StartExport(ctx context.Context, by, path string) error {
	return command.Do(ctx, m.store, folders.StartExport{Login: m.Login, Path: path, By: by})
}
