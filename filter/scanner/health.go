package scanner

import (
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/metric"
)

// labelAnswered is the label of the metric where an engine has looked at a message; the others are
// the values of Missed.
const labelAnswered = "answered"

type metrics struct {
	results *prometheus.CounterVec
	seconds *prometheus.CounterVec
	up      *prometheus.GaugeVec
}

func newMetrics(reg *metric.Registry) *metrics {
	return &metrics{
		results: reg.CounterVec("engine_messages_total", "Messages submitted to spam and virus scanners, by result: answered, or the reason they were not scanned.", "engine", "result"),
		seconds: reg.CounterVec("engine_seconds_total", "Time spent in scanners, including failed scans.", "engine"),
		up:      reg.GaugeVec("engine_works", "1 if the scanner responded to the last request, otherwise 0.", "engine"),
	}
}

// failureLogInterval is the least time between two reports that an engine fails.
const failureLogInterval = 5 * time.Minute

// health is what outlives a change of an engine's settings.
type health struct {
	name string
	log  *slog.Logger
	up   prometheus.Gauge

	mu          sync.Mutex // guards the rest
	succeededAt time.Time  // when the engine last looked at a message
	failures    int        // since then
	loggedAt    time.Time  // the last report that it fails
	logRecovery bool       // that it works again is to be reported
}

// recordSuccess notes an answer.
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

// recordFailure notes a failure. The first of a row is reported, and one now and then if it goes on.
// whenDown is the setting, which tells what becomes of mail.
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

// lastSuccess is when the engine last looked at a message.
func (h *health) lastSuccess() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.succeededAt
}
