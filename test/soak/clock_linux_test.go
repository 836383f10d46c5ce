package soak

import (
	"fmt"
	"time"
)

// week is the simulated duration of a run, which starts on Monday at 00:00.
const week = 7 * 24 * time.Hour

// scaledClock converts between real time and simulated time, in which a week passes in minutes.
type scaledClock struct {
	start        time.Time
	weekDuration time.Duration // real duration of a simulated week
}

// toReal converts a simulated duration to a real one.
func (c scaledClock) toReal(d time.Duration) time.Duration {
	return time.Duration(float64(d) * float64(c.weekDuration) / float64(week))
}

// now returns the simulated time since the start.
func (c scaledClock) now() time.Duration { return c.simulatedTime(time.Now()) }

// simulatedTime returns the simulated time that corresponds to the real time t.
func (c scaledClock) simulatedTime(t time.Time) time.Duration { return c.toSimulated(t.Sub(c.start)) }

// toSimulated is the inverse of toReal.
func (c scaledClock) toSimulated(d time.Duration) time.Duration {
	return time.Duration(float64(d) * float64(week) / float64(c.weekDuration))
}

// sleepUntil sleeps until the given simulated time, and reports whether stop was closed first.
func (c scaledClock) sleepUntil(until time.Duration, stop <-chan struct{}) (stopped bool) {
	select {
	case <-stop:
		return true
	case <-time.After(time.Until(c.start.Add(c.toReal(until)))):
		return false
	}
}

// formatWeekTime formats a simulated time, as in "Thu 14:30".
func formatWeekTime(d time.Duration) string {
	day := int(d / (24 * time.Hour))
	d %= 24 * time.Hour
	return fmt.Sprintf("%s %02d:%02d", time.Weekday((day + 1) % 7).String()[:3], d/time.Hour, d%time.Hour/time.Minute)
}

// trafficLevel returns the relative mail volume at a simulated time, from 0 to 1.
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
