package worker

import (
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/metric"
)

// poolMetrics holds the Prometheus counters of a Pool.
type poolMetrics struct {
	crashes       prometheus.Counter
	startFailures prometheus.Counter
	waits         prometheus.Counter
	cpuSeconds    prometheus.Counter
}

func newPoolMetrics(r *metric.Registry) *poolMetrics {
	return &poolMetrics{
		crashes:       r.Counter("filter_worker_crashes_total", "Attachment inspection workers that exited unexpectedly. See the log for details, and please report the bug."),
		startFailures: r.Counter("filter_worker_start_failures_total", "Attachment inspection workers that failed to start."),
		waits:         r.Counter("filter_worker_waits_total", "Messages that waited for an attachment inspection worker."),
		cpuSeconds:    r.Counter("filter_worker_cpu_seconds_total", "CPU time spent inspecting attachments."),
	}
}
