package mailboxcmd

import (
	"context"
	"fmt"
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/spool/folders"
)

// warnAboutLostIDs reports, before anything is imported, what the existing mail of the mailbox makes clients download
// again. It sets p.newUIDs. Package mailfile reports what the source itself lacks.
func (im *importer) warnAboutLostIDs(ctx context.Context, p *plan, existing []wire.IndexedFolder) error {
	joined := map[*plannedMessage]bool{}
	for r, m := range p.joined {
		joined[m] = r.Source == p.source.Number
	}
	for _, f := range p.folders {
		if i := slices.IndexFunc(f.messages, func(m *plannedMessage) bool { return joined[m] }); i >= 0 {
			im.warn(fmt.Sprintf("%s: an earlier release seems to have imported this message and the next ones as one; they are now imported separately, "+
				"also if the joined message in folder %q was deleted; otherwise that stays", f.messages[i].Location, f.Name))
		}
		if n := f.countMessages(func(m *plannedMessage) bool { return m.lostUIDL }); n > 0 && !p.source.SharesUIDLs && !p.isOwnExport {
			im.warn(fmt.Sprintf("the UIDL of %s cannot be kept, because it is taken or an earlier import has stored another; POP3 clients will download that mail again", output.Plural(n, "message")))
		}
		if f.uploads == 0 || f.UIDValidity == 0 {
			continue
		}
		first, err := im.firstKeptUID(ctx, p, f, existing)
		if err != nil {
			return err
		}
		n := f.countMessages(func(m *plannedMessage) bool { return m.action == upload && m.UID != 0 && m.UID < first })
		if p.newUIDs += n; first == noKeptUID {
			im.warnLostValidity(f)
		} else if n > 0 {
			im.warn(fmt.Sprintf("the UID of %s cannot be kept, because folder %q already has higher UIDs; IMAP clients will download that mail again", output.Plural(n, "message"), f.Name))
		}
	}
	return nil
}

func (im *importer) warnLostValidity(f *plannedFolder) {
	im.warn(fmt.Sprintf("folder %q cannot keep its UIDVALIDITY because of the mail that the mailbox already has; IMAP clients will download it again; "+
		"to avoid that, import into an empty mailbox", f.Name))
}

func (f *plannedFolder) countMessages(match func(*plannedMessage) bool) (n int) {
	for _, m := range f.messages {
		if match(m) {
			n++
		}
	}
	return n
}

// noKeptUID means that a folder does not take over the UIDVALIDITY of its source.
const noKeptUID = uint32(folders.MaxUID)

// firstKeptUID predicts the lowest UID that an upload to f keeps, by the rules of folders.ImportFolder. It warns if the
// folder's existing messages get new UIDs.
func (im *importer) firstKeptUID(ctx context.Context, p *plan, f *plannedFolder, existing []wire.IndexedFolder) (uint32, error) {
	var target wire.IndexedFolder
	if i := slices.IndexFunc(existing, func(e wire.IndexedFolder) bool { return e.Name == f.Name }); i >= 0 {
		target = existing[i]
	}
	switch {
	case f.isOwnExport:
		return noKeptUID, nil
	case p.source.Number != 0 && target.UIDValidity == f.UIDValidity:
		return target.UIDNext, nil
	case p.source.Number != 0 && target.Messages > 0 && f.present > 0:
		if resumes, err := im.resumesFirstImport(ctx, f, target.ID); !resumes {
			return noKeptUID, err
		}
		return 1, nil
	case target.Messages > folders.MaxRenumbered, target.UIDValidity == f.UIDValidity && target.UIDNext > 1:
		return noKeptUID, nil
	case p.merges && (target.Messages > 0 || f.Name == folders.InboxName ||
		slices.ContainsFunc(existing, func(e wire.IndexedFolder) bool { return e.UIDValidity == f.UIDValidity })):
		return noKeptUID, nil
	case target.Messages > 0 && !im.started:
		im.warn(fmt.Sprintf("folder %q already has %s; that mail gets new UIDs, so IMAP clients that already use this server will download it again",
			f.Name, output.Plural(int(target.Messages), "message")))
	}
	return 1, nil
}

// resumesFirstImport reports whether an imported message of f has kept its UID in a folder with another UIDVALIDITY.
// That is the interim value of an incomplete first import.
func (im *importer) resumesFirstImport(ctx context.Context, f *plannedFolder, folderID int64) (bool, error) {
	uids := map[string]uint32{}
	for _, m := range f.messages {
		uids[m.id] = m.UID
	}
	for e, err := range im.client.FolderIndex(ctx, im.login, folderID) {
		if err != nil || uids[e.ID] == e.UID {
			return err == nil, err
		}
	}
	return false, nil
}
