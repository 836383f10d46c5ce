package scanner

import (
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/metric"
)

// answered is the label of the metric where an engine has looked at a message; the others are
// the values of Missed.
const answered = "answered"

type metrics struct {
	answers *prometheus.CounterVec
	seconds *prometheus.CounterVec
	works   *prometheus.GaugeVec
}

func newMetrics(r *metric.Registry) *metrics {
	return &metrics{
		answers: r.CounterVec("engine_messages_total", "Messages submitted to spam and virus scanners, by result: answered, or the reason they were not scanned.", "engine", "result"),
		seconds: r.CounterVec("engine_seconds_total", "Time spent in scanners, including failed scans.", "engine"),
		works:   r.GaugeVec("engine_works", "1 if the scanner responded to the last request, otherwise 0.", "engine"),
	}
}

// logRest is the least time between two reports that an engine fails.
const logRest = 5 * time.Minute

// record is what outlives a change of an engine's settings.
type record struct {
	name  string
	log   *slog.Logger
	works prometheus.Gauge

	mu       sync.Mutex // guards the rest
	answered time.Time  // when the engine last looked at a message
	failures int        // since then
	reported time.Time  // the last report that it fails
	open     bool       // that it works again is to be reported
}

// well notes an answer.
func (r *record) well(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.answered = now
	if r.failures == 0 {
		return
	}
	r.works.Set(1)
	if r.open {
		r.log.Info("scanner recovered", "engine", r.name, "failures", r.failures)
	}
	r.failures, r.open = 0, false
}

// ill notes a failure. The first of a row is reported, and one now and then if it goes on.
// whenDown is the setting, which tells what becomes of mail.
func (r *record) ill(missed Missed, err error, whenDown string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failures++
	r.works.Set(0)
	if !r.reported.IsZero() && now.Sub(r.reported) < logRest {
		return
	}
	r.reported, r.open = now, true
	r.log.Warn("scanner failed", "engine", r.name, "why", string(missed), "error", clean(err.Error()),
		"failures", r.failures, "when_down", whenDown)
}

// lastAnswer is when the engine last looked at a message.
func (r *record) lastAnswer() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.answered
}
