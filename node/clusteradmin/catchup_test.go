package clusteradmin

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"bsmtpd/cluster/bodies/bodysync"
	"bsmtpd/internal/metric"
)

func TestCatchUpIsDescribedLoggedAndMeasured(t *testing.T) {
	var logged strings.Builder
	reg := metric.New()
	m := NewCatchUpMonitor(nil, slog.New(slog.NewTextHandler(&logged, nil)), reg)
	now := time.Unix(1e9, 0)
	m.update(now, &bodysync.Progress{})
	for _, c := range []struct {
		progress      *bodysync.Progress
		text, metrics string
	}{
		{&bodysync.Progress{Phase: bodysync.PhaseComparing, Source: "n1"},
			"catching up from n1: finding the mail that this node lacks", "=1"},
		{&bodysync.Progress{Phase: bodysync.PhaseBodies, Source: "n1", Done: 1 << 20, Total: 4 << 20, Rate: 32 << 10, Remaining: 96 * time.Second},
			"catching up from n1: fetching mail, 1MiB of 4MiB (25%), 32KiB/s, about 1m36s left", "=1 _remaining_bytes=3145728 _remaining_seconds=96"},
		{&bodysync.Progress{Phase: bodysync.PhaseState, Source: "n1", Total: 2 << 10},
			"catching up from n1: receiving the snapshot, 0B of 2KiB (0%)", "=1 _remaining_bytes=2048"},
		{&bodysync.Progress{Phase: bodysync.PhaseBodies, Source: "n1", Done: 1 << 10, Total: 2 << 10, Cause: bodysync.CauseDiskSpace, Stuck: "free 1KiB"},
			"catching up from n1 is stuck at 1KiB of 2KiB (50%): free 1KiB", "=1 _remaining_bytes=1024 _stuck:disk_space=1"},
		{nil, "", ""},
	} {
		logged.Reset()
		now = now.Add(catchUpLogInterval)
		m.update(now, c.progress)
		if got := CatchUpToWire(c.progress).String(); got != c.text || !strings.Contains(logged.String(), c.text) || (logged.Len() == 0) != (c.text == "") {
			t.Errorf("got %q and the log line %q, want %q", got, logged.String(), c.text)
		}
		families, err := reg.Gatherer().Gather()
		var set []string
		for _, f := range families {
			for _, series := range f.GetMetric() {
				name, ok := strings.CutPrefix(f.GetName(), "bsmtpd_cluster_catch_up")
				for _, label := range series.GetLabel() {
					name += ":" + label.GetValue()
				}
				if v := series.GetGauge().GetValue(); ok && v != 0 {
					set = append(set, fmt.Sprintf("%s=%.0f", name, v))
				}
			}
		}
		if got := strings.Join(set, " "); err != nil || got != c.metrics {
			t.Errorf("%q: the metrics are %q, want %q: %v", c.text, got, c.metrics, err)
		}
	}
}
