package portal

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
)

func TestChartPeriodsAreKeptInTheURL(t *testing.T) {
	fx := newFixture(t, fixResponses())
	wantOnPage(t, fx, "/?hours=168&days=30", `"?days=30&amp;hours=168#flow" aria-current="true">7 days`, `"?days=7&amp;hours=168#verdicts"`, "Messages per hour")
	wantOnPage(t, fx, "/?hours=-1&days=many", `aria-current="true">2 hours`, `aria-current="true">14 days`)
	if _, _, h := fx.request("/customers/jansen?days=7", nil); h.Get("Refresh") != "0; url=/customers/jansen?days=7&live=1#verdicts" {
		t.Errorf("Refresh: %s", h.Get("Refresh"))
	}
}

func TestLongPeriodsAreOfferedIfTheyHaveData(t *testing.T) {
	fx := newFixture(t, fixResponses())
	for age, want := range map[int]int{0: 3, 30: 3, 40: 4, 200: 5} {
		fx.responses["GET /history/stats"] = wire.FilterStats{Since: time.Now().UTC().AddDate(0, 0, -age).Format(time.DateOnly), Days: []wire.FilterDay{{Date: "2001-01-01"}}}
		_, page, _ := fx.request("/customers/jansen", nil)
		if got := strings.Count(page, `#verdicts"`); got != want || !strings.Contains(page, "no data from before") {
			t.Errorf("data for %d days: %d periods, want %d and a note about the gap", age, got, want)
		}
	}
}
