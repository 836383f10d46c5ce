package api

import (
	"testing"

	"bsmtpd/test/measure"
)

func TestUnusedEndpointsAreNotBuilt(t *testing.T) {
	const limit = 11_000 // building all endpoints takes several times as many
	server := newFixture(t).server
	idle := &Server{deps: server.deps}
	cost := measure.Warm(t, 3, func() { idle.buildHandlers() })
	measure.AtMost(t, "allocations", cost.Allocations, limit)
}
