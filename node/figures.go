package node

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

// figuresEvery is how old the figures of the queues may be: they come from a
// reading of all queue rows, which a scrape should not wait for.
const figuresEvery = 15 * time.Second

// figures tells what the queues hold.
type figures struct {
	rows func() spool.Reader
	now  func() mail.Time
	log  *slog.Logger

	messages, bytes, queues *prometheus.GaugeVec
	state                   *prometheus.GaugeVec
	oldest, withoutNext     prometheus.Gauge
}

func newFigures(rows func() spool.Reader, now func() mail.Time, log *slog.Logger, reg *metric.Registry) *figures {
	return &figures{rows: rows, now: now, log: log,
		messages: reg.Gauges("queue_messages", "Queued messages, by kind: account (awaiting push), mailbox (stored for POP3 or IMAP), quarantine, out (outbound).", "kind"),
		bytes:    reg.Gauges("queue_bytes", "Size of queued messages in bytes, by kind.", "kind"),
		queues:   reg.Gauges("queue_queues", "Non-empty queues, by kind.", "kind"),
		state: reg.Gauges("queue_state", "Non-empty queues, by state: failing, held, active, refused (the server rejects all recipients, which indicates a "+
			"misconfigured route or server).", "state"),
		oldest:      reg.Gauge("queue_oldest_seconds", "Age of the oldest message awaiting push, or 0 if there is none."),
		withoutNext: reg.Gauge("queue_without_next", "Non-empty queues with no scheduled event. Should be 0; the sweep repairs them."),
	}
}

func (f *figures) run(ctx context.Context) error {
	for {
		f.look()
		if host.Sleep(ctx, figuresEvery) != nil {
			return nil
		}
	}
}

func (f *figures) look() {
	now := f.now()
	t, err := f.rows().Totals(now)
	if err != nil {
		f.log.Error("cannot collect queue statistics", "error", err)
		return
	}
	for _, k := range []struct {
		kind string
		h    spool.Holding
	}{{"account", t.Account}, {"mailbox", t.Mailbox}, {"quarantine", t.Quarantine}, {"out", t.Out}} {
		f.messages.WithLabelValues(k.kind).Set(float64(k.h.Messages))
		f.bytes.WithLabelValues(k.kind).Set(float64(k.h.Bytes))
		f.queues.WithLabelValues(k.kind).Set(float64(k.h.Queues))
	}
	f.state.WithLabelValues("failing").Set(float64(t.Failing))
	f.state.WithLabelValues("held").Set(float64(t.Held))
	f.state.WithLabelValues("active").Set(float64(t.Active))
	f.state.WithLabelValues("refused").Set(float64(t.Refused))
	f.withoutNext.Set(float64(t.WithoutNext))
	age := 0.0
	if t.Oldest != 0 {
		age = max(0, now.Sub(t.Oldest).Seconds())
	}
	f.oldest.Set(age)
}
