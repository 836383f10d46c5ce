package webmail

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"iter"
	"strconv"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/mailview"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool/folders"
)

// An attachment is identified by the SHA-256 of its content. Its ID therefore stays valid when the file moves from an
// upload into a draft, or from one version of a draft to the next.

// maxAttachmentBytes returns the limit on the total size of a message's attachments. The encoded message must fit the
// limits of both the relay and the folders.
func (h *Handler) maxAttachmentBytes() int64 {
	limit := h.Mailbox.MaxMessageBytes()
	if h.SubmitSize != nil {
		limit = min(limit, cmp.Or(h.SubmitSize(), limit))
	}
	return mailview.MaxFileBytes(limit)
}

func errTooLarge(limit int64) error {
	return mail.InvalidField("attachments", "together they must not exceed %s; remove one, or send a link instead", mail.Size(limit))
}

// uploadRequest is a request whose body is a file.
type uploadRequest struct {
	endpoint.LoginPath
	Name string `query:"name" doc:"file name"`
	Type string `query:"type" doc:"content type; the default is application/octet-stream"`

	request huma.Context
}

// Resolve implements huma.Resolver. It keeps the request, so that the handler can stream its body.
func (u *uploadRequest) Resolve(ctx huma.Context) []error {
	u.request = ctx
	return u.LoginPath.Resolve(ctx)
}

func (h *Handler) uploadFile(ctx context.Context, in *uploadRequest) (*endpoint.Response[wire.DraftFile], error) {
	mbox, err := h.openMailbox(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	limit := h.maxAttachmentBytes()
	if size, _ := strconv.ParseInt(in.request.Header("Content-Length"), 10, 64); size > limit {
		return nil, errTooLarge(limit)
	}
	release, err := h.State.uploaders.acquire(mbox.Login)
	if err != nil {
		return nil, err
	}
	defer release()
	u, err := h.copyToTemp(mbox, h.Streams.BodyReader(in.request), limit)
	if err != nil {
		return nil, err
	}
	if u.size > limit {
		u.file.Close()
		return nil, errTooLarge(limit)
	}
	h.State.uploads.release(h.State.uploads.add(u, uploadLifetime))
	out := wire.DraftFile{ID: u.id, Name: mailview.CleanFileName(in.Name), Type: mailview.CleanFileType(in.Type), Size: u.size}
	return endpoint.Respond(out), nil
}

// copyToTemp copies content to a temporary file, which the caller must close or add to the upload store. It stops as
// soon as the size exceeds limit.
func (h *Handler) copyToTemp(mbox *mailbox.Mailbox, content io.Reader, limit int64) (*upload, error) {
	file, err := h.Mailbox.CreateTemp()
	if err != nil {
		return nil, err
	}
	u := &upload{login: mbox.Login, inbox: mbox.Recipient(), file: file}
	if u.id, u.size, err = copyAndHash(file, io.LimitReader(content, limit+1)); err != nil {
		file.Close()
		return nil, fmt.Errorf("store attachment: %w", err)
	}
	return u, nil
}

// copyAndHash copies a file, and returns its attachment ID and size.
func copyAndHash(dst io.Writer, content io.Reader) (id string, size int64, err error) {
	hash := sha256.New()
	size, err = io.Copy(io.MultiWriter(hash, dst), content)
	return hex.EncodeToString(hash.Sum(nil)), size, err
}

// storedMessage identifies a message in a folder.
type storedMessage struct {
	folder folders.FolderID
	uid    folders.UID
}

// parseStored passes a stored message to read, while holding a read slot. It returns mail.NotFound if the message is
// gone.
func (h *Handler) parseStored(mbox *mailbox.Mailbox, at storedMessage, read func(*mimeparse.Message) error) error {
	e, ok, err := mbox.Entry(at.folder, at.uid)
	if !ok {
		return cmp.Or(err, error(mail.Fail(mail.NotFound, "the message is no longer in this folder")))
	}
	o, err := openEntry(mbox, at.folder, e)
	if err != nil {
		return err
	}
	release, err := h.State.AcquireReadSlot(mbox.Login)
	if err != nil {
		return err
	}
	defer release()
	m := mimeparse.Open(o.data, mimeparse.Primary)
	err = read(m)
	return cmp.Or(m.Err(), err)
}

// listAttachments returns the first count attachments of a stored message.
func (h *Handler) listAttachments(mbox *mailbox.Mailbox, at storedMessage, list mailview.FileLister, count int) (out []wire.DraftFile, err error) {
	if count == 0 {
		return nil, nil
	}
	err = h.parseStored(mbox, at, func(m *mimeparse.Message) error {
		for f, content := range list(m) {
			id, size, err := copyAndHash(io.Discard, content)
			if out = append(out, wire.DraftFile{ID: id, Name: f.Name, Type: f.Type, Size: size}); err != nil || len(out) == count {
				return err
			}
		}
		return nil
	})
	return out, err
}

// attachmentSet holds the attachments of a message that is being saved or sent.
type attachmentSet struct {
	store   *uploadStore
	byID    map[string]*upload  // nil while the file has not been found
	missing int                 // number of nil values in byID
	size    int64               // of the files in byID
	content []*io.SectionReader // in the draft's order

	releaseSlot func() // nil if there are no attachments
}

func (s *attachmentSet) add(u *upload) {
	s.byID[u.id], s.missing, s.size = u, s.missing-1, s.size+u.size
}

func (s *attachmentSet) release() {
	for _, u := range s.byID {
		if u != nil {
			s.store.release(u)
		}
	}
	if s.releaseSlot != nil {
		s.releaseSlot()
	}
}

// markStored shortens the lifetime of the uploads, because a stored message now contains them.
func (s *attachmentSet) markStored() {
	for _, u := range s.byID {
		s.store.setLifetime(u, storedUploadLifetime)
	}
}

// openAttachments finds the attachments of d among the account's uploads, in the saved versions of d, and in its
// original. The caller must release them.
func (h *Handler) openAttachments(mbox *mailbox.Mailbox, d *wire.DraftMessage) (*attachmentSet, error) {
	set, limit := &attachmentSet{store: &h.State.uploads, byID: map[string]*upload{}}, h.maxAttachmentBytes()
	var err error
	if len(d.Attachments) > 0 {
		if set.releaseSlot, err = h.State.writers.acquire(mbox.Login); err != nil {
			return nil, err
		}
	}
	for _, f := range d.Attachments {
		set.byID[f.ID] = nil
	}
	set.missing = len(set.byID)
	// The second search finds the files in a winmail.dat file, and those of a draft that a concurrent save replaced
	// during the first.
	err = h.findAttachments(mbox, d, mailview.Attachments, set, limit)
	if err == nil {
		err = h.findAttachments(mbox, d, mailview.UnpackedAttachments, set, limit)
	}
	var size int64
	for i := 0; err == nil && i < len(d.Attachments); i++ {
		if u := set.byID[d.Attachments[i].ID]; u == nil {
			err = missingAttachmentError(mailview.CleanFileName(d.Attachments[i].Name))
		} else if set.content, size = append(set.content, io.NewSectionReader(u.file, 0, u.size)), size+u.size; size > limit {
			err = errTooLarge(limit)
		}
	}
	if err != nil {
		set.release()
		return nil, err
	}
	return set, nil
}

// findAttachments adds the missing files that it can find to set.
func (h *Handler) findAttachments(mbox *mailbox.Mailbox, d *wire.DraftMessage, list mailview.FileLister, set *attachmentSet, limit int64) error {
	for id, u := range set.byID {
		if u == nil {
			if u = set.store.acquire(mbox.Login, mbox.Recipient(), id); u != nil {
				set.add(u)
			}
		}
	}
	if set.missing == 0 {
		return nil
	}
	var sources []storedMessage
	drafts, uids := savedVersions(mbox, d)
	for _, uid := range uids {
		sources = append(sources, storedMessage{drafts.ID, uid})
	}
	if d.UID != 0 {
		sources = append(sources, storedMessage{folders.FolderID(d.Folder), folders.UID(d.UID)})
	}
	for i := 0; i < len(sources) && set.missing > 0; i++ {
		err := h.parseStored(mbox, sources[i], func(m *mimeparse.Message) error { return h.extractAttachments(mbox, list(m), set, limit) })
		if err != nil && mail.KindOf(err) != mail.NotFound {
			return err
		}
	}
	return nil
}

// extractAttachments adds the files that are missing from set to the upload store and to set.
func (h *Handler) extractAttachments(mbox *mailbox.Mailbox, files iter.Seq2[wire.Attachment, io.Reader], set *attachmentSet, limit int64) error {
	for _, content := range files {
		u, err := h.copyToTemp(mbox, content, maxExtractedBytes)
		if err != nil {
			return err
		}
		if found, wanted := set.byID[u.id]; !wanted || found != nil {
			u.file.Close()
			continue
		}
		if set.size+u.size > limit {
			u.file.Close()
			return errTooLarge(limit)
		}
		if set.add(set.store.add(u, storedUploadLifetime)); set.missing == 0 {
			break
		}
	}
	return nil
}

func missingAttachmentError(name string) error {
	err := mail.FieldErrorf("attachments", "%q is no longer available; remove it, or attach it again", name)
	err.Value = name
	return &mail.Error{Kind: mail.Invalid, Code: mail.CodeAttachmentMissing, Err: err}
}
