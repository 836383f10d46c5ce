package portal

import (
	"testing"

	"bsmtpd/internal/metric"
)

func TestUnusedPortalIsNotLoaded(t *testing.T) {
	const limit = 1000 // registering the pages takes thousands
	if n := testing.AllocsPerRun(1, func() { New(Config{}, Deps{Metrics: metric.New()}) }); n > limit {
		t.Errorf("New made %.0f allocations, want at most %d", n, limit)
	}
}
