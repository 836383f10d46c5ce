package backup

import "github.com/prometheus/client_golang/prometheus"

// The values of the label "operation".
const (
	operationBackup = "backup"
	operationPrune  = "prune"
)

type metrics struct {
	failures       *prometheus.CounterVec
	duration, size prometheus.Gauge
	written        prometheus.Counter
}

func newMetrics(s *Service) metrics {
	reg := s.deps.Metrics
	reg.GaugeFunc("backup_last_success_timestamp_seconds", "Unix time at which the cluster's last backup of any kind was completed, or 0 if there is none.", func() float64 {
		last, err := s.deps.Cluster.Membership().LastBackup()
		if err != nil || last == nil {
			return 0
		}
		return float64(last.At.Std().Unix())
	})
	reg.GaugeFunc("backup_restorable_timestamp_seconds", "Unix time of the cluster's newest backup that can be restored in full, or 0 if there is none.", func() float64 {
		if r := s.Recovery(); r != nil && r.Restorable != nil {
			return float64(r.Restorable.At.Unix())
		}
		return 0
	})
	reg.GaugeFunc("backup_max_age_seconds", "The setting node.max_backup_age.", func() float64 { return s.deps.MaxAge().Seconds() })
	reg.GaugeFunc("backup_failing", "1 if this node's last scheduled backup or pruning failed, or the newest backup cannot be restored. See bsmtpd status for details.",
		func() float64 { return float64(min(1, len(s.Warnings()))) })
	return metrics{
		failures: reg.CounterVecWithValues("backup_failures_total", "Failures on this node, by operation: backup (to a repository) or prune (scheduled).", "operation", operationBackup, operationPrune),
		duration: reg.Gauge("backup_last_duration_seconds", "Duration of this node's last backup to a repository."),
		size:     reg.Gauge("backup_last_size_bytes", "Uncompressed size of the message data that this node's last backup to a repository covers."),
		written:  reg.Counter("backup_written_bytes_total", "Bytes that this node's completed backups added to repositories."),
	}
}
