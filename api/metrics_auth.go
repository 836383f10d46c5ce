package api

import (
	"net/http"

	"bsmtpd/mail"
)

// guardMetrics requires a token for the metrics while api.metrics_require_token is set.
func (s *Server) guardMetrics(metrics http.Handler) http.Handler {
	withToken := s.bearer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := callerOf(r.Context())
		if c.Account != "" || c.Partner != "" || c.Scope != ScopeMetrics && !c.Scope.allows(ScopeRead) {
			s.metrics.refused.WithLabelValues("scope").Inc()
			writeProblem(w, http.StatusForbidden, mail.Denied, "metrics require a token with scope metrics, read or admin that is not restricted to an account")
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
