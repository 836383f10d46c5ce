package staff

import (
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
)

var flowStart = time.Date(2026, 12, 20, 14, 30, 0, 0, time.UTC)

func constantFlow(steps int, in, out int64) *wire.FlowSeries {
	return &wire.FlowSeries{From: flowStart, In: slices.Repeat([]int64{in}, steps), Out: slices.Repeat([]int64{out}, steps)}
}

// minuteChart returns the chart of a flow whose last minute has just ended.
func minuteChart(f *wire.FlowSeries, hours int) *chart {
	return newChart(f, hours, f.From.Add(time.Duration(len(f.In))*time.Minute), time.UTC)
}

func TestIncompleteHoursAreCountedButNotDrawn(t *testing.T) {
	f := constantFlow(4, 400, 0)
	f.In[0], f.In[3] = 1, 1
	c := newChart(f, 7*24, flowStart.Add(3*time.Hour), time.UTC)
	if c.In != "M1412,0 1421,0" || c.TotalIn != 802 || len(c.Rows) != 1 || !c.Rows[0].Partial || len(c.Ticks) < 3 {
		t.Errorf("%+v", c)
	}
}

func TestChartEndsWhereANodeLostContact(t *testing.T) {
	c := newChart(constantFlow(24*60, 4, 0), 24, flowStart.Add(12*time.Hour), time.UTC)
	if !strings.HasSuffix(c.In, " 710,0") || len(c.Rows) != 6 {
		t.Errorf("%+v", c)
	}
}

func TestTheChartOfADay(t *testing.T) {
	c := minuteChart(constantFlow(24*60, 230, 0), 24)
	if !c.Gap.IsZero() || c.Lines[0].Text != 400 || currentRate([]int64{220, 240, 1}) != 230 || c.TotalIn != 230*24*60 || len(c.HoverAreas) != 24 || len(c.Rows) != 12 {
		t.Errorf("%+v", c)
	}
	if !strings.HasPrefix(c.In, "M0,170 10,170") || !strings.HasSuffix(c.In, " 1430,170") || !strings.HasSuffix(c.Out, " 1430,400") {
		t.Errorf("inbound path %.40s, outbound path %.40s", c.In, c.Out)
	}
}

// Missing data is not drawn as zero: the line starts at the first minute with data.
func TestMissingDataIsNotDrawnAsZero(t *testing.T) {
	c := minuteChart(constantFlow(12*60, 5, 5), 24)
	if c.Gap.IsZero() || !strings.HasPrefix(c.In, "M720,") || len(c.HoverAreas) != 12 || c.Rows[0].Partial {
		t.Errorf("%+v", c)
	}
	c = minuteChart(constantFlow(7, 1, 1), 2)
	if c.Gap.IsZero() || c.In == "" || !c.Rows[0].Partial && len(c.Rows) != 1 {
		t.Errorf("%+v", c)
	}
	for _, n := range []int{0, 1} {
		if c := minuteChart(constantFlow(n, 1, 1), 2); c.In != "" || c.Area != "" || len(c.Lines) != 2 {
			t.Errorf("of %d minutes: %+v", n, c)
		}
	}
}

func TestHealthSummary(t *testing.T) {
	for _, c := range []struct {
		errs, warnings int
		want           string
	}{{0, 0, "All checks passed"}, {1, 2, "1 error, 2 warnings"}, {2, 1, "2 errors, 1 warning"},
		{0, 1, "Mail is flowing, 1 warning"}, {13, 0, "13 errors"}} {
		if got := healthSummary(c.errs, c.warnings); got != c.want {
			t.Errorf("%d and %d: %s; want %s", c.errs, c.warnings, got, c.want)
		}
	}
}
