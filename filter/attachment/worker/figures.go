package worker

import (
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/metric"
)

type figures struct {
	died   prometheus.Counter
	failed prometheus.Counter
	waited prometheus.Counter
	spent  prometheus.Counter
}

func newFigures(r *metric.Registry) *figures {
	return &figures{
		died:   r.Counter("filter_cells_died_total", "Attachment inspection workers that exited unexpectedly. See the log for details, and please report the bug."),
		failed: r.Counter("filter_cells_failed_total", "Attachment inspection workers that failed to start."),
		waited: r.Counter("filter_cells_waited_total", "Messages that waited for an attachment inspection worker."),
		spent:  r.Counter("filter_cells_seconds_total", "CPU time spent inspecting attachments."),
	}
}
