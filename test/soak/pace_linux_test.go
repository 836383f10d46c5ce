package soak

import (
	"fmt"
	"time"
)

// week is how long the story is for those in it; it begins on a Monday at midnight.
const week = 7 * 24 * time.Hour

// pace lets a week pass in minutes.
type pace struct {
	began time.Time
	took  time.Duration // what a week takes
}

// short is what a time of the story takes in truth.
func (p pace) short(d time.Duration) time.Duration {
	return time.Duration(float64(d) * float64(p.took) / float64(week))
}

// now is the time in the story.
func (p pace) now() time.Duration { return p.of(time.Now()) }

// of is the time in the story at which something happened in truth.
func (p pace) of(t time.Time) time.Duration { return p.long(t.Sub(p.began)) }

// long is the inverse of short.
func (p pace) long(d time.Duration) time.Duration {
	return time.Duration(float64(d) * float64(week) / float64(p.took))
}

// sleep waits until a time of the story, and reports whether stop was closed before.
func (p pace) sleep(until time.Duration, stop <-chan struct{}) (stopped bool) {
	select {
	case <-stop:
		return true
	case <-time.After(time.Until(p.began.Add(p.short(until)))):
		return false
	}
}

// moment is a time of the story for people: "Thu 14:30".
func moment(d time.Duration) string {
	day := int(d / (24 * time.Hour))
	d %= 24 * time.Hour
	return fmt.Sprintf("%s %02d:%02d", time.Weekday((day + 1) % 7).String()[:3], d/time.Hour, d%time.Hour/time.Minute)
}

// busy is how much mail people write at a time of the story, 0 to 1.
func busy(d time.Duration) float64 {
	day, hour := int(d/(24*time.Hour))%7, int(d%(24*time.Hour)/time.Hour)
	office := hour >= 8 && hour < 18
	switch {
	case day < 5 && office:
		return 1
	case office || hour >= 18 && hour < 23:
		return 0.4
	default:
		return 0.15
	}
}
