package filter

import (
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/filter/learned"
	"bsmtpd/internal/metric"
)

type metrics struct {
	rejected     *prometheus.CounterVec
	verdicts     *prometheus.CounterVec
	outbound     *prometheus.CounterVec
	stageSeconds *prometheus.CounterVec
	movesAtLimit *prometheus.CounterVec
	panics       prometheus.Counter
}

func newMetrics(r *metric.Registry) *metrics {
	return &metrics{
		rejected:     r.CounterVec("filter_refused_total", "Connections, senders and recipients rejected or deferred by the filter, by reason.", "reason"),
		verdicts:     r.CounterVec("filter_verdicts_total", "Filter verdicts for inbound messages, counted per recipient.", "verdict"),
		outbound:     r.CounterVec("filter_outbound_verdicts_total", "Filter verdicts for outbound messages. The verdict tag means suspicious but still sent.", "verdict"),
		stageSeconds: r.CounterVec("filter_stage_seconds_total", "Time spent filtering messages, by stage.", "stage"),
		movesAtLimit: r.CounterVecWithValues("filter_moves_at_limit_total", "Moves into or out of Junk that could not train new messages, by the limit that was reached.", "limit", learned.MailboxLimit, learned.ClusterLimit),
		panics:       r.Counter("filter_panics_total", "Messages that caused a panic in a filter stage. They are treated as unscanned. See the log for details, and please report the bug."),
	}
}
