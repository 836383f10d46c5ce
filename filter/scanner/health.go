package scanner

import (
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/metric"
)

// labelAnswered is the metric's result label for a completed scan. The other labels are the values of Failure.
const labelAnswered = "answered"

type metrics struct {
	results *prometheus.CounterVec
	seconds *prometheus.CounterVec
	up      *prometheus.GaugeVec
}

func newMetrics(reg *metric.Registry) *metrics {
	return &metrics{
		results: reg.CounterVec("scanner_messages_total", "Messages submitted to spam and virus scanners, by result: answered, or the reason they were not scanned.", "engine", "result"),
		seconds: reg.CounterVec("scanner_seconds_total", "Time spent in scanners, including failed scans.", "engine"),
		up:      reg.GaugeVec("scanner_up", "1 if the scanner responded to the last request, otherwise 0.", "engine"),
	}
}

// failureLogInterval is the minimum time between logged failures of one scanner.
const failureLogInterval = 5 * time.Minute

// health tracks whether a scanner is working. It is preserved when the scanner's settings change.
type health struct {
	name string
	log  *slog.Logger
	up   prometheus.Gauge

	mu          sync.Mutex // guards the following fields
	succeededAt time.Time  // time of the last completed scan
	failures    int        // failures since succeededAt
	loggedAt    time.Time  // when a failure was last logged
	logRecovery bool       // a failure was logged, so the recovery must be logged too
}

// recordSuccess records a completed scan.
func (h *health) recordSuccess(now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.succeededAt = now
	if h.failures == 0 {
		return
	}
	h.up.Set(1)
	if h.logRecovery {
		h.log.Info("scanner recovered", "engine", h.name, "failures", h.failures)
	}
	h.failures, h.logRecovery = 0, false
}

// recordFailure records a failed scan and logs it, at most once per failureLogInterval. The unavailable_action setting
// is logged too, to show what happens to mail meanwhile.
func (h *health) recordFailure(kind Failure, err error, whenDown string, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.failures++
	h.up.Set(0)
	if !h.loggedAt.IsZero() && now.Sub(h.loggedAt) < failureLogInterval {
		return
	}
	h.loggedAt, h.logRecovery = now, true
	h.log.Warn("scanner failed", "engine", h.name, "why", string(kind), "error", sanitize(err.Error()),
		"failures", h.failures, "when_down", whenDown)
}

// lastSuccess returns the time of the last completed scan.
func (h *health) lastSuccess() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.succeededAt
}
