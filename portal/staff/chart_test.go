package staff

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
)

func constantFlow(minutes int, in, out int64) *wire.Flow {
	f := &wire.Flow{From: time.Date(2026, 12, 20, 14, 30, 0, 0, time.UTC)}
	for range minutes {
		f.In, f.Out = append(f.In, in), append(f.Out, out)
	}
	return f
}

func TestTheChartOfADay(t *testing.T) {
	c := newChart(constantFlow(24*60, 230, 0), time.UTC)
	if !c.Gap.IsZero() || c.Lines[0].Text != 400 || c.NowIn != 230 || c.TotalIn != 230*24*60 || len(c.HoverAreas) != 24 || len(c.Rows) != 12 || c.Period != "24 hours" {
		t.Errorf("%+v", c)
	}
	if !strings.HasPrefix(c.In, "M0,170 10,170") || !strings.HasSuffix(c.In, " 1430,170") || !strings.HasSuffix(c.Out, " 1430,400") {
		t.Errorf("in is %.40s … and out %.40s", c.In, c.Out)
	}
}

// Missing data is not drawn as zero: the line starts at the first minute with data.
func TestMissingDataIsNotDrawnAsZero(t *testing.T) {
	c := newChart(constantFlow(12*60, 5, 5), time.UTC)
	if c.Gap.IsZero() || !strings.HasPrefix(c.In, "M720,") || len(c.HoverAreas) != 12 || c.Rows[0].Partial {
		t.Errorf("%+v", c)
	}
	c = newChart(constantFlow(7, 1, 1), time.UTC)
	if c.Period != "2 hours" || c.Gap.IsZero() || c.In == "" || !c.Rows[0].Partial && len(c.Rows) != 1 {
		t.Errorf("%+v", c)
	}
	for _, n := range []int{0, 1} {
		if c := newChart(constantFlow(n, 1, 1), time.UTC); c.In != "" || c.Area != "" || len(c.Lines) != 2 {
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
