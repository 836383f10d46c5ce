package webmail

import (
	"cmp"
	"context"
	"io"
	"iter"
	"net/netip"
	"slices"
	"sync"
	"time"

	"bsmtpd/account/inbox"
	"bsmtpd/account/ownership"
	"bsmtpd/api/accounts"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/mailview"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool/folders"
)

// SubmitFunc submits a customer's message for relaying and returns its queue ID. smtpd.Server provides one.
type SubmitFunc func(
	login mail.Login, clientAddr netip.Addr, from mail.Address, to []mail.Address, data io.Reader, size int64, fromInbox *inbox.Submission,
) (mail.ID, error)

const (
	maxTrackedSends = 1000        // sent messages that each node remembers for deduplication
	maxSentChecked  = 10          // newest messages in Sent that are checked for a send by another node
	cleanupTimeout  = time.Minute // for saving the copy, deleting drafts and setting flags after a message is stored
)

// sendDeduper ensures that a message is sent only once, even if the request is repeated.
type sendDeduper struct {
	mu    sync.Mutex // guards the fields below; not held during a send
	byKey map[string]*sendCall
	order []string
}

// sendCall is a running or completed send.
type sendCall struct {
	done   chan struct{} // closed once result and err are set
	result wire.DraftSent
	err    error
}

// once calls send unless a call with the same key is running or has succeeded. In that case it returns that call's
// result, with Again set. A failed send can be retried.
func (s *sendDeduper) once(key string, send func() (wire.DraftSent, error)) (wire.DraftSent, error) {
	s.mu.Lock()
	call := s.byKey[key]
	first := call == nil
	if first {
		call = &sendCall{done: make(chan struct{}), err: mail.Fail(mail.Other, "internal server error")}
		s.byKey[key] = call
	}
	s.mu.Unlock()
	if !first {
		<-call.done
		out := call.result
		out.Again = true
		return out, call.err
	}
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		close(call.done)
		if call.err != nil {
			delete(s.byKey, key)
		} else if s.order = append(s.order, key); len(s.order) > maxTrackedSends {
			delete(s.byKey, s.order[0])
			s.order = slices.Delete(s.order, 0, 1)
		}
	}()
	call.result, call.err = send()
	return call.result, call.err
}

// maySendAs reports whether an account or user mailbox may use an address as the author of a message.
func (h *Handler) maySendAs(login mail.Login, a mail.Address) (bool, error) {
	owner, _, err := ownership.Resolver{Directory: h.Node.Directory()}.Owner(login, a)
	return err == nil && owner == ownership.Own, err
}

// defaultFrom returns the From address of the last sent message, or else the address of the user mailbox or the
// account's address at the provider. It returns "" if there is none. An emergency inbox has only its own address.
func (h *Handler) defaultFrom(mbox *mailbox.Mailbox) string {
	if own := mbox.Recipient(); own != "" {
		return string(own)
	}
	for _, header := range newestHeaders(mbox, folders.Sent, 1) {
		var head wire.MailSummary
		mailview.ReadHeader(header, &head)
		if a, err := mail.ParseAddress(head.From.Address); err == nil {
			if ok, _ := h.maySendAs(mbox.Login, a); ok {
				return mailview.FormatAddress(head.From)
			}
		}
	}
	if a, _ := h.Node.Directory().Account(mbox.Login); a != nil && (a.IsMailbox() || a.NoLoginAddress) {
		return string(a.PrimaryAddress())
	}
	return accounts.ProviderAddress(h.Node.Directory(), mbox.Login)
}

// newestHeaders yields the UIDs and headers of the newest limit messages in a special folder, skipping unreadable ones.
// A header may have only the fields of mailview.ListFields.
func newestHeaders(mbox *mailbox.Mailbox, use folders.SpecialUse, limit int) iter.Seq2[folders.UID, mimeparse.Header] {
	return func(yield func(folders.UID, mimeparse.Header) bool) {
		f, err := specialFolder(mbox, use)
		if use == folders.Sent && mbox.Recipient() != "" { // an emergency inbox queues its copies
			f, err = mbox.Folder(folders.Waiting)
		}
		if err != nil {
			return
		}
		remaining := limit
		for e := range mbox.NewestFirst(f.ID, 0, &err) {
			if o, err := openEntry(mbox, f.ID, e, mailview.ListFields()...); err == nil && !yield(e.UID, mimeparse.Open(o.data, mimeparse.Primary).Header) {
				return
			}
			if remaining--; remaining == 0 {
				return
			}
		}
	}
}

// draftRequest is a request to save or send a message.
type draftRequest struct {
	endpoint.LoginPath
	Body wire.DraftMessage
}

func (h *Handler) sendMessage(ctx context.Context, in *draftRequest) (*endpoint.Response[wire.DraftSent], error) {
	mbox, err := h.openMailbox(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	d := &in.Body
	d.Key = cmp.Or(d.Key, h.newDraftKey())
	msg, err := mailview.Compose(d, time.Now())
	if err != nil {
		return nil, err
	}
	if own := mbox.Recipient(); own != "" && !inbox.Covers(own, msg.From) {
		return nil, mail.InvalidField("from", "an emergency inbox can send only as %s", own)
	}
	if ok, err := h.maySendAs(mbox.Login, msg.From); !ok {
		return nil, cmp.Or(err, error(mail.InvalidField("from", "this address does not belong to account %s", mbox.Login)))
	}
	// A send continues after its client has disconnected, because the second request of a double click waits for it.
	ctx = context.WithoutCancel(ctx)
	out, err := h.State.sends.once(string(mbox.Login)+" "+msg.MessageID, func() (wire.DraftSent, error) { return h.submit(ctx, mbox, d, msg) })
	if err == nil && out.Again {
		h.removeDrafts(ctx, mbox, d, msg, 0)
	}
	return endpoint.Respond(out), err
}

// submit sends a message unless it is already in the Sent folder. It then saves a copy and deletes the draft.
func (h *Handler) submit(ctx context.Context, mbox *mailbox.Mailbox, d *wire.DraftMessage, msg *mailview.Message) (wire.DraftSent, error) {
	for _, header := range newestHeaders(mbox, folders.Sent, maxSentChecked) {
		if header.Get("Message-ID") == msg.MessageID {
			return wire.DraftSent{Again: true}, nil
		}
	}
	files, err := h.openAttachments(mbox, d)
	if err != nil {
		return wire.DraftSent{}, err
	}
	defer files.release()
	clientAddr, _ := ctx.Value(endpoint.ClientAddrKey{}).(netip.Addr) // zero for the admin socket
	data, size := msg.Open(files.content)
	fromInbox, err := h.inboxSubmission(ctx, mbox, len(msg.To), size)
	if err != nil {
		return wire.DraftSent{}, err
	}
	id, err := h.Submit(mbox.Login, clientAddr, msg.From, msg.To, data, size, fromInbox)
	if err != nil {
		return wire.DraftSent{}, err
	}
	files.markStored()
	if fromInbox != nil { // the copy is already queued, and nothing else may change
		return wire.DraftSent{QueueID: id.String()}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	_, _, err = appendCopy(ctx, mbox, folders.Sent, msg, files)
	if h.removeDrafts(ctx, mbox, d, msg, 0) && mail.KindOf(err) == mail.OverQuota {
		_, _, err = appendCopy(ctx, mbox, folders.Sent, msg, files)
	}
	flagOriginal(ctx, mbox, d)
	return wire.DraftSent{QueueID: id.String(), NoCopy: h.copyFailure(mbox, err)}, nil
}

// inboxSubmission describes a message from an emergency inbox, or returns nil for other mail. The command that stores
// the message checks the limit and the quota again; failing here saves the transfer of a large body.
func (h *Handler) inboxSubmission(ctx context.Context, mbox *mailbox.Mailbox, recipients int, size int64) (*inbox.Submission, error) {
	if mbox.Recipient() == "" {
		return nil, nil
	}
	sub := &inbox.Submission{Login: mbox.Login, LinkID: endpoint.CallerOf(ctx).Session.Name, Recipients: recipients}
	if err := h.Inboxes.InboxLinks().CheckLimit(sub, h.Node.Now()); err != nil {
		return nil, err
	}
	used, quota, err := mbox.Quota()
	if err == nil && used+size > quota {
		err = inbox.ErrCopyOverQuota()
	}
	return sub, err
}

// appendCopy stores the author's copy of a message in the Sent or Drafts folder.
func appendCopy(ctx context.Context, mbox *mailbox.Mailbox, use folders.SpecialUse, msg *mailview.Message, files *attachmentSet) (folders.Folder, folders.UID, error) {
	f, err := ensureSpecialFolder(ctx, mbox, use)
	if err != nil {
		return f, 0, err
	}
	flags := folders.Seen
	if use == folders.Drafts {
		flags |= folders.Draft
	}
	data, size := msg.OpenCopy(files.content)
	uid, err := mbox.Append(ctx, f.ID, data, size, 0, folders.FlagSet{Flags: flags})
	return f, uid, err
}

// flagOriginal flags the original of a reply or a forward. It ignores errors, because the original may have been
// pushed or deleted.
func flagOriginal(ctx context.Context, mbox *mailbox.Mailbox, d *wire.DraftMessage) {
	flags := folders.FlagSet{Flags: folders.Answered}
	if d.Forward {
		flags = folders.FlagSet{Keywords: []string{"$Forwarded"}} // RFC 5550 section 5.9
	}
	if f, err := mbox.Folder(folders.FolderID(d.Folder)); d.UID != 0 && err == nil {
		ref := folders.Ref{ID: f.ID, UIDValidity: cmp.Or(d.UIDValidity, f.UIDValidity)}
		_ = mbox.StoreFlags(ctx, ref, []folders.UID{folders.UID(d.UID)}, folders.FlagsAdd, flags)
	}
}

// copyFailure returns why the copy of a sent message could not be stored, or "" if err is nil. The request does not
// fail, because the user would then send the message again.
func (h *Handler) copyFailure(mbox *mailbox.Mailbox, err error) string {
	if err == nil {
		return ""
	}
	reason, internal := mailbox.ClientText(err)
	if internal {
		h.Log.Warn("webmail message sent, but saving a copy failed", "account", string(mbox.Login), "error", err)
		return "the server could not store it"
	}
	return reason
}
