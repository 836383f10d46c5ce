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

// After a week of mail and incidents, no accepted message is missing, no wanted message was rejected or bounced,
// and no virus or certain spam has passed the filter.
func TestAWeekAtASmallProvider(t *testing.T) {
	tier.Long(t)
	if netnsErr != nil {
		t.Skip(netnsErr)
	}
	requirePrograms(t)
	duration := time.Duration(*minutes * float64(time.Minute))
	logf("seed %d; a week in %s", harness.Seed(), duration)
	pr, err := newProvider(t, scaledClock{time.Now(), duration})
	if err != nil {
		t.Fatal(err)
	}
	pr.clock.start = time.Now()
	if err := pr.runWeek(); err != nil {
		t.Error(err)
	}
	r, err := pr.report()
	if err != nil {
		t.Fatal(err)
	}
	if err := r.write(*reportFile); err != nil {
		t.Error(err)
	}
	for _, f := range r.Faults[:min(20, len(r.Faults))] {
		t.Error(f)
	}
	logf("%s", r)
	if *interactive {
		if err := pr.runInteractive(); err != nil {
			t.Error(err)
		}
	}
}

// historyByID returns the provider's history records, by message ID.
func (pr *provider) historyByID() (map[string]wire.HistoryRow, error) {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	defer cancel()
	byID := map[string]wire.HistoryRow{}
	for row, err := range pr.nodes[0].API.History(ctx, wire.HistoryFilter{}, client.Page{}) {
		if err != nil {
			return nil, err
		}
		byID[row.ID] = row
	}
	return byID, nil
}
