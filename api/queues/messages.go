package queues

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// MessageHandler lists messages and returns their content.
type MessageHandler struct {
	Node  Node
	Audit command.Proposer
	Log   *slog.Logger

	WithEnvelope func(m *spool.Message, stored io.Reader) io.Reader // prepends the envelope headers of an exported message

	ReleaseGuard *ReleaseGuard
	Search       *Search
	Streams      *endpoint.Streamer
	Summarizer   *Summarizer
}

// Register adds the handler's endpoints to the API.
func (h *MessageHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "messages")
	byCaller := g.ForAccount(endpoint.ByCaller)
	byCaller.WithReadScope().Handle("GET", "/messages", "list-messages", "List matching messages, as JSON lines of QueueRow", h.listMessages)
	byCaller.WithReadScope().Handle("GET", "/messages/{id}", "get-message", "Get the details of a message", h.getMessage)
	byCaller.Handle("GET", "/messages/{id}/body", "get-body", "Get the content or headers of a message", h.getBody)
	g.Handle("POST", "/messages/exports", "export-messages",
		"Export messages with their envelopes, by ID or filter, as JSON lines of ExportLine", h.exportMessages)
}

// CursorSep separates the queue name from the message ID in a pagination cursor.
const CursorSep = ":"

func parseCursor(text string) (Cursor, error) {
	if text == "" {
		return Cursor{}, nil
	}
	queue, id, _ := strings.Cut(text, CursorSep)
	n, err := mail.ParseID(id)
	if err != nil || !spool.QueueName(queue).Valid() {
		return Cursor{}, mail.InvalidField("after", "invalid cursor %q; use the QUEUE:ID of the last item on the previous page", text)
	}
	return Cursor{Queue: spool.QueueName(queue), ID: n}, nil
}

func (h *MessageHandler) listMessages(ctx context.Context, in *struct {
	wire.Filter
	After string `query:"after" doc:"cursor: continue after this item, given as QUEUE:QUEUE_ID"`
	Limit int    `query:"limit" minimum:"0" doc:"maximum number of results; 0 for no limit"`
}) (*huma.StreamResponse, error) {
	var row wire.QueueRow // reused, because each row is encoded before the next is converted
	return h.list(ctx, &in.Filter, in.After, in.Limit, func(match *Hit) any {
		row = ToQueueRow(match)
		return &row
	})
}

// list streams the messages that match f, starting after cursor, and applies convert to each.
func (h *MessageHandler) list(ctx context.Context, f *wire.Filter, cursor string, limit int, convert func(*Hit) any) (*huma.StreamResponse, error) {
	m, err := h.Search.newMatcher(endpoint.CallerOf(ctx), f, h.Node.Now().Std())
	if err != nil {
		return nil, err
	}
	return h.listMatches(m, f, cursor, limit, convert)
}

func (h *MessageHandler) listMatches(m *Matcher, f *wire.Filter, cursor string, limit int, convert func(*Hit) any) (*huma.StreamResponse, error) {
	after, err := parseCursor(cursor)
	if err == nil {
		err = CheckAccountExists(h.Node.Directory(), f)
	}
	if err != nil {
		return nil, err
	}
	return h.Streams.Stream(func(emit func(any) error) error {
		var err error
		var match Hit // a loop variable would be allocated for each message
		for match = range endpoint.Limit(h.Search.find(m, after, &err), limit) {
			if werr := emit(convert(&match)); werr != nil {
				return werr
			}
		}
		return err
	}), nil
}

// ToQueueRow converts a search result to a wire.QueueRow, which uses the field names of Postfix's postqueue -j.
func ToQueueRow(h *Hit) wire.QueueRow {
	out := wire.QueueRow{
		QueueName: h.state, QueueID: h.ID.String(), ArrivalTime: h.Arrived.Std().Unix(), MessageSize: h.Size, Sender: senderOf(&h.Message),
		Recipients: make([]wire.Recipient, 0, len(h.To)), Account: h.Queue.Login(), Queue: string(h.Queue), Attempts: h.Attempts,
	}
	for i := range h.To {
		r := &h.To[i]
		var state spool.RouteState
		if h.routes != nil {
			state = h.routes.stateFor(&h.Message, r.Address)
		}
		if state.Next != 0 && h.state != wire.StateHold {
			next := h.nextAttempt(r, &state).Std().Unix()
			out.NextAttempt = min(cmp.Or(out.NextAttempt, next), next)
		}
		if h.Arrived <= state.LastAttempt {
			out.Failures = max(out.Failures, FailedAttempts(state))
		}
		reason, _ := h.delayReason(r, &state)
		recipient := wire.Recipient{Address: string(r.Address), DelayReason: reason}
		if at := r.EarliestBounce(); at != 0 && h.state == wire.StateDeferred {
			recipient.EarliestBounce = at.Std().Unix()
		}
		out.Recipients = append(out.Recipients, recipient)
	}
	return out
}

// senderOf returns the envelope sender of a message as responses present it.
func senderOf(m *spool.Message) string {
	if m.IsSenderUnknown() {
		return wire.UnknownSender
	}
	return cmp.Or(string(m.From), wire.NullSender)
}

// nextAttempt returns when a recipient is tried next, given the state of its route.
func (h *Hit) nextAttempt(r *spool.Recipient, state *spool.RouteState) mail.Time {
	history := &r.Deferral.History
	hasExtraRetries := history.Backoffs == 1 && r.Deferral.Scope != spool.ScopeNone
	switch {
	case history.AtFallback: // every retry tries the main route
		return state.Next
	case history.Backoffs > 0 && !hasExtraRetries && h.RetryAt != 0:
		settings, _ := h.routes.Node.Settings()
		return retryAfterBackoff(r, state, settings.Retry)
	}
	joinsFastRetries := r.Deferral.Scope > spool.ScopeMessage && state.Failures > 0
	if joinsFastRetries && h.Queue.IsAccount() {
		return state.Next
	}
	return max(state.Next, h.RetryAt)
}

// retryAfterBackoff returns the first retry of a route at which a recipient's delay has passed. For a rejected
// address that is the earliest possible time, because a route's addresses take turns.
func retryAfterBackoff(r *spool.Recipient, state *spool.RouteState, interval time.Duration) mail.Time {
	if state.Cause == spool.CauseOperator {
		return state.Next
	}
	d := &r.Deferral
	var due mail.Time
	if d.History.Backoffs > 1 || d.History.IsRejected {
		due = d.RetryAt
	}
	if d.History.IsRejected && replyclass.Stage(d.History.Stage) == replyclass.Rcpt {
		turn := state.Refusals.Addresses.RetriedAt.Add(spool.AddressRetryInterval)
		times := &state.Refusals.Times
		if d.Rejection.First > times.RecoveredAt && times.AcceptedAt > d.Rejection.Last { // a retry that can bounce needs no turn
			turn = min(turn, r.EarliestBounce())
		}
		due = max(due, turn)
	}
	if d.EarlyAt != 0 && due <= d.EarlyAt { // the first rejection has its own retry
		return max(state.Next, d.EarlyAt)
	}
	due = due.Add(-interval / 100) // the tolerance of a delivery session
	first := max(state.Next, state.RetryAt)
	skipped := (max(0, due.Sub(first)) + interval - 1) / interval
	return first.Add(skipped * interval)
}

// Delay returns the first reason that ToQueueRow gives for a recipient, and its class.
func (h *Hit) Delay() (string, wire.Failure) {
	for i := range h.To {
		var state spool.RouteState
		if h.routes != nil {
			state = h.routes.stateFor(&h.Message, h.To[i].Address)
		}
		if reason, info := h.delayReason(&h.To[i], &state); reason != "" {
			return reason, FailureToWire(info)
		}
	}
	return "", ""
}

// delayReason returns why a recipient is still queued: its own last reply, or else that of its route.
func (h *Hit) delayReason(r *spool.Recipient, state *spool.RouteState) (string, fault.Info) {
	reason := r.Reason()
	lacksReply := reason == "" || r.Fault() == fault.ObjectStore
	awaitsRetry := h.state == wire.StateDeferred && state.Cause != spool.CauseNew
	switch {
	case lacksReply && state.Failing && state.LastReason != "":
		return state.LastReason, state.LastFault
	case reason != "", state.Failing, !h.Queue.IsAccount(), h.state == wire.StateHold, state.LastOutcome != spool.OutcomeDone:
		return reason, r.StoredFault()
	case state.Failures > 0, awaitsRetry && state.Fault().IsDeferral():
		return "not tried yet, because earlier mail was deferred: " + state.LastReason, state.LastFault
	}
	return "", fault.Info{}
}

func toMessageInfo(c endpoint.Caller, h *Hit) wire.MessageInfo {
	out := wire.MessageInfo{QueueRow: ToQueueRow(h), Arrived: h.Arrived.Std(), EnvID: h.EnvID, UTF8: h.UTF8, EightBit: h.EightBit,
		Hold: holdToWire(c.VisibleHold(h.Hold)), RetryAt: h.RetryAt.Std(), Expires: h.Expires.Std()}
	if out.NextAttempt != 0 && out.NextAttempt < out.RetryAt.Unix() {
		out.RetryAt = time.Unix(out.NextAttempt, 0).UTC()
	}
	switch h.Return {
	case mail.ReturnFull:
		out.Return = "FULL"
	case mail.ReturnHeaders:
		out.Return = "HDRS"
	}
	if r := h.trash; r != nil {
		out.Removed = &wire.Hold{By: r.By, Reason: c.VisibleReason(r.By, r.DisplayReason()), At: r.At.Std(), Until: r.Until.Std()}
		for _, to := range r.Bounced {
			out.Returned = append(out.Returned, string(to))
		}
	}
	return out
}

func (h *MessageHandler) getMessage(ctx context.Context, in *endpoint.IDPath) (*endpoint.Response[wire.Message], error) {
	hits, err := h.Search.Lookup(ctx, in.ID)
	if err != nil {
		return nil, err
	}
	out := wire.Message{QueueID: hits[0].ID.String()}
	if endpoint.CallerOf(ctx).Scope.Allows(endpoint.ScopeAdmin) { // headers are message content, which other scopes may not read
		h.addHeaderFields(&hits[0].Message, &out)
	}
	for _, match := range hits {
		out.Rows = append(out.Rows, toMessageInfo(endpoint.CallerOf(ctx), &match))
		if match.QueueRecord == nil {
			continue
		}
		sum, err := h.Summarizer.Summarize(endpoint.CallerOf(ctx), *match.QueueRecord, false, h.Node.Now().Std())
		if err != nil {
			return nil, err
		}
		out.Queues = append(out.Queues, sum)
	}
	return endpoint.Respond(out), nil
}

// maxHeaderBytes limits how much of a message's header is read or returned.
const maxHeaderBytes = 1 << 20

func (h *MessageHandler) getBody(ctx context.Context, in *struct {
	endpoint.IDPath
	Headers bool `query:"headers" doc:"return only the headers and the blank line that ends them"`
	Plain   bool `query:"plain" doc:"return only the decoded text and attachment names, up to 64 KiB"`
}) (*huma.StreamResponse, error) {
	hits, err := h.Search.Lookup(ctx, in.ID)
	if err != nil {
		return nil, err
	}
	if !in.Headers {
		if err := h.ReleaseGuard.checkRead(endpoint.CallerOf(ctx), hits); err != nil {
			return nil, err
		}
	}
	if err := h.auditView(ctx, hits, in.Headers); err != nil {
		return nil, err
	}
	preload := int64(body.PreloadBytes)
	if in.Headers {
		preload = 1
	}
	if err := h.Node.Spool().Bodies().Preload(hits[0].Body, preload); err != nil { // while the status can still report it
		return nil, err
	}
	content, err := h.Node.Spool().Open(&hits[0].Message)
	if err != nil {
		return nil, err
	}
	return &huma.StreamResponse{Body: func(hctx huma.Context) {
		defer content.Close()
		_, w := humago.Unwrap(hctx)
		hctx.SetHeader("Content-Type", "message/rfc822")
		if in.Plain {
			hctx.SetHeader("Content-Type", "text/plain; charset=utf-8")
		}
		hctx.SetHeader("X-Content-Type-Options", "nosniff")
		out := h.Streams.NewLineWriter(w)
		var err error
		switch {
		case in.Headers:
			err = copyHeaders(out.Buf, content)
		case in.Plain:
			err = writePlain(out.Buf, content)
		default:
			_, err = io.Copy(out.Buf, content)
		}
		if err != nil {
			h.Log.Error("cannot return the complete message", "id", hits[0].ID.String(), "error", err)
			panic(http.ErrAbortHandler)
		}
		out.Flush()
	}}, nil
}

// auditView records in the audit log that a staff user or partner is reading a customer's message. If it fails, the
// message must not be returned.
func (h *MessageHandler) auditView(ctx context.Context, hits []Hit, headerOnly bool) error {
	c := endpoint.CallerOf(ctx)
	if c.Session == nil || c.Session.Principal.User() == "" && c.Session.Principal.OIDCDigest() == "" {
		return nil
	}
	err := command.Do(ctx, h.Audit, users.ViewMessage{By: c.Name, Message: string(hits[0].Queue) + " " + hits[0].ID.String(), HeaderOnly: headerOnly})
	if err != nil {
		return fmt.Errorf("cannot open the message because the access cannot be recorded in the audit log: %w", err)
	}
	return nil
}

// copyHeaders copies up to and including the first empty line.
func copyHeaders(w io.Writer, r io.Reader) error {
	in := bufio.NewReader(io.LimitReader(r, maxHeaderBytes))
	atLineStart := true
	for {
		part, err := in.ReadSlice('\n')
		if _, werr := w.Write(part); werr != nil {
			return werr
		}
		if err == io.EOF || atLineStart && strings.TrimRight(string(part), "\r\n") == "" {
			return nil
		}
		if err != nil && err != bufio.ErrBufferFull {
			return err
		}
		atLineStart = err == nil
	}
}
