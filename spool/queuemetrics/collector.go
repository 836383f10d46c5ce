// Package queuemetrics exports the size, state and age of the queues as Prometheus gauges; see [Collector].
package queuemetrics

import (
	"context"
	"log/slog"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"

	"github.com/prometheus/client_golang/prometheus"
)

// updateInterval is the time between updates of the gauges. An update reads all queue records, so a scrape should
// not wait for one.
const updateInterval = 15 * time.Second

// Collector updates the queue gauges.
type Collector struct {
	reader func() spool.Reader
	now    func() mail.Time
	log    *slog.Logger

	messages, bytes, queues *prometheus.GaugeVec
	state                   *prometheus.GaugeVec
	oldest, unscheduled     prometheus.Gauge
}

// New registers the gauges and returns their Collector.
func New(reader func() spool.Reader, now func() mail.Time, log *slog.Logger, reg *metric.Registry) *Collector {
	return &Collector{reader: reader, now: now, log: log,
		messages: reg.GaugeVec("queue_messages", "Queued messages, by kind: account (awaiting push), mailbox (stored for POP3 or IMAP), quarantine, out (outbound).", "kind"),
		bytes:    reg.GaugeVec("queue_bytes", "Size of queued messages in bytes, by kind.", "kind"),
		queues:   reg.GaugeVec("queue_queues", "Non-empty queues, by kind.", "kind"),
		state: reg.GaugeVec("queue_state", "Non-empty queues, by state: failing, held, active, refused (the server rejects all recipients, which indicates a "+
			"misconfigured route or server).", "state"),
		oldest:      reg.Gauge("queue_oldest_seconds", "Age of the oldest message awaiting push, or 0 if there is none."),
		unscheduled: reg.Gauge("queue_unscheduled", "Non-empty queues with no scheduled event. Should be 0; the sweep repairs them."),
	}
}

// Run updates the gauges periodically until ctx ends.
func (c *Collector) Run(ctx context.Context) error {
	for {
		c.update()
		if host.Sleep(ctx, updateInterval) != nil {
			return nil
		}
	}
}

func (c *Collector) update() {
	now := c.now()
	t, err := c.reader().Totals(now)
	if err != nil {
		c.log.Error("cannot collect queue statistics", "error", err)
		return
	}
	for _, k := range []struct {
		kind   string
		totals spool.QueueTotals
	}{{"account", t.Account}, {"mailbox", t.Mailbox}, {"quarantine", t.Quarantine}, {"out", t.Outbound}} {
		c.messages.WithLabelValues(k.kind).Set(float64(k.totals.Messages))
		c.bytes.WithLabelValues(k.kind).Set(float64(k.totals.Bytes))
		c.queues.WithLabelValues(k.kind).Set(float64(k.totals.Queues))
	}
	c.state.WithLabelValues("failing").Set(float64(t.Failing))
	c.state.WithLabelValues("held").Set(float64(t.Held))
	c.state.WithLabelValues("active").Set(float64(t.Active))
	c.state.WithLabelValues("refused").Set(float64(t.Rejecting))
	c.unscheduled.Set(float64(t.Unscheduled))
	age := 0.0
	if t.Oldest != 0 {
		age = max(0, now.Sub(t.Oldest).Seconds())
	}
	c.oldest.Set(age)
}
