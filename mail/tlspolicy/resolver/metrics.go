package resolver

import (
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/metric"
	"bsmtpd/mail/tlspolicy"
)

type metrics struct {
	connections *prometheus.CounterVec
	fetches     *prometheus.CounterVec
	reports     *prometheus.CounterVec
}

func newMetrics(r *metric.Registry) *metrics {
	return &metrics{
		connections: r.CounterVec("tls_connections_total",
			"Connections to remote mail servers, by the recipient domain's TLS policy (tlsa, sts, no-policy-found) and result: "+
				"encrypted, clear, refused (the server did not meet the policy) or unknown (DNS lookup failed).", "policy", "result"),
		fetches: r.CounterVec("tls_policies_fetched_total", "MTA-STS policy fetches, by result: ok or failed.", "result"),
		reports: r.CounterVec("tls_reports_total", "TLS reports (TLS-RPT) to remote domains, by result: ok or failed.", "result"),
	}
}

func (m *metrics) countSession(s *tlspolicy.SessionResult) {
	result := "encrypted"
	switch {
	case s.Cleartext:
		result = "clear"
	case s.Failure != nil && s.Policy.RequiresTLS():
		result = "refused"
	}
	m.connections.WithLabelValues(string(s.Policy.Kind), result).Inc()
}

func (m *metrics) countFetch(ok bool)    { m.fetches.WithLabelValues(resultLabel(ok)).Inc() }
func (m *metrics) countReport(sent bool) { m.reports.WithLabelValues(resultLabel(sent)).Inc() }

func resultLabel(ok bool) string {
	if ok {
		return "ok"
	}
	return "failed"
}
