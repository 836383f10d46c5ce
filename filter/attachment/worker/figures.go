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
		died:   r.Counter("filter_cells_died_total", "Processes that looked into files and ended by themselves. The log says how; please report it."),
		failed: r.Counter("filter_cells_failed_total", "Processes for looking into files that could not be started."),
		waited: r.Counter("filter_cells_waited_total", "Messages that waited for a process that looks into files."),
		spent:  r.Counter("filter_cells_seconds_total", "Processor time that looking into files took."),
	}
}
