package diagnose

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// CountSenders computes statistics on queued mail, grouped by sender domain.
func (h *OverviewHandler) CountSenders(stop <-chan struct{}) (*queueStats, error) {
	groups := newMessageGroups(h.Node.Now())
	err := h.scanMessages(stop, func(m spool.MessageSummary) error {
		if len(m.From) == 0 {
			groups.add([]byte(wire.NullSender), m)
		} else {
			groups.add(m.From[bytes.LastIndexByte(m.From, '@')+1:], m)
		}
		return nil
	})
	return groups.stats(), err
}

// clientBatchSize is the number of messages whose clients are looked up together. A full batch uses 16 MB. The
// history is ordered by ID, so the messages of a large batch are close enough to be found without a seek for each.
const clientBatchSize = 250_000

// countClients computes statistics on queued mail, grouped by client IP address.
func (h *OverviewHandler) countClients(stop <-chan struct{}) (*queueStats, error) {
	groups := newMessageGroups(h.Node.Now())
	var batch []spool.MessageSummary
	err := h.scanMessages(stop, func(m spool.MessageSummary) (err error) {
		m.From = nil // valid only during this call
		if batch = append(batch, m); len(batch) == clientBatchSize {
			err = h.groupByClient(stop, groups, batch)
			batch = batch[:0]
		}
		return err
	})
	if err == nil {
		err = h.groupByClient(stop, groups, batch)
	}
	return groups.stats(), err
}

// groupByClient adds messages to the groups of their clients. It reorders messages.
func (h *OverviewHandler) groupByClient(stop <-chan struct{}, groups *messageGroups, messages []spool.MessageSummary) error {
	slices.SortFunc(messages, func(a, b spool.MessageSummary) int { return cmp.Compare(b.ID, a.ID) })
	var name []byte
	for page := range slices.Chunk(messages, endpoint.PageSize) {
		if isClosed(stop) {
			return errStopped
		}
		addrs, err := h.Search.ClientAddrs(page)
		if err != nil {
			return err
		}
		for i, addr := range addrs {
			if name = addr.AppendTo(name[:0]); !addr.IsValid() {
				name = append(name[:0], wire.NoClient...)
			}
			groups.add(name, page[i])
		}
	}
	return nil
}

// scanMessages calls visit for each queued message. It skips mailboxes, quarantines and damaged records.
func (h *OverviewHandler) scanMessages(stop <-chan struct{}, visit func(spool.MessageSummary) error) error {
	var err error
	n := 0
	for m := range h.Node.Spool().Summaries(&err) {
		if n++; n%endpoint.PageSize == 0 && isClosed(stop) {
			return errStopped
		}
		if err := visit(m); err != nil {
			return err
		}
	}
	return endpoint.IgnoreCorrupt(err)
}

// At most maxSenders domains or clients are counted individually. The rest are grouped as otherSenders.
const (
	maxSenders   = 100_000
	otherSenders = "others"
)

// messageGroups totals messages by name.
type messageGroups struct {
	started time.Time
	now     mail.Time
	byName  map[string]*wire.QueueAge
}

func newMessageGroups(now mail.Time) *messageGroups {
	return &messageGroups{started: time.Now(), now: now, byName: map[string]*wire.QueueAge{}}
}

func (g *messageGroups) add(name []byte, m spool.MessageSummary) {
	row, arrived := g.byName[string(name)], m.Arrived.Std()
	if row == nil && len(g.byName) >= maxSenders {
		name, row = []byte(otherSenders), g.byName[otherSenders]
	}
	if row == nil {
		row = &wire.QueueAge{Name: string(name), Oldest: arrived}
		g.byName[row.Name] = row
	}
	row.Messages++
	row.Bytes += m.Size
	row.Ages[queues.AgeBucket(g.now.Sub(m.Arrived))]++
	row.RoundAges.Count(g.now.Sub(m.Arrived))
	if arrived.Before(row.Oldest) {
		row.Oldest = arrived
	}
}

func (g *messageGroups) stats() *queueStats {
	out := &queueStats{at: g.started}
	for _, row := range g.byName {
		out.add(row)
	}
	return out
}
