package session

import (
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/metric"
	"bsmtpd/spool"
)

// Metrics are shared by all sessions of a node.
type Metrics struct {
	sessions           *prometheus.CounterVec
	results            *prometheus.CounterVec
	firstByte          prometheus.Histogram
	connects           prometheus.Counter
	bytes              prometheus.Counter
	possibleDuplicates prometheus.Counter
	refused            prometheus.Counter
	claims             *prometheus.CounterVec
	panics             prometheus.Counter
	stuck              prometheus.Counter
	batches            prometheus.Histogram
}

// NewMetrics registers the session metrics.
func NewMetrics(r *metric.Registry) *Metrics {
	return &Metrics{
		sessions: r.CounterVec("delivery_sessions_total", "Completed delivery sessions, by outcome (done, failed, lost, nothing) and cause.", "outcome", "cause"),
		results:  r.CounterVec("delivery_results_total", "Per-recipient delivery results: sent, deferred or failed.", "fate"),
		firstByte: r.DurationHistogram("delivery_login_first_byte_seconds",
			"Time from a login event until the connection to the customer's server is established."),
		connects: r.Counter("delivery_connections_total", "Connections established to other mail servers."),
		bytes:    r.Counter("delivery_body_bytes_total", "Bytes of message bodies sent, without dot stuffing."),
		possibleDuplicates: r.Counter("delivery_duplicates_possible_total",
			"Messages that may be delivered twice: they were sent in full, but the connection was lost before the reply or the "+
				"reply could not be recorded."),
		refused: r.Counter("delivery_servers_refused_total", "Attempts in which the server was unreachable or rejected the session."),
		claims:  r.CounterVec("delivery_claims_total", "Queue claim requests, by result: granted, taken, empty, held, mailbox or failed (not committed).", "answer"),
		panics:  r.Counter("delivery_panics_total", "Delivery sessions terminated by a panic. Should be 0."),
		stuck:   r.Counter("delivery_stuck_total", "Stalled delivery sessions terminated by the watchdog. Should be 0."),
		batches: r.SizeHistogram("delivery_report_messages", "Messages per batch of delivery results written to the spool."),
	}
}

var denialNames = map[spool.Denial]string{spool.Granted: "granted", spool.AlreadyClaimed: "taken", spool.Empty: "empty", spool.Held: "held"}
