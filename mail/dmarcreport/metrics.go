package dmarcreport

import (
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/api/wire"
	"bsmtpd/internal/metric"
)

type metrics struct {
	messages *prometheus.CounterVec
	reports  *prometheus.CounterVec
}

func newMetrics(r *metric.Registry, pending func() int) *metrics {
	r.GaugeFunc("dmarc_reports_pending", "DMARC aggregate reports that this node is collecting or has yet to send.", func() float64 { return float64(pending()) })
	return &metrics{
		messages: r.CounterVecWithValues("dmarc_report_messages_total",
			"Received messages whose From domain requests DMARC reports, by result: counted, or omitted because a limit was reached.", "result", "counted", "omitted"),
		reports: r.CounterVecWithValues("dmarc_reports_total",
			"Attempts to send a DMARC aggregate report to one address, by result: queued, deferred, skipped (unauthorized, unknown or too large) or expired.",
			"result", wire.DMARCQueued, "deferred", wire.DMARCSkipped, wire.DMARCExpired),
	}
}

func (m *metrics) countMessage(counted bool) {
	m.messages.WithLabelValues(pick(counted, "counted", "omitted")).Inc()
}
