package client

import (
	"context"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/wire"
)

// Queues lists the queues sorted by name, which is also the cursor. If ages is true, messages are counted by age.
// If empty is true, empty queues are included.
func (c *Client) Queues(ctx context.Context, ages, empty bool, p Page) iter.Seq2[wire.QueueSummary, error] {
	return c.QueuesIn(ctx, "", ages, empty, p)
}

// Queue returns the summary of the queue with the given name, such as "account/jansen".
func (c *Client) Queue(ctx context.Context, name string) (wire.QueueSummary, error) {
	return c.get[wire.QueueSummary](ctx, queuePath(name), nil)
}

func queuePath(name string) string {
	for i := range len(name) {
		if name[i] == '/' {
			return "/queues/" + esc(name[:i]) + "/" + esc(name[i+1:])
		}
	}
	return "/queues/account/" + esc(name)
}

// HoldQueue puts a queue on hold, including mail that arrives later.
func (c *Client) HoldQueue(ctx context.Context, name string, h wire.QueueHold) error {
	return c.exec(ctx, http.MethodPost, queuePath(name)+"/hold", nil, h)
}

// ReleaseQueue ends a queue hold. Individually held messages stay on hold.
func (c *Client) ReleaseQueue(ctx context.Context, name string) error {
	_, err := c.ReleaseQueueIfHeld(ctx, name)
	return err
}

// ReleaseQueueIfHeld is like ReleaseQueue, and reports whether the queue was on hold.
func (c *Client) ReleaseQueueIfHeld(ctx context.Context, name string) (wasHeld bool, err error) {
	resp, err := c.send(ctx, http.MethodPost, queuePath(name)+"/release", nil, nil)
	if err != nil {
		return false, err
	}
	return resp.Header.Get(wire.UnchangedHeader) != "true", resp.Body.Close()
}

// RetryQueue triggers an immediate delivery attempt for a queue.
func (c *Client) RetryQueue(ctx context.Context, name string) (wire.Triggered, error) {
	return c.post[wire.Triggered](ctx, queuePath(name)+"/retry", nil, nil)
}

// RetryQueues triggers an immediate delivery attempt for the named queues, or for all queues that have mail.
func (c *Client) RetryQueues(ctx context.Context, r wire.QueueRetry, onProgress func(wire.Progress)) (wire.Progress, error) {
	return c.callWithProgress(ctx, "/queues/retry", nil, r, onProgress)
}

// Messages lists the messages that match f. The cursor is QUEUE:QUEUE_ID.
func (c *Client) Messages(ctx context.Context, f wire.Filter, p Page) iter.Seq2[wire.QueueRow, error] {
	return decodeLines[wire.QueueRow](c, c.MessageLines(ctx, f, p))
}

// MessageLines is like Messages, but yields each row as raw JSON, for callers that only pass it on. Each line is
// valid only until the next iteration.
func (c *Client) MessageLines(ctx context.Context, f wire.Filter, p Page) iter.Seq2[[]byte, error] {
	return c.streamLines(ctx, http.MethodGet, "/messages", filterQuery(f, p), nil)
}

func filterQuery(f wire.Filter, p Page) url.Values {
	q := p.query()
	for _, term := range f.Terms(time.RFC3339Nano) {
		q.Set(term.Name, term.Value)
	}
	return q
}

// Quarantine lists the quarantined messages that match f. The cursor is quarantine/LOGIN:QUEUE_ID.
func (c *Client) Quarantine(ctx context.Context, f wire.Filter, p Page) iter.Seq2[wire.Quarantined, error] {
	return c.list[wire.Quarantined](ctx, "/quarantine", filterQuery(f, p))
}

// QuarantinePreviewsNewestFirst is like QuarantinePreviews, but lists the newest messages first.
func (c *Client) QuarantinePreviewsNewestFirst(ctx context.Context, f wire.Filter, p Page) iter.Seq2[wire.Quarantined, error] {
	q := filterQuery(f, p)
	q.Set("words", "true")
	q.Set("order", "newest")
	return c.list[wire.Quarantined](ctx, "/quarantine", q)
}

// QuarantinePreviews is like Quarantine, but includes the From header, subject and a text preview of each message if
// the caller may read mail.
func (c *Client) QuarantinePreviews(ctx context.Context, f wire.Filter, p Page) iter.Seq2[wire.Quarantined, error] {
	q := filterQuery(f, p)
	q.Set("words", "true")
	return c.list[wire.Quarantined](ctx, "/quarantine", q)
}

// ActOnQuarantine releases or removes quarantined messages. Its parameters are those of Act.
func (c *Client) ActOnQuarantine(ctx context.Context, a wire.Action, onProgress func(wire.Progress)) (wire.Progress, error) {
	return c.callWithProgress(ctx, "/quarantine/actions", nil, a, onProgress)
}

// History searches the message history, including rejected attempts, newest first. The cursor is ID:ACCOUNT.
func (c *Client) History(ctx context.Context, f wire.HistoryFilter, p Page) iter.Seq2[wire.HistoryRow, error] {
	q := p.query()
	add(q, "account", f.Account)
	add(q, "to", f.To)
	add(q, "from", f.From)
	add(q, "whom", f.Whom)
	add(q, "domain", f.Domain)
	add(q, "client", f.Client)
	add(q, "state", f.State)
	add(q, "way", f.Way)
	add(q, "verdict", strings.Join(f.Verdict, ","))
	add(q, "message_id", f.MessageID)
	add(q, "subject", f.Subject)
	addPeriod(q, f.Since, f.Until)
	return c.list[wire.HistoryRow](ctx, "/history", q)
}

// addPeriod sets the parameters "since" and "until" to the times that are not zero.
func addPeriod(q url.Values, since, until time.Time) {
	for name, t := range map[string]time.Time{"since": since, "until": until} {
		if !t.IsZero() {
			q.Set(name, t.UTC().Format(time.RFC3339Nano))
		}
	}
}

// Body writes a raw message to w, or only its header section if headers is true.
func (c *Client) Body(ctx context.Context, w io.Writer, id string, headers bool) error {
	q := url.Values{}
	addFlag(q, "headers", headers)
	return c.copyTo(ctx, w, "/messages/"+esc(id)+"/body", q)
}

// Act applies an action, such as hold or remove, to messages. One request can contain at most wire.MaxIDs IDs.
func (c *Client) Act(ctx context.Context, a wire.Action, onProgress func(wire.Progress)) (wire.Progress, error) {
	return c.callWithProgress(ctx, "/messages/actions", nil, a, onProgress)
}
