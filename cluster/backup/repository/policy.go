package repository

import (
	"slices"
	"time"

	"bsmtpd/mail"
)

// Policy selects the backups of one cluster to keep. A backup is kept if any rule selects it, and the newest always
// is. Periods are in UTC, and those without a backup are not counted.
type Policy struct {
	Last    int           // the newest backups
	Daily   int           // the newest backup of each of that many days
	Weekly  int           // likewise for ISO weeks
	Monthly int           // likewise for months
	Within  time.Duration // all backups up to that long before the newest one
}

// IsZero reports whether the policy has no rule. Such a policy keeps everything.
func (p Policy) IsZero() bool { return p == Policy{} }

func (p Policy) check() error {
	if min(p.Last, p.Daily, p.Weekly, p.Monthly) < 0 || p.Within < 0 {
		return mail.Failf(mail.Invalid, "the number and the age of the backups to keep cannot be negative")
	}
	return nil
}

// apply adds to keep the IDs of the backups that the policy selects. The backups must be ordered oldest first.
func (p Policy) apply(backups []Backup, now mail.Time, keep map[string]bool) {
	if len(backups) == 0 {
		return
	}
	cutoff := min(now, backups[len(backups)-1].Time).Add(-p.Within)
	for i, b := range backups {
		if len(backups)-i <= max(1, p.Last) || p.Within > 0 && b.Time >= cutoff {
			keep[b.ID] = true
		}
	}
	for _, rule := range []struct {
		count  int
		period func(time.Time) (year, n int)
	}{
		{p.Daily, func(t time.Time) (int, int) { return t.Year(), t.YearDay() }},
		{p.Weekly, time.Time.ISOWeek},
		{p.Monthly, func(t time.Time) (int, int) { return t.Year(), int(t.Month()) }},
	} {
		seen := map[[2]int]bool{}
		for _, b := range slices.Backward(backups) {
			year, n := rule.period(b.Time.Std().UTC())
			if period := [2]int{year, n}; !seen[period] && len(seen) < rule.count {
				seen[period], keep[b.ID] = true, true
			}
		}
	}
}
