package resolver

import (
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/metric"
	"bsmtpd/mail/tlspolicy"
)

type metrics struct {
	ways    *prometheus.CounterVec
	fetches *prometheus.CounterVec
	reports *prometheus.CounterVec
}

func newMetrics(r *metric.Registry) *metrics {
	return &metrics{
		ways: r.CounterVec("tls_connections_total",
			"Connections to remote mail servers, by the recipient domain's TLS policy (tlsa, sts, no-policy-found) and result: "+
				"encrypted, clear, refused (the server did not meet the policy) or unknown (DNS lookup failed).", "policy", "result"),
		fetches: r.CounterVec("tls_policies_fetched_total", "MTA-STS policy fetches, by result: ok or failed.", "result"),
		reports: r.CounterVec("tls_reports_total", "TLS reports (TLS-RPT) to remote domains, by result: ok or failed.", "result"),
	}
}

func (m *metrics) saw(s *tlspolicy.Seen) {
	result := "encrypted"
	switch {
	case s.Clear:
		result = "clear"
	case s.Fault != nil && s.Way.Strict():
		result = "refused"
	}
	m.ways.WithLabelValues(string(s.Way.Kind), result).Inc()
}

func (m *metrics) fetched(ok bool)    { m.fetches.WithLabelValues(word(ok)).Inc() }
func (m *metrics) reported(sent bool) { m.reports.WithLabelValues(word(sent)).Inc() }

func word(ok bool) string {
	if ok {
		return "ok"
	}
	return "failed"
}
