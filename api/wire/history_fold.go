package wire

import (
	"slices"
	"time"
)

// MergedHistoryRow is a history entry merged with the earlier deferred attempts to send the same message, so that users
// see one row per message.
type MergedHistoryRow struct {
	HistoryRow
	PutOffs int       // number of deferred attempts
	Since   time.Time // time of the first deferred attempt
}

// A deferred server is assumed to retry within maxRetryGap. It names all recipients of a message in one
// transaction, so deferrals within sameAttemptWindow count as one attempt.
const (
	maxRetryGap       = 8 * time.Hour
	sameAttemptWindow = 30 * time.Second
)

// MergeHistory merges the attempts to send each message into one row. rows must be ordered newest first, as the API
// returns them. The deferrals of two messages with the same sender and recipient are indistinguishable before DATA, so
// they may all be attributed to the later message.
func MergeHistory(rows []HistoryRow) []MergedHistoryRow {
	var f HistoryMerger
	for i := range rows {
		f.Add(&rows[i])
	}
	return f.Rows
}

// HistoryMerger performs MergeHistory incrementally, one entry at a time. It is unrelated to mail folders.
type HistoryMerger struct{ Rows []MergedHistoryRow }

// Has reports whether Add would merge r into an existing row.
func (f *HistoryMerger) Has(r *HistoryRow) bool { return f.findRetry(r) >= 0 }

// findRetry returns the index of the row that is a retry of the deferred attempt r, or -1 if there is none.
func (f *HistoryMerger) findRetry(r *HistoryRow) int {
	if !r.IsDeferred() || r.Times != 0 {
		return -1
	}
	i := len(f.Rows) - 1
	for i >= 0 && !f.Rows[i].isRetryOf(r) {
		i--
	}
	return i
}

// Add merges r into an existing row or appends a new row. Entries must be added newest first.
func (f *HistoryMerger) Add(r *HistoryRow) {
	if i := f.findRetry(r); i >= 0 {
		t := &f.Rows[i]
		if t.PutOffs == 0 || t.Since.Sub(r.Time) > sameAttemptWindow {
			t.PutOffs++
		}
		t.Since = r.Time
		return
	}
	t := MergedHistoryRow{HistoryRow: *r}
	if r.IsDeferred() {
		t.PutOffs, t.Since = 1, r.Time
	}
	f.Rows = append(f.Rows, t)
}

// isRetryOf reports whether t appears to be the same message as the earlier deferred attempt r.
func (t *MergedHistoryRow) isRetryOf(r *HistoryRow) bool {
	last := t.Time
	if t.PutOffs > 0 {
		last = t.Since
	}
	return t.Times == 0 && t.Account == r.Account && t.Sent == r.Sent && t.Sender == r.Sender && last.Sub(r.Time) < maxRetryGap &&
		(t.MessageID == "" || r.MessageID == "" || t.MessageID == r.MessageID) &&
		(t.Size == 0 || r.Size == 0 || t.Size == r.Size) &&
		!slices.ContainsFunc(r.Recipients, func(to string) bool { return !slices.Contains(t.Recipients, to) })
}
