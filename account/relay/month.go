package relay

import (
	"time"

	"bsmtpd/mail"
)

// Month is a calendar month in UTC, such as "2026-12". String order is chronological order.
type Month string

const monthLayout = "2006-01"

// MonthOf returns the month that contains now. It is called for every message.
func MonthOf(now mail.Time) Month {
	year, month, _ := now.Std().UTC().Date()
	b := [7]byte{'0' + byte(year/1000%10), '0' + byte(year/100%10), '0' + byte(year/10%10), '0' + byte(year%10), '-', '0' + byte(month/10), '0' + byte(month%10)}
	return Month(b[:])
}

// ParseMonth parses a month such as "2026-12".
func ParseMonth(s string) (Month, error) {
	if _, err := time.Parse(monthLayout, s); err != nil {
		return "", mail.Failf(mail.Invalid, "invalid month %q; use the form 2026-12", s)
	}
	return Month(s), nil
}

// Start returns the time at which the month begins.
func (m Month) Start() mail.Time {
	t, _ := time.Parse(monthLayout, string(m)) // a Month made by this package always parses
	return mail.At(t)
}

// Add returns m plus the given number of months, which may be negative.
func (m Month) Add(months int) Month {
	return MonthOf(mail.At(m.Start().Std().AddDate(0, months, 0)))
}

func nextMonth(now mail.Time) mail.Time { return MonthOf(now).Add(1).Start() }

// usageRetentionMonths is the number of full months for which usage is retained, in addition to the current month.
const usageRetentionMonths = 24

// OldestRetainedMonth returns the oldest month whose usage is still stored.
func OldestRetainedMonth(now mail.Time) Month { return MonthOf(now).Add(-usageRetentionMonths) }
