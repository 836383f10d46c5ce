package client

import (
	"context"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/wire"
)

// Queues gives the queues in order of name; the cursor is a name. ages: count
// messages by age. empty: also queues without mail.
func (c *Client) Queues(ctx context.Context, ages, empty bool, p Page) iter.Seq2[wire.QueueSummary, error] {
	return c.QueuesIn(ctx, "", ages, empty, p)
}

// Queue gives one queue, by its name: "account/jansen".
func (c *Client) Queue(ctx context.Context, name string) (wire.QueueSummary, error) {
	return call[wire.QueueSummary](ctx, c, http.MethodGet, queuePath(name), nil, nil)
}

func queuePath(name string) string {
	for i := range len(name) {
		if name[i] == '/' {
			return "/queues/" + esc(name[:i]) + "/" + esc(name[i+1:])
		}
	}
	return "/queues/account/" + esc(name)
}

// HoldQueue holds a whole queue, mail still to come included.
func (c *Client) HoldQueue(ctx context.Context, name string, h wire.QueueHold) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPost, queuePath(name)+"/hold", nil, h)
	return err
}

// ReleaseQueue ends the hold of a whole queue.
func (c *Client) ReleaseQueue(ctx context.Context, name string) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPost, queuePath(name)+"/release", nil, nil)
	return err
}

// RetryQueue makes a queue due now.
func (c *Client) RetryQueue(ctx context.Context, name string) (wire.Triggered, error) {
	return call[wire.Triggered](ctx, c, http.MethodPost, queuePath(name)+"/retry", nil, nil)
}

// RetryQueues makes queues due now: those named, or all that have mail.
func (c *Client) RetryQueues(ctx context.Context, r wire.QueueRetry, onProgress func(wire.Progress)) (wire.Progress, error) {
	return callWithProgress(ctx, c, "/queues/retry", nil, r, onProgress)
}

// Messages gives the messages that match; the cursor is QUEUE:QUEUE_ID.
func (c *Client) Messages(ctx context.Context, f wire.Filter, p Page) iter.Seq2[wire.QueueRow, error] {
	return decodeLines[wire.QueueRow](c, c.MessageLines(ctx, f, p))
}

// MessageLines is Messages for who passes them on: each row is the JSON that the
// node wrote, only good until the next.
func (c *Client) MessageLines(ctx context.Context, f wire.Filter, p Page) iter.Seq2[[]byte, error] {
	return streamLines(ctx, c, http.MethodGet, "/messages", filterQuery(f, p), nil)
}

func filterQuery(f wire.Filter, p Page) url.Values {
	q := p.query()
	add(q, "account", string(f.Account))
	add(q, "queue", f.Queue)
	add(q, "domain", f.Domain)
	add(q, "sender", f.Sender)
	add(q, "recipient", f.Recipient)
	add(q, "whom", f.Whom)
	add(q, "min_age", f.MinAge)
	add(q, "max_age", f.MaxAge)
	add(q, "state", f.State)
	if f.Rule > 0 {
		q.Set("rule", strconv.FormatUint(f.Rule, 10))
	}
	if f.MinSize > 0 {
		q.Set("min_size", strconv.FormatInt(f.MinSize, 10))
	}
	if f.MaxSize > 0 {
		q.Set("max_size", strconv.FormatInt(f.MaxSize, 10))
	}
	return q
}

// Quarantine gives the messages in quarantine that match; the cursor is quarantine/LOGIN:QUEUE_ID.
func (c *Client) Quarantine(ctx context.Context, f wire.Filter, p Page) iter.Seq2[wire.Quarantined, error] {
	return rows[wire.Quarantined](ctx, c, http.MethodGet, "/quarantine", filterQuery(f, p), nil)
}

// QuarantineWords is Quarantine of one account with the newest first, and author, subject and first words of
// each message, for who may read it.
func (c *Client) QuarantineWords(ctx context.Context, f wire.Filter, p Page) iter.Seq2[wire.Quarantined, error] {
	q := filterQuery(f, p)
	q.Set("words", "true")
	q.Set("order", "newest")
	return rows[wire.Quarantined](ctx, c, http.MethodGet, "/quarantine", q, nil)
}

// QuarantineRead is Quarantine with author, subject and first words of each message, for who may read it.
func (c *Client) QuarantineRead(ctx context.Context, f wire.Filter, p Page) iter.Seq2[wire.Quarantined, error] {
	q := filterQuery(f, p)
	q.Set("words", "true")
	return rows[wire.Quarantined](ctx, c, http.MethodGet, "/quarantine", q, nil)
}

// ActOnQuarantine releases or removes messages in quarantine, in the manner of Act.
func (c *Client) ActOnQuarantine(ctx context.Context, a wire.Action, onProgress func(wire.Progress)) (wire.Progress, error) {
	return callWithProgress(ctx, c, "/quarantine/actions", nil, a, onProgress)
}

// History gives attempts to send customers mail, the newest first; the cursor is ID:ACCOUNT.
func (c *Client) History(ctx context.Context, f wire.HistoryFilter, p Page) iter.Seq2[wire.HistoryRow, error] {
	q := p.query()
	add(q, "account", string(f.Account))
	add(q, "to", f.To)
	add(q, "from", f.From)
	add(q, "whom", f.Whom)
	add(q, "domain", f.Domain)
	add(q, "client", f.Client)
	add(q, "state", f.State)
	add(q, "way", f.Way)
	add(q, "verdict", strings.Join(f.Verdict, ","))
	for name, t := range map[string]time.Time{"since": f.Since, "until": f.Until} {
		if !t.IsZero() {
			q.Set(name, t.UTC().Format(time.RFC3339Nano))
		}
	}
	return rows[wire.HistoryRow](ctx, c, http.MethodGet, "/history", q, nil)
}

// Body writes a message's text, or its headers alone, to w.
func (c *Client) Body(ctx context.Context, w io.Writer, id string, headers bool) error {
	q := url.Values{}
	if headers {
		q.Set("headers", "true")
	}
	return c.copyTo(ctx, w, "/messages/"+esc(id)+"/body", q)
}

// Act does an action to messages. At most wire.MaxIDs can be named in one call.
func (c *Client) Act(ctx context.Context, a wire.Action, onProgress func(wire.Progress)) (wire.Progress, error) {
	return callWithProgress(ctx, c, "/messages/actions", nil, a, onProgress)
}
