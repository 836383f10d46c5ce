package mailboxcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/mailfile"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

// maxPasses bounds how often one command compares the source with the mailbox. Each pass after the first picks up
// what the old server has delivered, moved or rewritten during the previous one.
const maxPasses = 4

// importer runs one "mailbox import" command.
type importer struct {
	*importOptions
	app    *cli.App
	client *client.Client
	login  mail.Login
	source mailfile.Source

	started      bool // the server may have been changed
	sourceNumber int  // 0 until the import has started
	result       importResult
	noted        map[string]bool // warnings that have been printed
}

func (im *importer) run(ctx context.Context) error {
	for pass := 1; ; pass++ {
		p, err := im.prepare(ctx)
		if err != nil {
			return err
		}
		if pass == 1 {
			im.result.Present, im.result.Deleted = p.present, p.deleted
		}
		im.result.Folders, im.result.Errors = len(p.folders), p.listing.Problems
		switch {
		case im.dryRun:
			im.result.Imported, im.result.Bytes, im.result.Updated = p.uploads, p.bytes, p.updates
			im.result.NewUIDs = p.newUIDs
			return nil
		case p.isOwnExport || pass > 1 && p.uploads+p.updates == 0:
			return nil
		case pass > maxPasses:
			if p.uploads > 0 {
				im.result.Errors = append(im.result.Errors, fmt.Sprintf("%s keeps changing; %s not imported yet", p.listing.Path, output.Plural(p.uploads, "message")))
			}
			return nil
		}
		if err := im.execute(ctx, p); err != nil {
			return err
		}
	}
}

func (im *importer) warn(text string) {
	if !im.noted[text] {
		im.noted[text], im.result.Warnings = true, append(im.result.Warnings, text)
		im.app.Note("warning: %s", output.Sanitize(text))
	}
}

// prepare scans the source and compares it with the mailbox. It returns an error if the import must not start.
func (im *importer) prepare(ctx context.Context) (*plan, error) {
	index, err := im.client.MailboxIndex(ctx, im.login)
	if err != nil {
		return nil, err
	}
	meter, scanned := im.app.Meter("messages read"), int64(0)
	listing, err := im.source.Scan(ctx, func() { scanned++; meter.Show(scanned, 0) })
	if meter.Stop(); err != nil {
		return nil, err
	}
	var records []wire.ImportedMessage
	for r, err := range im.client.ImportedMessages(ctx, im.login) {
		if err != nil {
			return nil, err
		}
		records = append(records, r)
	}
	p := newPlan(listing, im.parent, records)
	if p.source.Number = im.sourceNumber; im.sourceNumber == 0 {
		p.source.Number = p.identify(index.Sources, records)
	}
	p.merges = p.source.Number != 1 && len(index.Sources) > 0
	p.source.SharesUIDLs = p.sharesUIDLs(index.Sources, records)
	p.match(records, im.reimport)
	if err := im.matchUnrecorded(ctx, p, index.Folders); err != nil {
		return nil, err
	}
	p.count()
	if p.source.Number == 0 && len(index.Sources) > 0 && !im.merge && !p.isOwnExport {
		return nil, fmt.Errorf("account %s already has the mail of %s, and %s appears to belong to another user\n"+
			"give that user a mailbox of their own with \"bsmtpd mailbox add\", or add --merge to combine the two",
			im.login, index.Sources[0].Path, listing.Path)
	}
	if p.source.SharesUIDLs && !p.isOwnExport && !slices.ContainsFunc(index.Sources, func(s wire.ImportSource) bool { return s.SharesUIDLs }) {
		im.warn("the UIDs or UIDLs overlap with those of another user in this mailbox; the mail clients of both will download the mail again")
	}
	for _, text := range listing.Warnings {
		im.warn(text)
	}
	if err := im.warnAboutLostIDs(ctx, p, index.Folders); err != nil {
		return nil, err
	}
	return p, p.checkLimits(im.login, &index)
}

// execute carries out a plan.
func (im *importer) execute(ctx context.Context, p *plan) error {
	firstPass := im.sourceNumber == 0
	if firstPass || p.source.SharesUIDLs {
		source, err := im.client.StartMailboxImport(ctx, im.login, wire.StartMailboxImport{Source: p.source, Merge: im.merge})
		if err != nil {
			return err
		}
		im.started, im.sourceNumber = true, source.Number
	}
	meter, done := im.app.Meter("messages imported"), int64(0)
	defer meter.Stop()
	for _, f := range p.folders {
		if !firstPass && f.uploads+f.updates == 0 {
			continue
		}
		before := im.result.Imported
		if err := im.importFolder(ctx, f, func() { done++; meter.Show(done, int64(p.uploads)) }); err != nil {
			return fmt.Errorf("folder %q: %w", f.Name, err)
		}
		if meter.Stop(); f.uploads > 0 {
			im.app.Note("%s: %s imported (%d of %d)", output.Sanitize(f.Name), output.Plural(im.result.Imported-before, "message"), done, p.uploads)
		}
	}
	return nil
}

func (im *importer) importFolder(ctx context.Context, f *plannedFolder, progress func()) error {
	request := wire.ImportFolder{Source: im.sourceNumber, Name: f.Name, UIDValidity: f.UIDValidity, UIDNext: f.UIDNext, Subscribe: f.Subscribed}
	// The folder of an export has already used these UIDs. A merged source may only resemble an export, because two
	// users can have the same UIDVALIDITY and the same first message.
	if f.isOwnExport && im.sourceNumber == 1 {
		request.UIDValidity = 0
	}
	if f.uploads+f.updates == 0 && f.deleted > 0 && f.deleted == len(f.messages) { // do not recreate a folder that was deleted here
		return nil
	}
	target, err := im.client.ImportFolder(ctx, im.login, request)
	if err != nil {
		return err
	}
	if !target.KeepsUIDs && request.UIDValidity != 0 && f.uploads > 0 {
		im.warnLostValidity(f)
	}
	for _, m := range f.messages {
		switch m.action {
		case upload:
			err = im.upload(ctx, f, target, m)
			progress()
		case update:
			err = im.client.UpdateImportedMessage(ctx, im.login, wire.UpdateImportedMessage{SHA256: m.digest, Copy: m.copyNumber, Folder: target.ID,
				FolderName: f.Name, UIDValidity: f.UIDValidity, UID: m.UID, Flags: m.Flags.Names()})
			im.result.Updated++
		}
		if errors.Is(err, mailfile.ErrChanged) { // the next pass continues here, so that the UIDs stay in order
			return nil
		}
		if err != nil {
			return fmt.Errorf("%s: %w", m.Location, err)
		}
	}
	request.Complete = true
	_, err = im.client.ImportFolder(ctx, im.login, request)
	return err
}

// The range of internal dates that the API accepts. 0 would mean the time of the import.
const (
	minDate = 1
	maxDate = 253402300799 // the end of 9999
)

// upload sends one message. It leaves a message that has moved to the next pass.
func (im *importer) upload(ctx context.Context, f *plannedFolder, target wire.ImportedFolder, m *plannedMessage) error {
	stored, err := im.client.ImportMessageFrom(ctx, im.login, client.MessageImport{
		Record: wire.ImportedMessage{SHA256: m.digest, Copy: m.copyNumber, Source: im.sourceNumber, Folder: f.Name, NameCRC: nameCRC(m.Message), Flags: m.Flags.Names(), UIDL: m.UIDL},
		Folder: target.ID, UIDValidity: f.UIDValidity, UID: m.UID, Date: time.Unix(min(max(m.Date.Unix(), minDate), maxDate), 0),
	}, m.Size, m.Open)
	switch {
	case mail.KindOf(err) == mail.Exists: // a concurrent or interrupted command has stored it
		im.result.Present++
	case err != nil: // the server checks the digest, so it also rejects a message that has changed since the scan
		readErr := m.Verify()
		if errors.Is(readErr, mailfile.ErrGone) {
			return nil
		}
		return cmp.Or(readErr, err)
	default:
		im.result.Imported, im.result.Bytes = im.result.Imported+1, im.result.Bytes+m.Size
		if m.UID != 0 && (stored.UID != m.UID || !target.KeepsUIDs) {
			im.result.NewUIDs++
		}
	}
	return nil
}

// checkLimits returns an error if the plan does not fit in the account.
func (p *plan) checkLimits(login mail.Login, index *wire.MailboxIndex) error {
	names := map[string]bool{folders.WaitingName: true}
	for _, f := range index.Folders {
		names[f.Name] = true
	}
	for _, f := range p.folders {
		names[f.Name] = true
	}
	if len(names) > folders.MaxFolders {
		return fmt.Errorf("the mailbox would have %d folders, and the limit is %d; merge or remove some in %s first", len(names), folders.MaxFolders, p.listing.Path)
	}
	if p.source.Number == 0 && !p.isOwnExport && len(index.Sources) >= folders.MaxImportSources {
		return fmt.Errorf("account %s has reached the limit of %d import sources; import %s into another mailbox", login, folders.MaxImportSources, p.listing.Path)
	}
	if total := index.UsedBytes + p.bytes; p.uploads > 0 && total > index.QuotaBytes {
		suggestedMiB := (total+total/2)>>20 + 20 // leaves room for new mail
		return fmt.Errorf("the quota of account %s is too small: it uses %s of %s, and importing %s needs %s more\n"+
			"raise it, and repeat the command: bsmtpd account set %s --quota %dMiB",
			login, output.Size(index.UsedBytes), output.Size(index.QuotaBytes), output.Plural(p.uploads, "message"), output.Size(p.bytes), login, suggestedMiB)
	}
	return nil
}
