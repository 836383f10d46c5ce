package smtpd

import (
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/metric"
)

// Values of the "result" label of smtpd_connections_total.
const (
	connServed      = "served"
	connBusy        = "too_many"
	connBusyAddress = "too_many_from_address"
	connPregreet    = "early"
	connBadProxy    = "bad_proxy_header"
	connGone        = "gone_before_greeting"
	connPanic       = "panic"
)

type metrics struct {
	connections   *prometheus.CounterVec
	rejected      *prometheus.CounterVec
	messages      prometheus.Counter
	bytes         prometheus.Counter
	bounces       prometheus.Counter
	spilled       prometheus.Counter
	panics        prometheus.Counter
	tls           *prometheus.CounterVec
	acceptLatency prometheus.Histogram
}

func newMetrics(r *metric.Registry, sessions, memory func() float64) *metrics {
	r.GaugeFunc("smtpd_sessions", "Open SMTP connections.", sessions)
	r.GaugeFunc("smtpd_body_memory_bytes", "Memory used by incoming messages.", memory)
	return &metrics{
		connections:   r.CounterVec("smtpd_connections_total", "SMTP connections, by result.", "result"),
		rejected:      r.CounterVec("smtpd_refused_total", "Negative SMTP replies by reason and by the first digit of their code.", "reason", "class"),
		messages:      r.Counter("smtpd_messages_total", "Messages accepted."),
		bytes:         r.Counter("smtpd_message_bytes_total", "Total size of accepted messages."),
		bounces:       r.Counter("smtpd_partly_refused_total", "Messages accepted for some recipients and bounced for the others."),
		spilled:       r.Counter("smtpd_disk_buffered_total", "Messages buffered in a temporary file instead of memory."),
		panics:        r.Counter("smtpd_panics_total", "SMTP sessions that ended in a panic. Please report these as bugs."),
		tls:           r.CounterVec("smtpd_tls_handshakes_total", "STARTTLS handshakes by result.", "result"),
		acceptLatency: r.DurationHistogram("smtpd_accept_seconds", "Time from the end of message data to the reply."),
	}
}

func (m *metrics) countRejection(reason string, code int) {
	m.rejected.WithLabelValues(reason, replyClasses[code/100%len(replyClasses)]).Inc()
}

var replyClasses = [...]string{"0", "1", "2", "3", "4", "5"}
