package portal

import (
	"testing"

	"bsmtpd/internal/metric"
	"bsmtpd/test/measure"
)

func TestUnusedPortalIsNotLoaded(t *testing.T) {
	const limit = 60 // registering the pages takes thousands
	cost := measure.Warm(t, 3, func() { New(Config{}, Deps{Metrics: metric.New()}) })
	measure.AtMost(t, "allocations", cost.Allocations, limit)
}
