package diagnose

import (
	"context"
	"errors"
	"time"

	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/spool"
)

// maxOutlineReads limits the message records that outlineQueues reads, counting a seek as spool.KeysPerSeek records.
const maxOutlineReads = 10 * queues.MaxQuickScan

var errOutlineTooSlow = errors.New("the state of too many queues depends on their messages")

// quickQueueStats returns the cached queue statistics. If there are none yet and counting would take long, it starts
// the count and returns one result of outlineQueues until the count is complete.
func (h *OverviewHandler) quickQueueStats(ctx context.Context) (*queueStats, error) {
	cache := h.caches.queues
	if stats, ok, err := cache.peek(); ok {
		return stats, err
	}
	stats, err := h.outlineQueues(ctx.Done())
	if err == nil && stats.Total.Messages+stats.mailboxes.Messages > queues.MaxQuickScan {
		cache.startWith(stats)
		return stats, nil
	}
	return cache.get(ctx)
}

// outlineQueues is like CountQueues, but omits the rows, the ages and the oldest message. It reads a queue's messages
// only if a health check or the reason why they are queued depends on them.
func (h *OverviewHandler) outlineQueues(stop <-chan struct{}) (*queueStats, error) {
	reads := int64(0)
	out := &queueStats{isOutline: true}
	err := h.scanQueues(stop, out, func(scanner *queues.Scanner, q *spool.Queue) (*wire.QueueSummary, error) {
		sum := scanner.State(q)
		mayDefer := q.Fault().IsRefusal() || defersSome(q, time.Time{})
		if q.Name.IsMailbox() || q.Held == 0 && !mayDefer {
			return sum, nil
		}
		if reads += spool.KeysPerSeek; q.Held > 0 {
			reads += q.Messages
		}
		if reads > maxOutlineReads {
			return nil, errOutlineTooSlow
		}
		return sum, h.Summarizer.AddAges(sum, q.Held > 0, h.Node.Now())
	})
	out.Total = wire.Waiting{Messages: out.Total.Messages, Bytes: out.Total.Bytes, Queues: out.Total.Queues}
	return out, err
}
