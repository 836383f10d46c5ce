package wire

import (
	"slices"
	"time"
)

// Told is a row of the history as people read it: a message that was put off some times, and then taken, is one
// message to them.
type Told struct {
	HistoryRow
	PutOffs int       // so often the sender was asked to come again
	Since   time.Time // the first time
}

// Servers that were put off come again within some hours, and name all recipients of a message in one go.
const (
	maxRetryGap       = 8 * time.Hour
	sameAttemptWindow = 30 * time.Second
)

// Fold makes one row of the attempts at a message. rows have the newest first, as the API gives them. Two messages
// from one sender to one recipient look alike while they are put off: then the later one has all those attempts.
func Fold(rows []HistoryRow) []Told {
	var f Folder
	for i := range rows {
		f.Add(&rows[i])
	}
	return f.Rows
}

// Folder does it row by row.
type Folder struct{ Rows []Told }

// Has reports whether an attempt belongs to a row that is there.
func (f *Folder) Has(r *HistoryRow) bool { return f.findRetry(r) >= 0 }

// findRetry finds the attempt after one that was put off; -1: there is none.
func (f *Folder) findRetry(r *HistoryRow) int {
	if !r.PutOff() || r.Times != 0 {
		return -1
	}
	i := len(f.Rows) - 1
	for i >= 0 && !f.Rows[i].isRetryOf(r) {
		i--
	}
	return i
}

// Add takes the attempt before those that are there.
func (f *Folder) Add(r *HistoryRow) {
	if i := f.findRetry(r); i >= 0 {
		t := &f.Rows[i]
		if t.PutOffs == 0 || t.Since.Sub(r.Time) > sameAttemptWindow {
			t.PutOffs++
		}
		t.Since = r.Time
		return
	}
	t := Told{HistoryRow: *r}
	if r.PutOff() {
		t.PutOffs, t.Since = 1, r.Time
	}
	f.Rows = append(f.Rows, t)
}

// isRetryOf reports whether an earlier attempt, which was put off, was one at the same message.
func (t *Told) isRetryOf(r *HistoryRow) bool {
	last := t.Time
	if t.PutOffs > 0 {
		last = t.Since
	}
	return t.Times == 0 && t.Account == r.Account && t.Sent == r.Sent && t.Sender == r.Sender && last.Sub(r.Time) < maxRetryGap &&
		(t.Size == 0 || r.Size == 0 || t.Size == r.Size) &&
		!slices.ContainsFunc(r.Recipients, func(to string) bool { return !slices.Contains(t.Recipients, to) })
}
