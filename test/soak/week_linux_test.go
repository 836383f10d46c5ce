package soak

import (
	"context"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// A week of mail passes, with all that befalls a provider. Nothing that was taken is missing, nothing
// that was wanted was refused or returned, and what nobody wants stayed outside.
func TestAWeekAtASmallProvider(t *testing.T) {
	tier.Long(t)
	if none != nil {
		t.Skip(none)
	}
	missingHere(t)
	took := time.Duration(*minutes * float64(time.Minute))
	say("seed %d; a week in %s", harness.Seed(), took)
	h, err := build(t, pace{time.Now(), took})
	if err != nil {
		t.Fatal(err)
	}
	h.pace.began = time.Now()
	if err := h.live(); err != nil {
		t.Error(err)
	}
	r, err := h.report()
	if err != nil {
		t.Fatal(err)
	}
	if err := r.write(*report); err != nil {
		t.Error(err)
	}
	for _, f := range r.Faults[:min(20, len(r.Faults))] {
		t.Error(f)
	}
	say("%s", r)
	if *stay {
		if err := h.stay(); err != nil {
			t.Error(err)
		}
	}
}

// states is what the provider's history says became of each message, by its ID.
func (h *house) states() (map[string]wire.HistoryRow, error) {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	defer cancel()
	all := map[string]wire.HistoryRow{}
	for row, err := range h.nodes[0].API.History(ctx, wire.HistoryFilter{}, client.Page{}) {
		if err != nil {
			return nil, err
		}
		all[row.ID] = row
	}
	return all, nil
}
