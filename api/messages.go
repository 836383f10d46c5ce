package api

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func (s *Server) registerMessages(a huma.API) {
	const tag = "messages"
	register(a, forAccount(ofCaller, call("GET", "/messages", tag, "list-messages", "List matching messages, as JSON lines of QueueRow", ScopeRead)), s.listMessages)
	register(a, forAccount(ofCaller, call("GET", "/messages/{id}", tag, "get-message", "Get the details of a message", ScopeRead)), s.getMessage)
	text := call("GET", "/messages/{id}/body", tag, "get-body", "Get the content or headers of a message", ScopeAdmin)
	register(a, forAccount(ofCaller, text), s.getBody)
}

// separates queue and ID in a cursor.
const cursorSep = ":"

func parseCursor(text string) (cursor, error) {
	if text == "" {
		return cursor{}, nil
	}
	queue, id, _ := strings.Cut(text, cursorSep)
	n, err := mail.ParseID(id)
	if err != nil || !spool.QueueName(queue).Valid() {
		return cursor{}, mail.Fail(mail.Invalid, fmt.Sprintf("after: invalid cursor %q; use the QUEUE:ID of the last item on the previous page", text))
	}
	return cursor{Queue: spool.QueueName(queue), ID: n}, nil
}

func (s *Server) listMessages(ctx context.Context, in *struct {
	wire.Filter
	After string `query:"after" doc:"cursor: continue after this item, given as QUEUE:QUEUE_ID"`
	Limit int    `query:"limit" minimum:"0" doc:"maximum number of results; 0 for no limit"`
}) (*huma.StreamResponse, error) {
	return s.list(ctx, &in.Filter, in.After, in.Limit, func(h *hit) any {
		row := rowOut(h)
		return &row
	})
}

// list streams the messages that a filter finds after a cursor, each as row
// shows it.
func (s *Server) list(ctx context.Context, f *wire.Filter, from string, limit int, row func(*hit) any) (*huma.StreamResponse, error) {
	m, err := s.newMatcher(callerOf(ctx), f, s.now())
	if err != nil {
		return nil, err
	}
	return s.listAs(m, f, from, limit, row)
}

func (s *Server) listAs(m *matcher, f *wire.Filter, from string, limit int, row func(*hit) any) (*huma.StreamResponse, error) {
	after, err := parseCursor(from)
	if err == nil {
		err = s.hasAccount(f)
	}
	if err != nil {
		return nil, err
	}
	return s.stream(func(emit func(any) error) error {
		var err error
		for h := range limited(s.find(m, after, &err), limit) {
			if werr := emit(row(&h)); werr != nil {
				return werr
			}
		}
		return err
	}), nil
}

// rowOut gives a message the names of postqueue -j.
func rowOut(h *hit) wire.QueueRow {
	out := wire.QueueRow{
		QueueName: h.state, QueueID: h.ID.String(), ArrivalTime: h.Arrived.Std().Unix(), MessageSize: h.Size, Sender: string(h.From),
		Recipients: make([]wire.Recipient, 0, len(h.To)), Account: h.Queue.Login(), Queue: string(h.Queue), Attempts: h.Attempts,
	}
	if h.From.IsNull() {
		out.Sender = wire.NullSender
	}
	words := ""
	if h.queue != nil {
		if h.queue.Next != 0 && h.state != wire.StateHold {
			out.NextAttempt = max(h.queue.Next, h.RetryAt).Std().Unix()
		}
		if h.queue.Failing {
			words = h.queue.LastWords
			if h.Arrived <= h.queue.LastAttempt {
				out.Failures = h.queue.Failures
			}
		}
	}
	for _, r := range h.To {
		reason := r.Last.String()
		if reason == "" {
			reason = words // nothing was said about it: why its queue waits
		}
		out.Recipients = append(out.Recipients, wire.Recipient{Address: string(r.Address), DelayReason: reason})
	}
	return out
}

func infoOut(h *hit) wire.MessageInfo {
	out := wire.MessageInfo{QueueRow: rowOut(h), Arrived: h.Arrived.Std(), EnvID: h.EnvID, UTF8: h.UTF8, EightBit: h.EightBit,
		Hold: holdOut(h.Hold), RetryAt: h.RetryAt.Std(), Expires: h.Expires.Std()}
	switch h.Return {
	case mail.ReturnFull:
		out.Return = "FULL"
	case mail.ReturnHeaders:
		out.Return = "HDRS"
	}
	if r := h.removed; r != nil {
		out.Removed = &wire.Hold{By: r.By, Reason: r.Reason, At: r.At.Std(), Until: r.Until.Std()}
		for _, to := range r.Returned {
			out.Returned = append(out.Returned, string(to))
		}
	}
	return out
}

// IDPath names a message.
type IDPath struct {
	ID string `path:"id" doc:"queue ID"`
}

// hits reads all rows of a message that the caller sees, or NotFound.
func (s *Server) hits(ctx context.Context, text string) ([]hit, error) {
	id, err := mail.ParseID(text)
	if err != nil {
		return nil, invalid(err)
	}
	rows, err := s.byID(callerOf(ctx), id)
	if err == nil && len(rows) == 0 {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("message %s is not in the queue; to check its history: bsmtpd history show %[1]s", id))
	}
	return rows, err
}

func (s *Server) getMessage(ctx context.Context, in *IDPath) (*body[wire.Message], error) {
	rows, err := s.hits(ctx, in.ID)
	if err != nil {
		return nil, err
	}
	out := wire.Message{QueueID: rows[0].ID.String()}
	if callerOf(ctx).Scope.allows(ScopeAdmin) { // the others see all but the text of mail, of which this is a part
		s.introduce(&rows[0].Message, &out)
	}
	for _, h := range rows {
		out.Rows = append(out.Rows, infoOut(&h))
		if h.queue == nil {
			continue
		}
		sum, err := s.summarize(*h.queue, false, s.now())
		if err != nil {
			return nil, err
		}
		out.Queues = append(out.Queues, sum)
	}
	return &body[wire.Message]{out}, nil
}

// maxHeaderText bounds what headers=true gives.
const maxHeaderText = 1 << 20

func (s *Server) getBody(ctx context.Context, in *struct {
	IDPath
	Headers bool `query:"headers" doc:"return only the headers and the blank line that ends them"`
	Plain   bool `query:"plain" doc:"return only the decoded text and attachment names, up to 64 KiB"`
}) (*huma.StreamResponse, error) {
	rows, err := s.hits(ctx, in.ID)
	if err != nil {
		return nil, err
	}
	if !in.Headers {
		if err := s.mayRead(callerOf(ctx), rows); err != nil {
			return nil, err
		}
	}
	if err := s.noteOpening(ctx, rows, in.Headers); err != nil {
		return nil, err
	}
	text, err := s.deps.Node.Spool().Open(&rows[0].Message)
	if err != nil {
		return nil, err
	}
	return &huma.StreamResponse{Body: func(hctx huma.Context) {
		defer text.Close()
		_, w := humago.Unwrap(hctx)
		hctx.SetHeader("Content-Type", "message/rfc822")
		if in.Plain {
			hctx.SetHeader("Content-Type", "text/plain; charset=utf-8")
		}
		hctx.SetHeader("X-Content-Type-Options", "nosniff")
		out := s.newLines(w)
		var err error
		switch {
		case in.Headers:
			err = copyHeaders(out.buf, text)
		case in.Plain:
			err = writePlain(out.buf, text)
		default:
			_, err = io.Copy(out.buf, text)
		}
		if err != nil {
			s.log.Error("cannot return the complete message", "id", rows[0].ID.String(), "error", err)
			panic(http.ErrAbortHandler)
		}
		out.flush()
	}}, nil
}

// noteOpening writes down that one of the provider's people, or a partner, reads a customer's message.
// Nobody gets a text of which that could not be written.
func (s *Server) noteOpening(ctx context.Context, rows []hit, headers bool) error {
	c := callerOf(ctx)
	if c.session == nil || c.session.Who.Person() == "" && c.session.Who.Issued() == "" {
		return nil
	}
	err := s.deps.People.Open(ctx, users.Open{By: c.Name, Message: string(rows[0].Queue) + " " + rows[0].ID.String(), Header: headers})
	if err != nil {
		return fmt.Errorf("cannot open the message because the access cannot be recorded in the audit log: %w", err)
	}
	return nil
}

// copyHeaders copies up to and including the first empty line.
func copyHeaders(w io.Writer, r io.Reader) error {
	in := bufio.NewReader(io.LimitReader(r, maxHeaderText))
	start := true
	for {
		part, err := in.ReadSlice('\n')
		if _, werr := w.Write(part); werr != nil {
			return werr
		}
		if err == io.EOF || start && strings.TrimRight(string(part), "\r\n") == "" {
			return nil
		}
		if err != nil && err != bufio.ErrBufferFull {
			return err
		}
		start = err == nil
	}
}
