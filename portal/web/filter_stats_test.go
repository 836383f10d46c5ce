package web

import (
	"fmt"
	"testing"

	"bsmtpd/api/wire"
)

func TestFilterChartStacksEachDayAgainstTheBusiest(t *testing.T) {
	c := newFilterChart(&wire.FilterStats{Days: []wire.FilterDay{
		{Date: "2027-03-01"},
		{Date: "2027-03-02", Clean: 4, Tagged: 1, Quarantined: 2, Rejected: 3, Deferred: 90},
		{Date: "2027-03-03"},
		{Date: "2027-03-04", Clean: 5},
	}}, Dutch)
	const stacked = "[{clean 4 60.00% 40.00%} {tagged 1 50.00% 10.00%} {quarantined 2 30.00% 20.00%} {rejected 3 0.00% 30.00%}]"
	if got := fmt.Sprint(c.Days[1].Counts); got != stacked || c.Peak != 10 {
		t.Errorf("the busiest day is %s with a peak of %d", got, c.Peak)
	}
	if today := c.Days[3]; today.Counts[0].Height != "50.00%" || today.Center != "87.50%" || today.Label != "4 mrt" {
		t.Errorf("today is %+v", today)
	}
	if len(c.Rows) != 3 || c.Rows[0].Date != "2027-03-04" {
		t.Errorf("the table must go from today back to the first day with mail: %+v", c.Rows)
	}
}
