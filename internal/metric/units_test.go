package metric

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"testing"
	"time"
)

// In a JSON log, each duration appears under its own key in nanoseconds, and also in seconds.
func TestDurationsHaveTheirUnit(t *testing.T) {
	var out bytes.Buffer
	log := slog.New(slog.NewJSONHandler(&out, &slog.HandlerOptions{ReplaceAttr: AddDurationSeconds}))
	log.With("took", 1500*time.Millisecond).Info("done", "delay", 2*time.Hour, "sent", 3, slog.Group("lag", "mean", time.Second))
	var got struct {
		Took        int64
		TookSeconds float64 `json:"took_seconds"`
		Delay       int64
		Seconds     float64 `json:"delay_seconds"`
		Sent        int
		Lag         struct {
			Mean        int64
			MeanSeconds float64 `json:"mean_seconds"`
		}
	}
	if err := json.Unmarshal(out.Bytes(), &got); err != nil {
		t.Fatal(err)
	}
	if got.Took != 1500e6 || got.TookSeconds != 1.5 || got.Delay != 7200e9 || got.Seconds != 7200 || got.Sent != 3 ||
		got.Lag.Mean != 1e9 || got.Lag.MeanSeconds != 1 {
		t.Errorf("the line was %s", out.Bytes())
	}
}
