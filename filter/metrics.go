package filter

import (
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/metric"
)

type metrics struct {
	refused  *prometheus.CounterVec
	verdicts *prometheus.CounterVec
	leaving  *prometheus.CounterVec
	spent    *prometheus.CounterVec
	panics   prometheus.Counter
}

func newMetrics(r *metric.Registry) *metrics {
	return &metrics{
		refused:  r.Counters("filter_refused_total", "Connections, senders and recipients that the filter has refused or put off, by reason.", "reason"),
		verdicts: r.Counters("filter_verdicts_total", "What became of messages that the filter has looked at, by recipient.", "verdict"),
		leaving:  r.Counters("filter_leaving_total", "What the filter has said of customers' messages to the world: tag is for those in doubt, which leave all the same.", "verdict"),
		spent:    r.Counters("filter_stage_seconds_total", "Time that each stage of the filter took for messages.", "stage"),
		panics:   r.Counter("filter_panics_total", "Messages at which a stage of the filter had a fault. They count as not looked at; the log says more. Please report it."),
	}
}
