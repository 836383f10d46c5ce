package webmail

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"mime"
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
	"bsmtpd/spool/folders"
)

// A list or a search ends behind the message with which it reaches one of these, and says where.
const (
	usualLetters = 50 // that are told
	searchMost   = 10_000
	searchBytes  = 128 << 20
	searchTime   = 2 * time.Second
)

// opened is a message of a folder, and its text from the beginning.
type opened struct {
	head wire.LetterHead
	from mail.Address // of the envelope
	text io.Reader
}

// open gives what the folder knows of a message beside an error, too.
func open(box *mailbox.Mailbox, in folders.FolderID, e folders.Entry) (o opened, err error) {
	o.head = wire.LetterHead{UID: int64(e.UID), Arrived: e.Date.Std(), Seen: e.FlagSet.Flags&folders.Seen != 0, Answered: e.FlagSet.Flags&folders.Answered != 0}
	if !folders.IsPlaceholder(e.To) {
		o.head.Recipient = e.To
	}
	l, err := box.Message(e.Copy(in))
	if err != nil {
		return o, err
	}
	o.from, o.head.From.Address, o.head.Size = l.From, string(l.From), l.Size
	o.text, err = l.Open()
	return o, err
}

func (h *Handler) listLetters(ctx context.Context, in *struct {
	FolderPath
	wire.LetterQuery
}) (*endpoint.Response[wire.Letters], error) {
	box, f, err := h.folder(ctx, in.FolderPath)
	if err != nil {
		return nil, err
	}
	if in.Words != "" {
		done, err := h.State.Turn(box.Login)
		if err != nil {
			return nil, err
		}
		defer done()
	}
	out := wire.Letters{Letters: []wire.LetterHead{}}
	search, began, last := mailview.NewSearch(in.Words, in.In), time.Now(), folders.UID(0)
	m := mimeparse.Open(http.NoBody, mimeparse.Primary) // its memory serves for all
	var read int64
	for e := range box.NewestFirst(f.ID, folders.UID(in.Before), &err) {
		enough := len(out.Letters) == cmp.Or(in.Limit, usualLetters) || out.Looked == searchMost || read > searchBytes
		if enough || in.Words != "" && last != 0 && time.Since(began) > searchTime || ctx.Err() != nil {
			out.Next = int64(last)
			break
		}
		last, out.Looked, out.Reached = e.UID, out.Looked+1, e.Date.Std()
		o, oerr := open(box, f.ID, e)
		found := in.Words == ""
		if oerr == nil {
			m.Reset(o.text, mimeparse.Primary)
			if found = search.Matches(m, string(o.from), string(o.head.Recipient)); found {
				mailview.ReadHeader(m.Header, &o.head)
			}
			read, oerr = read+m.Size(), m.Err()
		}
		// One that is damaged is listed, so that it hides no others and can be deleted.
		if o.head.Damaged = oerr != nil; found && mail.KindOf(oerr) != mail.NotFound {
			out.Letters = append(out.Letters, o.head)
		}
	}
	return &endpoint.Response[wire.Letters]{Body: out}, cmp.Or(err, ctx.Err())
}

// LetterPath names a message in a folder.
type LetterPath struct {
	FolderPath
	UID int64 `path:"uid" minimum:"1" maximum:"4294967295" doc:"message UID"`
}

func (h *Handler) letter(ctx context.Context, in LetterPath) (*mailbox.Mailbox, opened, error) {
	box, f, err := h.folder(ctx, in.FolderPath)
	if err != nil {
		return nil, opened{}, err
	}
	e, ok, err := box.Entry(f.ID, folders.UID(in.UID))
	if !ok {
		return nil, opened{}, cmp.Or(err, error(mail.Fail(mail.NotFound, "the message is no longer in this folder")))
	}
	o, err := open(box, f.ID, e)
	return box, o, err
}

// readLetter gives a message as people read it, and its header.
func (h *Handler) readLetter(ctx context.Context, in LetterPath) (*wire.Letter, mimeparse.Header, error) {
	box, o, err := h.letter(ctx, in)
	if err != nil {
		return nil, nil, err
	}
	done, err := h.State.Turn(box.Login)
	if err != nil {
		return nil, nil, err
	}
	defer done()
	m, out := mimeparse.Open(o.text, mimeparse.Primary), &wire.Letter{LetterHead: o.head}
	return out, m.Header, mailview.Read(m, out)
}

func (h *Handler) getLetter(ctx context.Context, in *LetterPath) (*endpoint.Response[wire.Letter], error) {
	l, _, err := h.readLetter(ctx, *in)
	if err != nil {
		return nil, err
	}
	return &endpoint.Response[wire.Letter]{Body: *l}, nil
}

func (h *Handler) getLetterHTML(ctx context.Context, in *struct {
	LetterPath
	Remote bool `query:"remote_pictures" doc:"load remote images, which reveals to their host that the message was opened, and from where"`
}) (*huma.StreamResponse, error) {
	box, o, err := h.letter(ctx, in.LetterPath)
	if err != nil {
		return nil, err
	}
	done, err := h.State.Turn(box.Login)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, done) // after a panic, too
	page, err := h.State.cleaner().Page(mimeparse.Open(o.text, mimeparse.Primary))
	if err != nil {
		done()
		return nil, err
	}
	header := map[string]string{"Content-Type": "text/html; charset=utf-8", "Content-Security-Policy": wire.LetterPolicy(in.Remote)}
	return h.hand(header, func(w io.Writer) error {
		defer done() // the page is held until it is written
		return page.Write(w, in.Remote)
	}), nil
}

func (h *Handler) getLetterSource(ctx context.Context, in *LetterPath) (*huma.StreamResponse, error) {
	_, o, err := h.letter(ctx, *in)
	if err != nil {
		return nil, err
	}
	return h.hand(toSave(fmt.Sprintf("message-%d.eml", in.UID)), func(w io.Writer) error {
		_, err := io.Copy(w, o.text)
		return err
	}), nil
}

func (h *Handler) getLetterFile(ctx context.Context, in *struct {
	LetterPath
	Part int `path:"part" minimum:"1" doc:"part number from the message's files list"`
}) (*huma.StreamResponse, error) {
	_, o, err := h.letter(ctx, in.LetterPath)
	if err != nil {
		return nil, err
	}
	m := mimeparse.Open(o.text, mimeparse.Primary)
	file, name := mailview.Attachment(m, in.Part)
	if file == nil {
		return nil, cmp.Or(m.Err(), error(mail.Fail(mail.NotFound, "the message has no such attachment")))
	}
	return h.hand(toSave(name), func(w io.Writer) error {
		_, err := io.Copy(w, file)
		return cmp.Or(err, m.Err())
	}), nil
}

// toSave is the header of what no browser is to show, whatever its sender says that it is.
func toSave(name string) map[string]string {
	return map[string]string{"Content-Type": "application/octet-stream", "Content-Disposition": mime.FormatMediaType("attachment", map[string]string{"filename": name})}
}

// hand answers with what write writes. After an error the answer breaks off, so that nobody takes it for whole.
func (h *Handler) hand(header map[string]string, write func(io.Writer) error) *huma.StreamResponse {
	return &huma.StreamResponse{Body: func(ctx huma.Context) {
		for name, value := range header {
			ctx.SetHeader(name, value)
		}
		ctx.SetHeader("X-Content-Type-Options", "nosniff")
		_, w := humago.Unwrap(ctx)
		out := h.Streams.NewLineWriter(w)
		if err := write(out.Buf); err != nil {
			if mail.KindOf(err) == mail.Broken {
				h.Log.Error("cannot return the complete message", "path", ctx.URL().Path, "error", err)
			}
			panic(http.ErrAbortHandler)
		}
		out.Flush()
	}}
}
