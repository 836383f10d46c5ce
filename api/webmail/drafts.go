package webmail

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/inbox"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/mailview"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool/folders"
)

const maxDraftsChecked = 100 // newest messages in Drafts that are searched for a key

func (h *Handler) newDraftKey() string {
	rng := h.Host.Rand("draft")
	return fmt.Sprintf("%016x%016x", rng.Uint64(), rng.Uint64())
}

// draftQuery selects the message from which getDraft starts.
type draftQuery struct {
	endpoint.LoginPath
	Folder int64  `query:"folder" minimum:"0" maximum:"4294967295" doc:"folder of the message to reply to, forward or edit"`
	UID    int64  `query:"uid" minimum:"0" maximum:"4294967295" doc:"UID of that message; 0 for a new message"`
	Mode   string `query:"mode" enum:"reply,forward,edit" default:"reply" doc:"edit opens a message in the Drafts folder"`
	All    bool   `query:"all" doc:"reply to all recipients"`
}

func (h *Handler) getDraft(ctx context.Context, in *draftQuery) (*endpoint.Response[wire.DraftMessage], error) {
	mbox, err := h.openMailbox(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	var d wire.DraftMessage
	if in.UID != 0 {
		if d, err = h.draftFromMessage(ctx, mbox, in); err != nil {
			return nil, err
		}
	}
	if d.Key = cmp.Or(d.Key, h.newDraftKey()); d.From == "" {
		d.From = h.defaultFrom(mbox)
	}
	return endpoint.Respond(d), nil
}

// draftFromMessage returns a reply to a stored message, a forward of it, or the message itself for editing.
func (h *Handler) draftFromMessage(ctx context.Context, mbox *mailbox.Mailbox, in *draftQuery) (d wire.DraftMessage, err error) {
	f, err := mbox.Folder(folders.FolderID(in.Folder))
	if err != nil {
		return d, err
	}
	path := MessagePath{FolderPath{in.LoginPath, in.Folder}, in.UID}
	read := mailview.ReadAsDisplayed
	if in.Mode == "edit" { // webmail edits plain text
		read = mailview.Read
	}
	msg, header, err := h.readMessage(ctx, path, read)
	if err != nil {
		return d, err
	}
	isOwn := func(a mail.Address) bool { return h.receivesAt(mbox, a) } // only for a suggestion; sendMessage checks again
	switch in.Mode {
	case "edit":
		return h.reopenDraft(mbox, f, msg)
	case "forward":
		d = wire.DraftMessage{Draft: mailview.Forward(msg, header), Forward: true, WasHTML: msg.HTML, Cut: msg.Cut}
		d.Attachments, err = h.listAttachments(mbox, storedMessage{f.ID, folders.UID(in.UID)}, mailview.ForwardedFiles(msg), len(msg.Files))
	default:
		d.Draft = mailview.Reply(msg, header, in.All, isOwn)
	}
	if d.Folder, d.UID, d.UIDValidity = in.Folder, in.UID, f.UIDValidity; msg.Recipient != "" && isOwn(msg.Recipient) {
		d.From = string(msg.Recipient)
	}
	return d, err
}

// receivesAt reports whether an email address leads to a mailbox or emergency inbox.
func (h *Handler) receivesAt(mbox *mailbox.Mailbox, a mail.Address) bool {
	if own := mbox.Recipient(); own != "" {
		return inbox.Covers(own, a)
	}
	dest, err := h.Node.Directory().Lookup(a)
	return err == nil && dest.Account != nil && dest.Holder().Login == mbox.Login
}

// reopenDraft returns msg, which must be in the Drafts folder, for editing.
func (h *Handler) reopenDraft(mbox *mailbox.Mailbox, f folders.Folder, msg *wire.MailMessage) (d wire.DraftMessage, err error) {
	if drafts, err := specialFolder(mbox, folders.Drafts); err != nil || drafts.ID != f.ID {
		return d, cmp.Or(err, error(mail.InvalidField("folder", "only a message in the Drafts folder can be edited")))
	}
	saved := storedMessage{f.ID, folders.UID(msg.UID)}
	if err = h.parseStored(mbox, saved, func(m *mimeparse.Message) error { d = mailview.Reopen(msg, m); return nil }); err != nil {
		return d, err
	}
	d.Replaces = wire.DraftRef{UID: msg.UID, UIDValidity: f.UIDValidity}
	if d.Key == "" { // the same key each time, so that sending it from two windows sends one message
		sum := sha256.Sum256(fmt.Append(nil, f.ID, f.UIDValidity, msg.UID, msg.Arrived.UnixMicro()))
		d.Key = fmt.Sprintf("%x", sum[:16])
	}
	if d.Cut { // the result will be incomplete, so treat it as a forward, which keeps the original
		d.Key, d.Replaces, d.OtherClient = "", wire.DraftRef{}, false
		d.Folder, d.UID, d.UIDValidity, d.Forward = int64(f.ID), msg.UID, f.UIDValidity, true
	}
	d.Attachments, err = h.listAttachments(mbox, saved, mailview.Attachments, len(msg.Files))
	return d, err
}

// saveDraft stores the new version before it deletes older ones, so a failure leaves a duplicate, never a loss.
func (h *Handler) saveDraft(ctx context.Context, in *draftRequest) (*endpoint.Response[wire.DraftSaved], error) {
	mbox, err := h.openMailbox(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	d := &in.Body
	d.Key = cmp.Or(d.Key, h.newDraftKey())
	msg, err := mailview.ComposeDraft(d, time.Now())
	if err != nil {
		return nil, err
	}
	files, err := h.openAttachments(mbox, d)
	if err != nil {
		return nil, err
	}
	defer files.release()
	f, uid, err := appendCopy(ctx, mbox, folders.Drafts, msg, files)
	if err != nil {
		return nil, err
	}
	files.markStored()
	h.removeDrafts(ctx, mbox, d, msg, uid)
	saved := wire.DraftSaved{UID: int64(uid), UIDValidity: f.UIDValidity, Folder: int64(f.ID), Key: d.Key}
	return endpoint.Respond(saved), nil
}

// savedVersions returns the Drafts folder and the UIDs of the saved versions of d: the one that it replaces, and those
// with its key. The key finds a version that the client does not know, as after a double click.
func savedVersions(mbox *mailbox.Mailbox, d *wire.DraftMessage) (f folders.Folder, uids []folders.UID) {
	f, err := specialFolder(mbox, folders.Drafts)
	if err != nil {
		return f, nil
	}
	for uid, header := range newestHeaders(mbox, folders.Drafts, maxDraftsChecked) {
		if mailview.DraftKey(header) == d.Key {
			uids = append(uids, uid)
		}
	}
	uid := folders.UID(d.Replaces.UID)
	if _, ok, _ := mbox.Entry(f.ID, uid); ok && cmp.Or(d.Replaces.UIDValidity, f.UIDValidity) == f.UIDValidity && !slices.Contains(uids, uid) {
		uids = append(uids, uid)
	}
	return f, uids
}

// removeDrafts removes the saved versions of d, which msg replaces, and reports whether it has deleted any. If newest is
// not 0, it removes only older versions, so that one of two concurrent saves survives. A version that may hold content
// that the author has not seen in the form moves to Trash instead of being deleted.
func (h *Handler) removeDrafts(ctx context.Context, mbox *mailbox.Mailbox, d *wire.DraftMessage, msg *mailview.Message, newest folders.UID) bool {
	f, uids := savedVersions(mbox, d)
	var seen, unseen []folders.UID
	for _, uid := range slices.Sorted(slices.Values(uids)) {
		if newest != 0 && uid >= newest {
			break
		}
		header := storedHeader(mbox, storedMessage{f.ID, uid})
		if mailview.IsWebmailDraft(header) && (int64(uid) == d.Replaces.UID || header.Get("Message-ID") == msg.MessageID) {
			seen = append(seen, uid)
		} else {
			unseen = append(unseen, uid)
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	ref := folders.Ref{ID: f.ID, UIDValidity: f.UIDValidity}
	var deleteErr, moveErr error
	if len(seen) > 0 {
		_, deleteErr = mbox.Delete(ctx, ref, seen, false)
	}
	if len(unseen) > 0 {
		_, moveErr = moveMessages(ctx, mbox, ref, unseen, &wire.MailAction{Action: "trash"})
	}
	if err := errors.Join(deleteErr, moveErr); err != nil {
		h.Log.Warn("cannot remove an old webmail draft", "account", string(mbox.Login), "error", err)
	}
	return len(seen) > 0
}

// storedHeader returns the header of a stored message, or nil if it is gone or unreadable.
func storedHeader(mbox *mailbox.Mailbox, at storedMessage) mimeparse.Header {
	e, ok, _ := mbox.Entry(at.folder, at.uid)
	if !ok {
		return nil
	}
	o, err := openEntry(mbox, at.folder, e)
	if err != nil {
		return nil
	}
	return mimeparse.Open(o.data, mimeparse.Primary).Header
}
