package objcache

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/host/objstore"
	"bsmtpd/internal/metric"
	"bsmtpd/spool/body"
)

// Metrics are the metrics of a Cache.
type Metrics struct {
	reads, requests *prometheus.CounterVec
	duration        prometheus.Histogram
	bytes           prometheus.Counter
	cached, failing prometheus.Gauge
}

// NewMetrics registers the metrics of a Cache.
func NewMetrics(r *metric.Registry) *Metrics {
	return &Metrics{
		reads: r.CounterVecWithValues("objects_chunk_reads_total", "Reads of message data that is in the object store, cached or not, by result: ok, failed or damaged.",
			"result", "ok", "failed", "damaged"),
		requests: r.CounterVecWithValues("objects_read_requests_total", "Read requests to the object store for message data, by result: ok, failed or missing. Retries of a request are not counted.",
			"result", "ok", "failed", "missing"),
		duration: r.DurationHistogram("objects_read_seconds", "Duration of read requests to the object store, including retries."),
		bytes:    r.Counter("objects_read_bytes_total", "Bytes read from the object store into the cache."),
		cached:   r.Gauge("objects_cache_bytes", "Memory used by the cache of the object store."),
		failing:  r.Gauge("objects_reads_failing", "1 while this node cannot read from the object store, which defers older mail. See bsmtpd status for the reason."),
	}
}

func (m *Metrics) countRead(err error) {
	m.reads.WithLabelValues(resultLabel(err, body.ErrObjectDamaged, "damaged")).Inc()
}

func (m *Metrics) countRequest(err error, d time.Duration) {
	m.requests.WithLabelValues(resultLabel(err, objstore.ErrNotFound, "missing")).Inc()
	m.duration.Observe(d.Seconds())
}

// resultLabel returns "ok", the label of a special error, or "failed".
func resultLabel(err, special error, label string) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, special):
		return label
	}
	return "failed"
}
