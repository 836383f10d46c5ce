package api

import "testing"

func TestUnusedEndpointsAreNotBuilt(t *testing.T) {
	const limit = 20_000 // building all endpoints takes several times as many
	server := newFixture(t).server
	idle := &Server{deps: server.deps}
	if n := testing.AllocsPerRun(1, func() { idle.buildHandlers() }); n > limit {
		t.Errorf("building the handlers made %.0f allocations, want at most %d", n, limit)
	}
}
