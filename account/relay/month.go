package relay

import (
	"fmt"
	"time"

	"bsmtpd/mail"
)

// Month is a calendar month in UTC, as 2026-12. The later one is the greater text.
type Month string

const monthLayout = "2006-01"

// MonthOf is the month of a moment. It is asked for each message.
func MonthOf(now mail.Time) Month {
	year, month, _ := now.Std().UTC().Date()
	b := [7]byte{'0' + byte(year/1000%10), '0' + byte(year/100%10), '0' + byte(year/10%10), '0' + byte(year%10), '-', '0' + byte(month/10), '0' + byte(month%10)}
	return Month(b[:])
}

// ParseMonth reads one as people write it.
func ParseMonth(s string) (Month, error) {
	if _, err := time.Parse(monthLayout, s); err != nil {
		return "", mail.Fail(mail.Invalid, fmt.Sprintf("invalid month %q; use the form 2026-12", s))
	}
	return Month(s), nil
}

// Start is the first moment of the month.
func (m Month) Start() mail.Time {
	t, _ := time.Parse(monthLayout, string(m)) // it was made here
	return mail.At(t)
}

// Add is the month so many later, or before.
func (m Month) Add(months int) Month {
	return MonthOf(mail.At(m.Start().Std().AddDate(0, months, 0)))
}

func nextMonth(now mail.Time) mail.Time { return MonthOf(now).Add(1).Start() }

// usageRetentionMonths are the whole months for which usage is kept, beside the one that it is.
const usageRetentionMonths = 24

// OldestRetainedMonth is the oldest month of which usage is known.
func OldestRetainedMonth(now mail.Time) Month { return MonthOf(now).Add(-usageRetentionMonths) }
