package webmail

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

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
type SubmitFunc func(login mail.Login, clientAddr netip.Addr, from mail.Address, to []mail.Address, data []byte) (mail.ID, error)

const (
	maxTrackedSends = 1000             // sent messages that each node remembers for deduplication
	maxSentChecked  = 10               // newest messages in Sent that are checked for a send by another node
	saveCopyTimeout = 15 * time.Second // for saving the copy and setting flags after a message is sent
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
	result wire.LetterSent
	err    error
}

// once calls send unless a call with the same key is running or has succeeded. In that case it returns that call's
// result, with Again set. A failed send can be retried.
func (s *sendDeduper) once(key string, send func() (wire.LetterSent, error)) (wire.LetterSent, error) {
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

// ownsAddress reports whether an email address belongs to an account.
func (h *Handler) ownsAddress(login mail.Login, a mail.Address) (bool, error) {
	dest, err := h.Node.Directory().Lookup(a)
	return err == nil && dest.Account != nil && dest.Account.Login == login, err
}

func (h *Handler) newDraftKey() string {
	rng := h.Host.Rand("draft")
	return fmt.Sprintf("%016x%016x", rng.Uint64(), rng.Uint64())
}

func (h *Handler) getDraft(ctx context.Context, in *struct {
	endpoint.LoginPath
	Folder int64 `query:"folder" minimum:"0" maximum:"4294967295" doc:"folder of the message being replied to"`
	UID    int64 `query:"uid" minimum:"0" maximum:"4294967295" doc:"UID of the message being replied to; 0 for a new message"`
	All    bool  `query:"all" doc:"reply to all recipients"`
}) (*endpoint.Response[wire.Draft], error) {
	mbox, err := h.openMailbox(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	isOwn := func(a mail.Address) bool { ok, _ := h.ownsAddress(mbox.Login, a); return ok } // only for a suggestion; sendMessage checks again
	var d wire.Draft
	if in.UID != 0 {
		f, err := mbox.Folder(folders.FolderID(in.Folder))
		if err != nil {
			return nil, err
		}
		msg, header, err := h.readMessage(ctx, MessagePath{FolderPath{in.LoginPath, in.Folder}, in.UID})
		if err != nil {
			return nil, err
		}
		d = mailview.Reply(msg, header, in.All, isOwn)
		if d.Folder, d.UID, d.UIDValidity = in.Folder, in.UID, f.UIDValidity; msg.Recipient != "" && isOwn(msg.Recipient) {
			d.From = string(msg.Recipient)
		}
	}
	if d.Key = h.newDraftKey(); d.From == "" {
		d.From = h.defaultFrom(mbox)
	}
	return &endpoint.Response[wire.Draft]{Body: d}, nil
}

// defaultFrom returns the From address of the account's last sent message, or else its address at the provider, or
// "" if it has neither.
func (h *Handler) defaultFrom(mbox *mailbox.Mailbox) string {
	for _, header := range lastSentHeaders(mbox, 1) {
		var head wire.LetterHead
		mailview.ReadHeader(header, &head)
		if a, err := mail.ParseAddress(head.From.Address); err == nil {
			if ok, _ := h.ownsAddress(mbox.Login, a); ok {
				return mailview.FormatAddress(head.From)
			}
		}
	}
	return accounts.ProviderAddress(h.Node.Directory(), mbox.Login)
}

// lastSentHeaders returns the headers of the newest limit messages in the Sent folder, skipping unreadable ones.
func lastSentHeaders(mbox *mailbox.Mailbox, limit int) (out []mimeparse.Header) {
	all, err := mbox.Folders()
	i := slices.IndexFunc(all, func(f folders.Folder) bool { return f.SpecialUse == folders.Sent })
	if i < 0 {
		return nil
	}
	for e := range mbox.NewestFirst(all[i].ID, 0, &err) {
		if o, err := openEntry(mbox, all[i].ID, e); err == nil {
			out = append(out, mimeparse.Open(o.data, mimeparse.Primary).Header)
		}
		if limit--; limit == 0 {
			break
		}
	}
	return out
}

func (h *Handler) sendMessage(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.Draft
}) (*endpoint.Response[wire.LetterSent], error) {
	mbox, err := h.openMailbox(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	d := in.Body
	d.Key = cmp.Or(d.Key, h.newDraftKey())
	msg, err := mailview.Compose(d, time.Now())
	if err != nil {
		return nil, err
	}
	if ok, err := h.ownsAddress(mbox.Login, msg.From); !ok {
		return nil, cmp.Or(err, error(mail.Fail(mail.Invalid, fmt.Sprintf("from: this address does not belong to account %s", mbox.Login))))
	}
	out, err := h.State.sends.once(string(mbox.Login)+" "+msg.MessageID, func() (wire.LetterSent, error) {
		if slices.ContainsFunc(lastSentHeaders(mbox, maxSentChecked), func(header mimeparse.Header) bool { return header.Get("Message-ID") == msg.MessageID }) {
			return wire.LetterSent{Again: true}, nil
		}
		clientAddr, _ := ctx.Value(endpoint.ClientAddrKey{}).(netip.Addr) // zero for the admin socket
		id, err := h.Submit(mbox.Login, clientAddr, msg.From, msg.To, msg.Data)
		if err != nil {
			return wire.LetterSent{}, err
		}
		return wire.LetterSent{QueueID: id.String(), NoCopy: h.saveSentCopy(ctx, mbox, &d, msg)}, nil
	})
	return &endpoint.Response[wire.LetterSent]{Body: out}, err
}

// saveSentCopy stores a sent message in the Sent folder and flags the original of a reply as answered. It returns
// why the copy could not be stored, or "". That is not an error, because the user would then send the message
// again.
func (h *Handler) saveSentCopy(ctx context.Context, mbox *mailbox.Mailbox, d *wire.Draft, msg *mailview.Message) (failure string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveCopyTimeout)
	defer cancel()
	sent, err := ensureSpecialFolder(ctx, mbox, folders.Sent)
	if err == nil {
		_, err = mbox.Append(ctx, sent.ID, bytes.NewReader(msg.Data), int64(len(msg.Data)), 0, folders.FlagSet{Flags: folders.Seen})
	}
	if f, ferr := mbox.Folder(folders.FolderID(d.Folder)); d.UID != 0 && ferr == nil { // errors are ignored: the original may have been pushed or deleted
		ref := folders.Ref{ID: f.ID, UIDValidity: cmp.Or(d.UIDValidity, f.UIDValidity)}
		_ = mbox.StoreFlags(ctx, ref, []folders.UID{folders.UID(d.UID)}, folders.FlagsAdd, folders.FlagSet{Flags: folders.Answered})
	}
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
