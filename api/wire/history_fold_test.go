package wire

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// A message that was deferred several times and then accepted becomes one row. Two accepted messages, attempts by
// another sender and much older attempts are not merged.
func TestTheAttemptsAtAMessageAreOneRow(t *testing.T) {
	day := time.Date(2026, 12, 22, 0, 0, 0, 0, time.UTC)
	var rows []HistoryRow // newest first; added below in chronological order
	addAttempt := func(clock, sender, verdict, state string, size int64, to ...string) {
		at, err := time.Parse("15:04:05", clock)
		if err != nil {
			t.Fatal(err)
		}
		rows = append([]HistoryRow{{ID: fmt.Sprint(len(rows) + 1), Time: day.Add(at.Sub(at.Truncate(24 * time.Hour))), Account: "jansen", Sender: sender,
			Recipients: to, Verdict: verdict, State: state, Size: size}}, rows...)
	}
	addAttempt("00:30:00", "anna", "defer", "refused", 0, "info") // too old to be the same message
	addAttempt("10:02:00", "anna", "defer", "refused", 0, "info")
	addAttempt("10:02:01", "anna", "defer", "refused", 0, "sales") // same transaction
	addAttempt("10:08:00", "anna", "defer", "refused", 0, "info")
	addAttempt("10:09:00", "bob", "defer", "refused", 0, "info")
	addAttempt("10:31:00", "anna", "accept", "delivered", 900, "info", "sales")
	addAttempt("11:00:00", "anna", "accept", "delivered", 900, "info")
	addAttempt("12:00:00", "anna", "defer", "refused", 900, "info")
	addAttempt("12:20:00", "anna", "defer", "refused", 900, "info")
	var got []string
	for _, r := range MergeHistory(rows) {
		got = append(got, fmt.Sprintf("%s %s %s %d %s", r.Time.Format("15:04"), r.Sender, r.State, r.PutOffs, r.Since.Format("15:04")))
	}
	want := []string{"12:20 anna refused 2 12:00", "11:00 anna delivered 0 00:00", "10:31 anna delivered 2 10:02", "10:09 bob refused 1 10:09", "00:30 anna refused 1 00:30"}
	if a, b := strings.Join(got, "\n"), strings.Join(want, "\n"); a != b {
		t.Errorf("got\n%s\nwant\n%s", a, b)
	}
}
