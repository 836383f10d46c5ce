package soak

import (
	"fmt"
	"time"
)

// week is how long the story is for those in it; it begins on a Monday at midnight.
const week = 7 * 24 * time.Hour

// scaledClock lets a week pass in minutes.
type scaledClock struct {
	start        time.Time
	weekDuration time.Duration // what a week takes
}

// toReal is what a time of the story takes in truth.
func (c scaledClock) toReal(d time.Duration) time.Duration {
	return time.Duration(float64(d) * float64(c.weekDuration) / float64(week))
}

// now is the time in the story.
func (c scaledClock) now() time.Duration { return c.simulatedTime(time.Now()) }

// simulatedTime is the time in the story at which something happened in truth.
func (c scaledClock) simulatedTime(t time.Time) time.Duration { return c.toSimulated(t.Sub(c.start)) }

// toSimulated is the inverse of short.
func (c scaledClock) toSimulated(d time.Duration) time.Duration {
	return time.Duration(float64(d) * float64(week) / float64(c.weekDuration))
}

// sleepUntil waits until a time of the story, and reports whether stop was closed before.
func (c scaledClock) sleepUntil(until time.Duration, stop <-chan struct{}) (stopped bool) {
	select {
	case <-stop:
		return true
	case <-time.After(time.Until(c.start.Add(c.toReal(until)))):
		return false
	}
}

// formatWeekTime is a time of the story for people: "Thu 14:30".
func formatWeekTime(d time.Duration) string {
	day := int(d / (24 * time.Hour))
	d %= 24 * time.Hour
	return fmt.Sprintf("%s %02d:%02d", time.Weekday((day + 1) % 7).String()[:3], d/time.Hour, d%time.Hour/time.Minute)
}

// trafficLevel is how much mail people write at a time of the story, 0 to 1.
func trafficLevel(d time.Duration) float64 {
	day, hour := int(d/(24*time.Hour))%7, int(d%(24*time.Hour)/time.Hour)
	officeHours := hour >= 8 && hour < 18
	switch {
	case day < 5 && officeHours:
		return 1
	case officeHours || hour >= 18 && hour < 23:
		return 0.4
	default:
		return 0.15
	}
}
