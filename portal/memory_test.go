package portal

import (
	"testing"

	"bsmtpd/internal/metric"
)

func TestUnusedPortalIsNotLoaded(t *testing.T) {
	const limit = 5000 // parsing the templates takes more than 100,000
	if n := testing.AllocsPerRun(1, func() { New(Config{}, Deps{Metrics: metric.New()}) }); n > limit {
		t.Errorf("New made %.0f allocations, want at most %d", n, limit)
	}
}
