package clusteradmin

import (
	"context"
	"log/slog"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/bodies/bodysync"
	"bsmtpd/host"
	"bsmtpd/internal/metric"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	catchUpPollInterval = 2 * time.Second
	catchUpLogInterval  = 30 * time.Second
)

var catchUpCauses = []bodysync.Cause{bodysync.CauseDiskSpace, bodysync.CauseSource, bodysync.CauseInstall, bodysync.CauseLocal}

// CatchUpToWire converts the progress of a catch-up to its API form. It returns nil if p is nil.
func CatchUpToWire(p *bodysync.Progress) *wire.CatchUp {
	if p == nil {
		return nil
	}
	return &wire.CatchUp{Phase: string(p.Phase), Source: p.Source, DoneBytes: p.Done, TotalBytes: p.Total, BytesPerSecond: p.Rate,
		RemainingMS: p.Remaining.Milliseconds(), Cause: string(p.Cause), Stuck: p.Stuck}
}

// CatchUpMonitor reports a node's catch-up in its log and its metrics.
type CatchUpMonitor struct {
	progress func() *bodysync.Progress
	log      *slog.Logger

	active, bytes, seconds prometheus.Gauge
	stuck                  *prometheus.GaugeVec

	began, logged time.Time // zero while there is no catch-up
}

// NewCatchUpMonitor returns a monitor that polls progress, which returns nil unless the node is catching up.
func NewCatchUpMonitor(progress func() *bodysync.Progress, log *slog.Logger, r *metric.Registry) *CatchUpMonitor {
	m := &CatchUpMonitor{progress: progress, log: log,
		active:  r.Gauge("cluster_catch_up", "1 while this node is fetching mail and a snapshot, because it is new or has missed too much of the Raft log."),
		bytes:   r.Gauge("cluster_catch_up_remaining_bytes", "Bytes that the current phase of the catch-up has yet to transfer."),
		seconds: r.Gauge("cluster_catch_up_remaining_seconds", "Estimated time until the current phase of the catch-up ends; 0 if unknown."),
		stuck:   r.GaugeVec("cluster_catch_up_stuck", "1 while the catch-up is stuck for this cause.", "cause"),
	}
	m.update(time.Time{}, nil)
	return m
}

// Run polls until ctx is done.
func (m *CatchUpMonitor) Run(ctx context.Context) error {
	for host.Sleep(ctx, catchUpPollInterval) == nil {
		m.update(time.Now(), m.progress())
	}
	return nil
}

func (m *CatchUpMonitor) update(now time.Time, p *bodysync.Progress) {
	switch {
	case p == nil:
		m.began, m.logged, p = time.Time{}, time.Time{}, &bodysync.Progress{}
	case m.began.IsZero():
		m.began, m.logged = now, now
	case now.Sub(m.logged) >= catchUpLogInterval:
		level := slog.LevelInfo
		if m.logged = now; p.Cause != "" {
			level = slog.LevelWarn
		}
		m.log.Log(context.Background(), level, "this node has not caught up yet", "progress", CatchUpToWire(p).String(), "for", now.Sub(m.began).Round(time.Second))
	}
	m.active.Set(oneIf(!m.began.IsZero()))
	m.bytes.Set(float64(max(0, p.Total-p.Done)))
	m.seconds.Set(p.Remaining.Seconds())
	for _, cause := range catchUpCauses {
		m.stuck.WithLabelValues(string(cause)).Set(oneIf(p.Cause == cause))
	}
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
