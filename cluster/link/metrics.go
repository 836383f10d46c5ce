package link

import (
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/metric"
)

type metrics struct {
	accepted *prometheus.CounterVec
	dialed   *prometheus.CounterVec
	refused  *prometheus.CounterVec
	dropped  *prometheus.CounterVec
	open     *prometheus.GaugeVec
	joins    *prometheus.CounterVec
}

func newMetrics(r *metric.Registry) metrics {
	return metrics{
		accepted: r.Counters("link_accepted_total", "Connections from other nodes by what they are for: raft, call or join.", "use"),
		dialed:   r.Counters("link_dialed_total", "Connections to other nodes by what they are for (raft, call or probe: is it you?) and outcome: done or failed.", "use", "outcome"),
		refused:  r.Counters("link_refused_total", "Who was not let in, or not believed, by reason: foreign, malformed, early, late, revoked, stranger, misnamed, twin, token, expired, spent or taken.", "reason"),
		dropped:  r.Counters("link_dropped_total", "Connections that were closed without an answer, by reason: full (too many handshakes, the slowest goes), handshake (failed or too slow), crowd (too many of one peer, the longest silent goes), flood (requests to join).", "reason"),
		open:     r.Gauges("link_open", "Open connections with other nodes by what they are for.", "use"),
		joins:    r.Counters("link_joins_total", "Requests of new nodes by outcome: done, refused or failed.", "outcome"),
	}
}

// use is a protocol's name in the metrics.
func use(proto string) string {
	switch proto {
	case protoRaft:
		return "raft"
	case protoCall:
		return "call"
	}
	return "join"
}
