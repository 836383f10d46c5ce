// Package metric provides metrics and logging. [Registry] holds a node's Prometheus metrics, [MailLog] has a method
// for each event in a message's life, and [LineWriter] buffers the log output.
package metric

import (
	"github.com/prometheus/client_golang/prometheus"
)

// Namespace is the prefix of every metric name.
const Namespace = "bsmtpd"

// Registry creates metrics and holds them for /metrics. Each node has its own, because tests run several nodes in
// one process. The zero value is not usable; see New.
type Registry struct{ reg *prometheus.Registry }

// New returns an empty Registry.
func New() *Registry { return &Registry{prometheus.NewRegistry()} }

// Gatherer returns the prometheus.Gatherer from which /metrics is served.
func (r *Registry) Gatherer() prometheus.Gatherer { return r.reg }

// Register adds a custom collector, such as the one for the Go runtime.
func (r *Registry) Register(c prometheus.Collector) { r.reg.MustRegister(c) }

// Counter registers and returns the counter "bsmtpd_<name>". The name must end in _total.
func (r *Registry) Counter(name, help string) prometheus.Counter {
	c := prometheus.NewCounter(prometheus.CounterOpts{Namespace: Namespace, Name: name, Help: help})
	r.reg.MustRegister(c)
	return c
}

// CounterVec registers and returns a counter with labels. Label values must come from a small, fixed set, never
// from external input.
func (r *Registry) CounterVec(name, help string, labels ...string) *prometheus.CounterVec {
	c := prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: Namespace, Name: name, Help: help}, labels)
	r.reg.MustRegister(c)
	return c
}

// CounterVecWithValues is like CounterVec with one label, but starts the series for each value at 0. Use it for
// counters that alerts depend on: Prometheus sees no increase in a series that starts at 1, so the first event
// would raise no alert.
func (r *Registry) CounterVecWithValues(name, help, label string, values ...string) *prometheus.CounterVec {
	c := r.CounterVec(name, help, label)
	for _, v := range values {
		c.WithLabelValues(v)
	}
	return c
}

// Gauge registers and returns a gauge.
func (r *Registry) Gauge(name, help string) prometheus.Gauge {
	g := prometheus.NewGauge(prometheus.GaugeOpts{Namespace: Namespace, Name: name, Help: help})
	r.reg.MustRegister(g)
	return g
}

// GaugeVec registers and returns a gauge with labels. Label values are restricted as for CounterVec.
func (r *Registry) GaugeVec(name, help string, labels ...string) *prometheus.GaugeVec {
	g := prometheus.NewGaugeVec(prometheus.GaugeOpts{Namespace: Namespace, Name: name, Help: help}, labels)
	r.reg.MustRegister(g)
	return g
}

// GaugeFunc registers a gauge whose value is computed by f at each scrape.
func (r *Registry) GaugeFunc(name, help string, f func() float64) {
	r.reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: Namespace, Name: name, Help: help}, f))
}

// DurationHistogram registers and returns a histogram of durations in seconds, with buckets from 0.5 ms to about 9
// minutes.
func (r *Registry) DurationHistogram(name, help string) prometheus.Histogram {
	h := prometheus.NewHistogram(prometheus.HistogramOpts{Namespace: Namespace, Name: name, Help: help,
		Buckets: prometheus.ExponentialBuckets(0.0005, 2, 21)})
	r.reg.MustRegister(h)
	return h
}

// SizeHistogram registers and returns a histogram of counts, with buckets from 1 to 65,536.
func (r *Registry) SizeHistogram(name, help string) prometheus.Histogram {
	h := prometheus.NewHistogram(prometheus.HistogramOpts{Namespace: Namespace, Name: name, Help: help,
		Buckets: prometheus.ExponentialBuckets(1, 2, 17)})
	r.reg.MustRegister(h)
	return h
}
