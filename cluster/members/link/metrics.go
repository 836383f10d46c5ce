package link

import (
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/metric"
)

// metrics holds a Link's Prometheus metrics; newMetrics describes them.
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
		accepted: r.CounterVec("peer_connections_accepted_total", "Connections accepted from other nodes, by use: raft, call (RPC) or join.", "use"),
		dialed:   r.CounterVec("peer_connections_dialed_total", "Connections to other nodes, by use (raft, call for RPCs, probe for identity checks) and outcome (done, failed).", "use", "outcome"),
		refused: r.CounterVec("peer_connections_refused_total", "Rejected peers, by reason: foreign, malformed, early, late, revoked, stranger (not a member), misnamed, twin "+
			"(duplicate node), token, expired, spent or taken.", "reason"),
		dropped: r.CounterVec("peer_connections_dropped_total", "Connections closed without a reply, by reason: full (too many handshakes), handshake (failed or timed out), crowd "+
			"(too many from one peer), flood (too many join requests).", "reason"),
		open:  r.GaugeVec("peer_connections_open", "Open connections to and from other nodes, by use.", "use"),
		joins: r.CounterVec("peer_joins_total", "Join requests, by outcome: done, refused or failed.", "outcome"),
	}
}

// protoLabel returns the metric label for an ALPN protocol.
func protoLabel(proto string) string {
	switch proto {
	case protoRaft:
		return "raft"
	case protoRPC:
		return "call"
	}
	return "join"
}
