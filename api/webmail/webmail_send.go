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

// Submit hands a customer's message to the relay; smtpd.Server has one.
type Submit func(login mail.Login, at netip.Addr, from mail.Address, to []mail.Address, text []byte) (mail.ID, error)

const (
	maxSends   = 1000             // messages of which a node remembers that it has sent them
	sentLooked = 10               // the last of the sent mail, which tell what other nodes have
	copyTime   = 15 * time.Second // for what is noted behind a message that has left
)

// sends lets a message leave once, however often its button is pressed.
type sends struct {
	mu     sync.Mutex // guards the rest; held for map operations only
	known  map[string]*sending
	oldest []string
}

type sending struct {
	done chan struct{} // closed when the rest is there
	out  wire.LetterSent
	err  error
}

// once calls send unless that was done for a key, or is being done. What has failed may be tried again.
func (s *sends) once(key string, send func() (wire.LetterSent, error)) (wire.LetterSent, error) {
	s.mu.Lock()
	one := s.known[key]
	first := one == nil
	if first {
		one = &sending{done: make(chan struct{}), err: mail.Fail(mail.Other, "internal server error")}
		s.known[key] = one
	}
	s.mu.Unlock()
	if !first {
		<-one.done
		out := one.out
		out.Again = true
		return out, one.err
	}
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		close(one.done)
		if one.err != nil {
			delete(s.known, key)
		} else if s.oldest = append(s.oldest, key); len(s.oldest) > maxSends {
			delete(s.known, s.oldest[0])
			s.oldest = slices.Delete(s.oldest, 0, 1)
		}
	}()
	one.out, one.err = send()
	return one.out, one.err
}

// owns reports whether mail to an address is an account's.
func (h *Handler) owns(login mail.Login, a mail.Address) (bool, error) {
	at, err := h.Node.Directory().Lookup(a)
	return err == nil && at.Account != nil && at.Account.Login == login, err
}

func (h *Handler) draftKey() string {
	chance := h.Host.Rand("draft")
	return fmt.Sprintf("%016x%016x", chance.Uint64(), chance.Uint64())
}

func (h *Handler) getDraft(ctx context.Context, in *struct {
	endpoint.LoginPath
	Folder int64 `query:"folder" minimum:"0" maximum:"4294967295" doc:"folder of the message being replied to"`
	UID    int64 `query:"uid" minimum:"0" maximum:"4294967295" doc:"UID of the message being replied to; 0 for a new message"`
	All    bool  `query:"all" doc:"reply to all recipients"`
}) (*endpoint.Response[wire.Draft], error) {
	box, err := h.box(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	own := func(a mail.Address) bool { ok, _ := h.owns(box.Login, a); return ok } // this is only what is proposed
	var d wire.Draft
	if in.UID != 0 {
		l, header, err := h.readLetter(ctx, LetterPath{FolderPath{in.LoginPath, in.Folder}, in.UID})
		if err != nil {
			return nil, err
		}
		d = mailview.Reply(l, header, in.All, own)
		if d.Folder, d.UID = in.Folder, in.UID; l.Recipient != "" && own(l.Recipient) {
			d.From = string(l.Recipient)
		}
	}
	if d.Key = h.draftKey(); d.From == "" {
		d.From = h.usualAuthor(box)
	}
	return &endpoint.Response[wire.Draft]{Body: d}, nil
}

// usualAuthor is who wrote the account's last message, else its address at the provider; empty: it has none.
func (h *Handler) usualAuthor(box *mailbox.Mailbox) string {
	for _, header := range lastSent(box, 1) {
		var head wire.LetterHead
		mailview.ReadHeader(header, &head)
		if a, err := mail.ParseAddress(head.From.Address); err == nil {
			if ok, _ := h.owns(box.Login, a); ok {
				return mailview.FormatAddress(head.From)
			}
		}
	}
	return accounts.AddressHere(h.Node.Directory(), box.Login)
}

// lastSent gives the headers of the newest sent mail, as far as they can be read.
func lastSent(box *mailbox.Mailbox, most int) (out []mimeparse.Header) {
	all, err := box.Folders()
	i := slices.IndexFunc(all, func(f folders.Folder) bool { return f.SpecialUse == folders.Sent })
	if i < 0 {
		return nil
	}
	for e := range box.NewestFirst(all[i].ID, 0, &err) {
		if o, err := open(box, all[i].ID, e); err == nil {
			out = append(out, mimeparse.Open(o.text, mimeparse.Primary).Header)
		}
		if most--; most == 0 {
			break
		}
	}
	return out
}

func (h *Handler) sendLetter(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.Draft
}) (*endpoint.Response[wire.LetterSent], error) {
	box, err := h.box(ctx, in.LoginPath)
	if err != nil {
		return nil, err
	}
	d := in.Body
	d.Key = cmp.Or(d.Key, h.draftKey())
	w, err := mailview.Compose(d, time.Now())
	if err != nil {
		return nil, err
	}
	if ok, err := h.owns(box.Login, w.From); !ok {
		return nil, cmp.Or(err, error(mail.Fail(mail.Invalid, fmt.Sprintf("from: this address does not belong to account %s", box.Login))))
	}
	out, err := h.State.sends.once(string(box.Login)+" "+w.MessageID, func() (wire.LetterSent, error) {
		if slices.ContainsFunc(lastSent(box, sentLooked), func(header mimeparse.Header) bool { return header.Get("Message-ID") == w.MessageID }) {
			return wire.LetterSent{Again: true}, nil
		}
		at, _ := ctx.Value(endpoint.ClientAddrKey{}).(netip.Addr) // the admin socket has none
		id, err := h.Submit(box.Login, at, w.From, w.To, w.Data)
		if err != nil {
			return wire.LetterSent{}, err
		}
		return wire.LetterSent{QueueID: id.String(), NoCopy: h.noteSent(ctx, box, &d, w)}, nil
	})
	return &endpoint.Response[wire.LetterSent]{Body: out}, err
}

// noteSent keeps a copy of a message that has left, and says why it could not. Nothing here is an error:
// he would send it again.
func (h *Handler) noteSent(ctx context.Context, box *mailbox.Mailbox, d *wire.Draft, w *mailview.Message) (noCopy string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), copyTime)
	defer cancel()
	sent, err := folderFor(ctx, box, folders.Sent)
	if err == nil {
		_, err = box.Append(ctx, sent.ID, bytes.NewReader(w.Data), int64(len(w.Data)), 0, folders.FlagSet{Flags: folders.Seen})
	}
	if d.UID != 0 { // it may have been pushed or deleted meanwhile
		_ = box.StoreFlags(ctx, folders.FolderID(d.Folder), []folders.UID{folders.UID(d.UID)}, folders.FlagsAdd, folders.FlagSet{Flags: folders.Answered})
	}
	if err == nil {
		return ""
	}
	words, ours := mailbox.ClientText(err)
	if ours {
		h.Log.Warn("webmail message sent, but saving a copy failed", "account", string(box.Login), "error", err)
		return "the server could not store it"
	}
	return words
}
