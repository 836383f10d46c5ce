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

// SubmitFunc hands a customer's message to the relay; smtpd.Server has one.
type SubmitFunc func(login mail.Login, clientAddr netip.Addr, from mail.Address, to []mail.Address, data []byte) (mail.ID, error)

const (
	maxTrackedSends = 1000             // messages of which a node remembers that it has sent them
	maxSentChecked  = 10               // the last of the sent mail, which tell what other nodes have
	saveCopyTimeout = 15 * time.Second // for what is noted behind a message that has left
)

// sendDeduper lets a message leave once, however often its button is pressed.
type sendDeduper struct {
	mu    sync.Mutex // guards the rest; held for map operations only
	byKey map[string]*sendCall
	order []string
}

type sendCall struct {
	done   chan struct{} // closed when the rest is there
	result wire.LetterSent
	err    error
}

// once calls send unless that was done for a key, or is being done. What has failed may be tried again.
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

// ownsAddress reports whether mail to an address is an account's.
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
	isOwn := func(a mail.Address) bool { ok, _ := h.ownsAddress(mbox.Login, a); return ok } // this is only what is proposed
	var d wire.Draft
	if in.UID != 0 {
		msg, header, err := h.readMessage(ctx, MessagePath{FolderPath{in.LoginPath, in.Folder}, in.UID})
		if err != nil {
			return nil, err
		}
		d = mailview.Reply(msg, header, in.All, isOwn)
		if d.Folder, d.UID = in.Folder, in.UID; msg.Recipient != "" && isOwn(msg.Recipient) {
			d.From = string(msg.Recipient)
		}
	}
	if d.Key = h.newDraftKey(); d.From == "" {
		d.From = h.defaultFrom(mbox)
	}
	return &endpoint.Response[wire.Draft]{Body: d}, nil
}

// defaultFrom is who wrote the account's last message, else its address at the provider; empty: it has none.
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

// lastSentHeaders gives the headers of the newest sent mail, as far as they can be read.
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
		clientAddr, _ := ctx.Value(endpoint.ClientAddrKey{}).(netip.Addr) // the admin socket has none
		id, err := h.Submit(mbox.Login, clientAddr, msg.From, msg.To, msg.Data)
		if err != nil {
			return wire.LetterSent{}, err
		}
		return wire.LetterSent{QueueID: id.String(), NoCopy: h.saveSentCopy(ctx, mbox, &d, msg)}, nil
	})
	return &endpoint.Response[wire.LetterSent]{Body: out}, err
}

// saveSentCopy keeps a copy of a message that has left, and says why it could not. Nothing here is an error:
// he would send it again.
func (h *Handler) saveSentCopy(ctx context.Context, mbox *mailbox.Mailbox, d *wire.Draft, msg *mailview.Message) (failure string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveCopyTimeout)
	defer cancel()
	sent, err := ensureSpecialFolder(ctx, mbox, folders.Sent)
	if err == nil {
		_, err = mbox.Append(ctx, sent.ID, bytes.NewReader(msg.Data), int64(len(msg.Data)), 0, folders.FlagSet{Flags: folders.Seen})
	}
	if d.UID != 0 { // it may have been pushed or deleted meanwhile
		_ = mbox.StoreFlags(ctx, folders.FolderID(d.Folder), []folders.UID{folders.UID(d.UID)}, folders.FlagsAdd, folders.FlagSet{Flags: folders.Answered})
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
