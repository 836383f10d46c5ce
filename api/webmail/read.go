package webmail

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"math"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/mailview"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"
)

// A listing or search stops after the message at which it reaches one of these limits, and returns a cursor.
const (
	defaultPageSize   = 50 // messages returned
	maxSearchMessages = 10_000
	maxSearchBytes    = 128 << 20
	maxSearchTime     = 2 * time.Second
)

// openedMessage is a message in a folder, with a reader positioned at the start of its content.
type openedMessage struct {
	summary wire.MailSummary
	from    mail.Address // envelope sender
	stored  *mailbox.Message
	data    io.Reader
}

// openEntry opens the message of a folder entry. Even on error, o.summary contains the entry's own metadata.
// If fields are named, o.data may have only those header fields, which avoids a read from the object store.
func openEntry(mbox *mailbox.Mailbox, folder folders.FolderID, e folders.Entry, fields ...string) (o openedMessage, err error) {
	o.summary = wire.MailSummary{UID: int64(e.UID), Arrived: e.Date.Std(), Seen: e.FlagSet.Flags&folders.Seen != 0, Answered: e.FlagSet.Flags&folders.Answered != 0}
	o.summary.Flagged = e.FlagSet.Flags&folders.Flagged != 0
	if !folders.IsPlaceholder(e.To) {
		o.summary.Recipient = e.To
	}
	msg, err := mbox.Message(e.Copy(folder))
	if err != nil {
		return o, err
	}
	o.from, o.summary.From.Address, o.summary.Size = msg.From, string(msg.From), msg.Size
	o.summary.Spam = msg.TaggedAsSpam() && !e.FlagSet.HasKeyword(mailbox.NotJunkKeyword)
	if o.stored = msg; len(fields) > 0 {
		o.data, err = msg.OpenHeader(fields...)
	} else {
		o.data, err = msg.Open()
	}
	return o, err
}

func (h *Handler) listMessages(ctx context.Context, in *struct {
	FolderPath
	wire.MailQuery
}) (*endpoint.Response[wire.MailList], error) {
	mbox, f, err := h.openFolder(ctx, in.FolderPath)
	if err != nil {
		return nil, err
	}
	if in.Words != "" {
		release, err := h.State.AcquireReadSlot(mbox.Login)
		if err != nil {
			return nil, err
		}
		defer release()
	}
	out := wire.MailList{Letters: []wire.MailSummary{}}
	search, start, last := mailview.NewSearch(in.Words, in.In), time.Now(), folders.UID(0)
	m := mimeparse.Open(http.NoBody, mimeparse.Primary) // reused for every message
	var bytesRead int64
	var consumed bytes.Buffer // the start of the current message, so that it is opened only once
	fields, ahead := search.Fields(), lookahead{mbox: mbox, folder: f.ID}
	for e := range mbox.NewestFirst(f.ID, folders.UID(in.Before), &err) {
		limitReached := len(out.Letters) == cmp.Or(in.Limit, defaultPageSize) || out.Looked == maxSearchMessages || bytesRead > maxSearchBytes
		if limitReached || in.Words != "" && last != 0 && time.Since(start) > maxSearchTime || ctx.Err() != nil {
			out.Next = int64(last)
			break
		}
		last, out.Looked, out.Reached = e.UID, out.Looked+1, e.Date.Std()
		o, oerr := openEntry(mbox, f.ID, e, fields...)
		if oerr == nil && fields == nil && o.stored.IsRemote() {
			ahead.prefetch(e.UID)
		}
		found := in.Words == ""
		if oerr == nil {
			consumed.Reset()
			m.Reset(io.MultiReader(io.TeeReader(io.LimitReader(o.data, mailview.MaxAttachmentScanBytes), &consumed), o.data), mimeparse.Primary)
			if found = search.Matches(m, string(o.from), string(o.summary.Recipient)); found {
				mailview.ReadHeader(m.Header, &o.summary)
				o.summary.HasAttachment = hasAttachment(o.stored, m.Header, io.MultiReader(&consumed, o.data))
			}
			bytesRead, oerr = bytesRead+m.Size(), m.Err()
		}
		if o.summary.Unavailable = body.IsRemoteError(oerr); o.summary.Unavailable && in.Words != "" {
			return nil, oerr // the message may be a match
		}
		// An unreadable message is still listed, so that the listing continues and the user can delete it.
		if o.summary.Damaged = oerr != nil && !o.summary.Unavailable; found && mail.KindOf(oerr) != mail.NotFound {
			out.Letters = append(out.Letters, o.summary)
		}
	}
	return endpoint.Respond(out), cmp.Or(err, ctx.Err())
}

// hasAttachment reports whether a listed message has an attachment, without reading from the object store.
func hasAttachment(msg *mailbox.Message, header mimeparse.Header, content io.Reader) bool {
	if msg.IsRemote() {
		return mailview.SuggestsAttachment(header)
	}
	return mailview.HasAttachment(content)
}

// firstListed returns the UID of the first entry that a list would show, or 0.
func firstListed(mbox *mailbox.Mailbox, folder folders.FolderID, entries iter.Seq[folders.Entry]) int64 {
	for e := range entries {
		if _, err := mbox.Message(e.Copy(folder)); mail.KindOf(err) != mail.NotFound {
			return int64(e.UID)
		}
	}
	return 0
}

// lookahead prefetches the remote messages that a search will read next.
type lookahead struct {
	mbox    *mailbox.Mailbox
	folder  folders.FolderID
	oldest  folders.UID // of the messages announced so far; 0 if there are none
	trigger folders.UID // at which the next batch is due
}

// prefetch announces the next batch of messages, once the search has reached the previous batch.
func (l *lookahead) prefetch(current folders.UID) {
	if l.oldest != 0 && current > l.trigger {
		return
	}
	l.oldest, l.trigger = min(cmp.Or(l.oldest, current), current), 0
	var batch []folders.Entry
	var err error // the search reports it
	for e := range l.mbox.NewestFirst(l.folder, l.oldest, &err) {
		l.oldest, l.trigger = e.UID, max(l.trigger, e.UID)
		if batch = append(batch, e); len(batch) == mailbox.PrefetchBatch {
			break
		}
	}
	l.mbox.Prefetch(l.folder, batch)
}

// MessagePath holds the path parameters that identify a message in a folder.
type MessagePath struct {
	FolderPath
	UID int64 `path:"uid" minimum:"1" maximum:"4294967295" doc:"message UID"`
}

func (h *Handler) openMessage(ctx context.Context, in MessagePath) (*mailbox.Mailbox, openedMessage, error) {
	mbox, f, err := h.openFolder(ctx, in.FolderPath)
	if err != nil {
		return nil, openedMessage{}, err
	}
	e, ok, err := mbox.Entry(f.ID, folders.UID(in.UID))
	if !ok {
		return nil, openedMessage{}, cmp.Or(err, error(mail.Fail(mail.NotFound, "the message is no longer in this folder")))
	}
	o, err := openEntry(mbox, f.ID, e)
	if err == nil {
		err = o.stored.Preload() // before a read slot is taken or a response is started
	}
	return mbox, o, err
}

// messageReader is mailview.Read or mailview.ReadAsDisplayed.
type messageReader func(*mimeparse.Message, *wire.MailMessage) error

// readMessage returns a message decoded for display, and its header.
func (h *Handler) readMessage(ctx context.Context, in MessagePath, read messageReader) (*wire.MailMessage, mimeparse.Header, error) {
	mbox, o, err := h.openMessage(ctx, in)
	if err != nil {
		return nil, nil, err
	}
	release, err := h.State.AcquireReadSlot(mbox.Login)
	if err != nil {
		return nil, nil, err
	}
	defer release()
	m, out := mimeparse.Open(o.data, mimeparse.Primary), &wire.MailMessage{MailSummary: o.summary}
	var ignored error // a damaged neighbor must not hide this message
	folder, uid := folders.FolderID(in.Folder), folders.UID(in.UID)
	out.Older = firstListed(mbox, folder, mbox.NewestFirst(folder, uid, &ignored))
	out.Newer = firstListed(mbox, folder, mbox.Entries(folder, folders.UIDRange{From: uid + 1, To: math.MaxUint32}, &ignored))
	return out, m.Header, read(m, out)
}

func (h *Handler) getMessage(ctx context.Context, in *MessagePath) (*endpoint.Response[wire.MailMessage], error) {
	msg, header, err := h.readMessage(ctx, *in, mailview.Read)
	if err != nil {
		return nil, err
	}
	msg.Cut = msg.Cut || mailview.OmitsAddresses(header)
	return endpoint.Respond(*msg), nil
}

func (h *Handler) getMessageHTML(ctx context.Context, in *struct {
	MessagePath
	Remote bool `query:"remote_pictures" doc:"load remote images, which reveals to their host that the message was opened, and from where"`
}) (*huma.StreamResponse, error) {
	mbox, o, err := h.openMessage(ctx, in.MessagePath)
	if err != nil {
		return nil, err
	}
	release, err := h.State.AcquireReadSlot(mbox.Login)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, release) // releases the slot even after a panic
	page, err := h.State.sanitizer().Page(mimeparse.Open(o.data, mimeparse.Primary))
	if err != nil {
		release()
		return nil, err
	}
	header := map[string]string{"Content-Type": "text/html; charset=utf-8", "Content-Security-Policy": wire.MailContentSecurityPolicy(in.Remote)}
	return h.streamResponse(header, func(w io.Writer) error {
		defer release() // the page stays in memory until it is written
		return page.Write(w, in.Remote)
	}), nil
}

func (h *Handler) getMessageSource(ctx context.Context, in *MessagePath) (*huma.StreamResponse, error) {
	_, o, err := h.openMessage(ctx, *in)
	if err != nil {
		return nil, err
	}
	return h.streamResponse(downloadHeaders(fmt.Sprintf("message-%d.eml", in.UID)), func(w io.Writer) error {
		_, err := io.Copy(w, o.data)
		return err
	}), nil
}

func (h *Handler) getAttachment(ctx context.Context, in *struct {
	MessagePath
	Part int `path:"part" minimum:"1" doc:"part number from the message's files list"`
}) (*huma.StreamResponse, error) {
	mbox, o, err := h.openMessage(ctx, in.MessagePath)
	if err != nil {
		return nil, err
	}
	release := func() {}
	if mailview.IsInner(in.Part) {
		if release, err = h.State.AcquireReadSlot(mbox.Login); err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, release) // releases the slot even after a panic
	}
	m := mimeparse.Open(o.data, mimeparse.Primary)
	file, name := mailview.Attachment(m, in.Part)
	if file == nil {
		release()
		return nil, cmp.Or(m.Err(), error(mail.Fail(mail.NotFound, "the message has no such attachment")))
	}
	return h.streamResponse(downloadHeaders(name), func(w io.Writer) error {
		defer release()
		_, err := io.Copy(w, file)
		return cmp.Or(err, m.Err())
	}), nil
}

// downloadHeaders returns response headers that make a browser save a file instead of displaying it, whatever
// content type the sender declared.
func downloadHeaders(name string) map[string]string {
	return map[string]string{"Content-Type": "application/octet-stream", "Content-Disposition": wire.DownloadDisposition(name)}
}

// streamResponse returns a response with the given headers whose body is produced by write. An error aborts the
// connection, so that the client does not mistake the body for a complete one.
func (h *Handler) streamResponse(header map[string]string, write func(io.Writer) error) *huma.StreamResponse {
	return &huma.StreamResponse{Body: func(ctx huma.Context) {
		for name, value := range header {
			ctx.SetHeader(name, value)
		}
		ctx.SetHeader("X-Content-Type-Options", "nosniff")
		_, w := humago.Unwrap(ctx)
		out := h.Streams.NewLineWriter(w)
		if err := write(out.Buf); err != nil {
			if mail.KindOf(err) == mail.Broken || body.IsRemoteError(err) {
				h.Log.Error("cannot return the complete message", "path", ctx.URL().Path, "error", err)
			}
			panic(http.ErrAbortHandler)
		}
		out.Flush()
	}}
}
