package api

import (
	"net/http"

	"bsmtpd/api/endpoint"
	"bsmtpd/mail"
)

// guardMetrics requires a token for the metrics while api.metrics_require_token is set.
func (s *Server) guardMetrics(metrics http.Handler) http.Handler {
	withToken := s.requireToken(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := endpoint.CallerOf(r.Context())
		if c.Account != "" || c.Partner != "" || c.Scope != endpoint.ScopeMetrics && !c.Scope.Allows(endpoint.ScopeRead) {
			s.metrics.rejected.WithLabelValues("scope").Inc()
			endpoint.WriteProblem(w, mail.Fail(mail.Denied, "metrics require a token with scope metrics, read or admin that is not restricted to an account"))
			return
		}
		metrics.ServeHTTP(w, r)
	}))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.config().MetricsRequireToken {
			withToken.ServeHTTP(w, r)
			return
		}
		metrics.ServeHTTP(w, r)
	})
}
