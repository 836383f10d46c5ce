package queues

import (
	"cmp"
	"context"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/spool"
)

// MaxQuickScan is the number of message records that can be read without a noticeable delay. With more, the queue
// summary and the dashboard first show what the queue records hold.
const MaxQuickScan = 20_000

// previewQuery holds the query parameters of the preview of the queue list.
type previewQuery struct {
	Sort      string `query:"sort" enum:"messages,bytes,name" default:"messages" doc:"the largest queues come first; equal ones are sorted by name"`
	Mailboxes bool   `query:"mailboxes" doc:"sort mailboxes among the other queues instead of after them"`
	Limit     int    `query:"limit" minimum:"1" maximum:"1000" default:"100"`
}

func (in *previewQuery) compare(a, b spool.QueueSize) int {
	switch {
	case !in.Mailboxes && a.Name.IsMailbox() != b.Name.IsMailbox():
		if a.Name.IsMailbox() {
			return 1
		}
		return -1
	case in.Sort == "messages" && a.Messages != b.Messages:
		return cmp.Compare(b.Messages, a.Messages)
	case in.Sort == "bytes" && a.Bytes != b.Bytes:
		return cmp.Compare(b.Bytes, a.Bytes)
	}
	return cmp.Compare(a.Name, b.Name)
}

// previewQueues reads every queue record, but only the messages of the queues that it returns.
func (h *Handler) previewQueues(ctx context.Context, in *previewQuery) (_ *endpoint.Response[wire.QueuesPreview], err error) {
	out := wire.QueuesPreview{Rows: []wire.QueueSummary{}}
	top := endpoint.Top[spool.QueueSize]{N: in.Limit, Compare: in.compare}
	rd, unread := h.Node.Spool(), int64(0)
	for q := range rd.QueueSizes("", &err) {
		if q.Name.IsQuarantine() {
			break
		}
		top.Add(q)
		if unread += q.Messages; !q.Name.IsMailbox() {
			out.Queues++
			out.Messages += q.Messages
			out.Bytes += q.Bytes
		}
	}
	first := top.Sorted()
	for _, q := range first {
		unread -= q.Messages
	}
	if err != nil || unread <= MaxQuickScan {
		return endpoint.Respond(out), err
	}
	now := h.Node.Now().Std()
	for _, size := range first {
		q, _, err := rd.Queue(size.Name)
		if err != nil {
			return nil, err
		}
		if q.Messages == 0 { // delivered since the scan
			continue
		}
		sum, err := h.Summarizer.Summarize(endpoint.CallerOf(ctx), q, true, now)
		if err != nil {
			return nil, err
		}
		out.Rows = append(out.Rows, *sum)
	}
	return endpoint.Respond(out), nil
}
