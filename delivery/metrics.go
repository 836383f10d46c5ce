package delivery

import (
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/metric"
	"bsmtpd/spool"
)

type metrics struct {
	sessions  *prometheus.CounterVec
	results   *prometheus.CounterVec
	firstByte prometheus.Histogram
	connects  prometheus.Counter
	bytes     prometheus.Counter
	possible  prometheus.Counter
	refused   prometheus.Counter
	claims    *prometheus.CounterVec
	panics    prometheus.Counter
	stuck     prometheus.Counter
	waiting   prometheus.Gauge
	running   prometheus.Gauge
	elsewhere prometheus.Gauge
	given     *prometheus.CounterVec
	starting  prometheus.Gauge
	overflow  prometheus.Counter
	orphans   prometheus.Counter
	batches   prometheus.Histogram
	repaired  prometheus.Counter
	sweeps    prometheus.Counter
	swept     prometheus.Counter
	expired   *prometheus.CounterVec
}

func newMetrics(r *metric.Registry) *metrics {
	return &metrics{
		sessions: r.Counters("delivery_sessions_total", "Completed delivery sessions, by outcome (done, failed, lost, nothing) and cause.", "outcome", "cause"),
		results:  r.Counters("delivery_results_total", "Per-recipient delivery results: sent, deferred or failed.", "fate"),
		firstByte: r.Seconds("delivery_login_first_byte_seconds",
			"Time from a login event until the connection to the customer's server is established."),
		connects: r.Counter("delivery_connections_total", "Connections established to other mail servers."),
		bytes:    r.Counter("delivery_body_bytes_total", "Bytes of message bodies sent, without dot stuffing."),
		possible: r.Counter("delivery_duplicates_possible_total",
			"Messages that may be delivered twice: they were sent in full, but the connection was lost before the reply or the "+
				"reply could not be recorded."),
		refused:   r.Counter("delivery_servers_refused_total", "Attempts in which the server was unreachable or rejected the session."),
		claims:    r.Counters("delivery_claims_total", "Queue claim requests, by result: granted, taken, empty, held, mailbox or failed (not committed).", "answer"),
		panics:    r.Counter("delivery_panics_total", "Delivery sessions terminated by a panic. Should be 0."),
		stuck:     r.Counter("delivery_stuck_total", "Stalled delivery sessions terminated by the watchdog. Should be 0."),
		waiting:   r.Gauge("delivery_waiting", "Queues on the scheduler's waiting list."),
		running:   r.Gauge("delivery_running", "Active delivery sessions."),
		elsewhere: r.Gauge("delivery_elsewhere", "Active delivery sessions on other nodes, as known to the leader."),
		given: r.Counters("delivery_given_total",
			"Delivery sessions assigned to other nodes, by result: ended, refused (reassigned to another node) or lost (contact was lost; "+
				"the stored claim still applies).", "answer"),
		starting: r.Gauge("delivery_starting_limit", "Current limit on delivery sessions starting concurrently. It decreases while deliveries slow down incoming mail."),
		overflow: r.Counter("delivery_list_full_total", "Queues left in the spool because the scheduler's waiting list was full."),
		orphans:  r.Counter("delivery_orphans_total", "Orphaned queue claims released because the delivering node was down or unreachable."),
		batches:  r.Sizes("delivery_report_messages", "Messages per batch of delivery results written to the spool."),
		repaired: r.Counter("delivery_repaired_total", "Queues that had mail but no scheduled attempt and were repaired by a sweep. Should be 0."),
		sweeps:   r.Counter("delivery_sweeps_total", "Full sweeps over all queues."),
		swept:    r.Counter("delivery_swept_total", "Queues scheduled for delivery by a sweep."),
		expired:  r.Counters("delivery_expired_total", "Expired items, by kind: messages (bounced after the queue lifetime), claims, bodies (staged but unused), trash or holds.", "kind"),
	}
}

func (m *metrics) fate(f spool.Fate) {
	switch f {
	case spool.Sent:
		m.results.WithLabelValues("sent").Inc()
	case spool.Deferred:
		m.results.WithLabelValues("deferred").Inc()
	case spool.Failed:
		m.results.WithLabelValues("failed").Inc()
	}
}

func denialName(d spool.Denial) string {
	switch d {
	case spool.Granted:
		return "granted"
	case spool.Taken:
		return "taken"
	case spool.Empty:
		return "empty"
	case spool.Held:
		return "held"
	}
	return "mailbox"
}
