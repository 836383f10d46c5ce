package delivery

import (
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/delivery/session"
	"bsmtpd/internal/metric"
)

type metrics struct {
	session *session.Metrics

	waiting       prometheus.Gauge
	running       prometheus.Gauge
	runningRemote prometheus.Gauge
	assigned      *prometheus.CounterVec
	startingLimit prometheus.Gauge
	overflow      prometheus.Counter
	orphans       prometheus.Counter
	repaired      prometheus.Counter
	sweeps        prometheus.Counter
	sweptQueues   prometheus.Counter
	expired       *prometheus.CounterVec
}

func newMetrics(r *metric.Registry) *metrics {
	return &metrics{
		session: session.NewMetrics(r),

		waiting:       r.Gauge("delivery_waiting", "Queues on the scheduler's waiting list."),
		running:       r.Gauge("delivery_running", "Active delivery sessions."),
		runningRemote: r.Gauge("delivery_peer_sessions", "Active delivery sessions on other nodes, as known to the leader."),
		assigned: r.CounterVec("delivery_dispatched_total",
			"Delivery sessions assigned to other nodes, by result: ended, refused (reassigned to another node) or lost (contact was lost; "+
				"the stored claim still applies).", "answer"),
		startingLimit: r.Gauge("delivery_starting_limit", "Current limit on delivery sessions starting concurrently. It decreases while deliveries slow down incoming mail."),
		overflow:      r.Counter("delivery_list_full_total", "Queues left in the spool because the scheduler's waiting list was full."),
		orphans:       r.Counter("delivery_orphans_total", "Orphaned queue claims released because the delivering node was down or unreachable."),
		repaired:      r.Counter("delivery_repaired_total", "Queues that had mail but no scheduled attempt and were repaired by a sweep. Should be 0."),
		sweeps:        r.Counter("delivery_sweeps_total", "Full sweeps over all queues."),
		sweptQueues:   r.Counter("delivery_swept_total", "Queues scheduled for delivery by a sweep."),
		expired:       r.CounterVec("delivery_expired_total", "Expired items, by kind: messages (bounced after the queue lifetime), claims, bodies (staged but unused), trash or holds.", "kind"),
	}
}
