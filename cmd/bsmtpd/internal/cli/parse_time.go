package cli

import (
	netmail "net/mail"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail"
)

// dateLayouts are the accepted date formats. A date without a year means its most recent occurrence.
var dateLayouts = []string{"2006-01-02", "2006/01/02", "2-1-2006", "2.1.2006", "2 Jan 2006", "Jan 2 2006", "2 Jan", "Jan 2"}

// ParseTime parses a past time, by default in the time zone of now. It accepts an age such as 2h, a date, a time of
// day, a timestamp from a log or a Date header, or a word such as "yesterday". If roundUp is set, it returns the
// end of the given day, minute or second, as "--until yesterday" requires. An empty string yields the zero time.
func ParseTime(flag, s string, now time.Time, roundUp bool) (time.Time, error) {
	s = strings.TrimSpace(s)
	if s == "" {
		return time.Time{}, nil
	}
	if t, err := time.Parse(time.RFC3339, s); err == nil {
		return t, nil
	}
	if t, err := netmail.ParseDate(s); err == nil {
		return t, nil
	}
	words := strings.Fields(strings.ReplaceAll(strings.ToLower(s), ",", " "))
	if d, ok := parseAge(words); ok {
		return now.Add(-d), nil
	}
	if len(words) == 1 {
		if day, clock, iso := strings.Cut(words[0], "t"); iso && strings.Contains(clock, ":") {
			words = []string{day, clock}
		}
	}
	words = slices.DeleteFunc(words, func(w string) bool { return w == "at" })
	words, clock, precision := cutTimeOfDay(words)
	day, ok := parseDate(words, now)
	if !ok || len(words) == 0 && precision == 0 {
		return time.Time{}, Usagef("%s: invalid time %q; use a form such as 2h, 3d, yesterday, 14:30, 2026-12-24 or \"2026-12-24 14:30\"", flag, s)
	}
	onDay := func(day time.Time) time.Time {
		return time.Date(day.Year(), day.Month(), day.Day(), 0, 0, int(clock/time.Second), 0, now.Location())
	}
	t := onDay(day)
	if len(words) == 0 && t.After(now) { // use the most recent occurrence of this time of day
		t = onDay(day.AddDate(0, 0, -1))
	}
	switch {
	case roundUp && precision == 0:
		t = t.AddDate(0, 0, 1).Add(-time.Microsecond)
	case roundUp:
		t = t.Add(precision - time.Microsecond)
	}
	return t, nil
}

// cutTimeOfDay removes the time of day from words. It returns the time since midnight and its precision, which is 0
// if words has no time of day.
func cutTimeOfDay(words []string) (rest []string, clock, precision time.Duration) {
	for i, w := range words {
		for layout, precision := range map[string]time.Duration{"15:04": time.Minute, "15:04:05": time.Second} {
			if t, err := time.Parse(layout, w); err == nil {
				return slices.Delete(words, i, i+1), t.Sub(t.Truncate(24 * time.Hour)), precision
			}
		}
	}
	return words, 0, 0
}

// parseAge parses ages such as "now", "2h", "2 hours" and "2 hours ago".
func parseAge(words []string) (time.Duration, bool) {
	n := len(words)
	if n == 1 && words[0] == "now" {
		return 0, true
	}
	if n > 1 && words[n-1] == "ago" {
		words = words[:n-1]
	}
	if len(words) == 2 {
		if unit := strings.TrimSuffix(words[1], "s"); slices.Contains([]string{"minute", "hour", "day", "week"}, unit) {
			words = []string{words[0] + unit[:1]}
		}
	}
	d, err := mail.ParseDuration(strings.Join(words, " "))
	return d, err == nil
}

// parseDate parses a date, a weekday, "today" or "yesterday". Empty input means today.
func parseDate(words []string, now time.Time) (time.Time, bool) {
	text := strings.Join(words, " ")
	switch text {
	case "", "today":
		return now, true
	case "yesterday":
		return now.AddDate(0, 0, -1), true
	}
	for daysAgo := range 7 {
		day := now.AddDate(0, 0, -daysAgo)
		name := strings.ToLower(day.Weekday().String())
		if text == name || text == name[:3] {
			return day, true
		}
		if len(words) > 1 && words[0] == name[:3] { // "thu dec 24", as in a log
			text = strings.Join(words[1:], " ")
			break
		}
	}
	for _, layout := range dateLayouts {
		t, err := time.ParseInLocation(layout, text, now.Location())
		if err != nil {
			continue
		}
		if !strings.Contains(layout, "2006") {
			if t = t.AddDate(now.Year(), 0, 0); t.After(now) {
				t = t.AddDate(-1, 0, 0)
			}
		}
		return t, true
	}
	return time.Time{}, false
}
